"""Checks that a compacted log's size levels off under five minutes of overwrites at a third of the highest rate.

The highest produce rate is measured first, on a compacted topic that is never due. The size has levelled off if its
peak in the last third of the time is at most a quarter above that in the middle third. Steady growth would give half.
A compaction begins about every 15 s, so a run of under two minutes can fail by chance.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import random
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.harness import report
from bench.harness.systems import SYSTEMS, build_in, source_tree
from bench.loads.keyed import BATCH_RECORDS, build_batches, create_compacted, send_batches
from tests.harness.raw_client import RawClient
from tests.harness.tools import ROOT

HIGHEST_S, SAMPLE_S = 5.0, 0.5
PEAK_GROWTH_MAX, CARRIED_MIN = 1.25, 0.95


def measure_highest_rate(client: RawClient, batches: list[bytes]) -> float:
    """In batches a second."""
    create_compacted(client, "highest", batches[0], {"min.compaction.lag.ms": "86400000"})
    began = time.monotonic()
    in_time = itertools.takewhile(lambda _: time.monotonic() < began + HIGHEST_S, itertools.cycle(batches))
    return send_batches(client, "highest", in_time) / (time.monotonic() - began)


def measure_size(folder: Path) -> int:
    size = 0
    for segment in folder.glob("*.log"):
        with contextlib.suppress(FileNotFoundError):
            size += segment.stat().st_size
    return size


def overwrite(
    client: RawClient, folder: Path, batches: list[bytes], rate: float, seconds: float
) -> tuple[float, list[int]]:
    """Returns the rate that was carried, and the log's peak size in each third of the time."""
    began, peaks = time.monotonic(), [0, 0, 0]

    def pace_batches() -> Iterator[bytes]:
        chance, sample_at = random.Random(1), 0.0
        for number in itertools.count():
            if (now := time.monotonic() - began) >= seconds:
                return
            if now >= sample_at:
                third, sample_at = int(3 * now / seconds), now + SAMPLE_S
                peaks[third] = max(peaks[third], measure_size(folder))
            time.sleep(max(number / rate - now, 0))
            yield chance.choice(batches)

    return send_batches(client, "overwritten", pace_batches()) / seconds, peaks


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=300.0)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--segment-mb", type=int, default=32, help="segment.bytes, in MiB (default %(default)s)")
    parser.add_argument("--share", type=float, default=1 / 3, help="of the highest rate (default: a third)")
    parser.add_argument("--tree", type=source_tree, default=ROOT, metavar="FOLDER", help="the checkout that runs")
    options = parser.parse_args()
    keys = random.Random(1).choices(range(options.keys), k=2 * options.keys)
    batches = build_batches(keys, time.time_ns() // 10**6)
    with (
        tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch,
        SYSTEMS["logeion-ack"](Path(scratch), code=options.tree) as peer,
        RawClient(peer.bootstrap) as client,
    ):
        highest = measure_highest_rate(client, batches)
        create_compacted(client, "overwritten", batches[0], {"segment.bytes": str(options.segment_mb << 20)})
        (segment,) = Path(scratch).glob("**/overwritten-0/*.log")
        carried, peaks = overwrite(client, segment.parent, batches, highest * options.share, options.seconds)
        build, warnings = build_in(peer.log), peer.log.read_text().count("cannot keep up")
    rows = [
        ["the node's build", build],
        ["highest rate, records/s", highest * BATCH_RECORDS],
        ["overwrites, records/s", carried * BATCH_RECORDS],
        ["written, MB", carried * options.seconds * len(batches[0]) / 1e6],
        *([f"peak size in third {number}, MB", peak / 1e6] for number, peak in enumerate(peaks, 1)),
        ["warnings that compaction cannot keep up", warnings],
    ]
    print(report.heading("overwrites"), report.table(["figure", "value"], rows), sep="\n")
    if peaks[2] > PEAK_GROWTH_MAX * peaks[1]:
        sys.exit("the log's size has not levelled off")
    if carried < CARRIED_MIN * highest * options.share:
        sys.exit("the node has not carried the load")


if __name__ == "__main__":
    main()

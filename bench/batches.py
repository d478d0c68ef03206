"""Compares large batches on one node: confluent-kafka produces and consumes records of 1 KB in batches of 1 MB.

Each system starts once, and they carry the load in turn. A JVM compiles code while it runs, so Kafka is warmed first:
by small batches, which run its code most often, and then by the load itself. For a short run:
`--rounds 1 --mb 50 --warm-seconds 1`.

To compare with another state of the code: `--systems logeion-ack --trees /tmp/old`. bench.ordinary says how to keep it.
"""

from __future__ import annotations

import contextlib
import os
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from bench.harness import results
from bench.harness.processes import Meter
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS, build_in, source_tree, warm_volume
from bench.loads import load
from bench.loads.load import RECORD_BYTES
from tests.harness.peers import Peer
from tests.harness.raw_client import RawClient

SMALL_BATCHES = {"produce": {"batch.num.messages": "4"}, "consume": {"max.partition.fetch.bytes": "4096"}}


def create(peer: Peer, topic: str) -> None:
    with RawClient(peer.bootstrap) as client:
        client.create_topic(topic, 1)


def warm(peer: Peer, seconds: float) -> None:
    create(peer, "warm")
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for what, settings in SMALL_BATCHES.items():
            load.run(what, peer.bootstrap, "warm", 1, 20_000, settings)


def measure(peer: Peer, number: int, megabytes: int) -> Figures:
    """Produces and then consumes the same records."""
    topic, records = f"load-{number}", megabytes * 10**6 // RECORD_BYTES
    create(peer, topic)
    # What the system before has left in the page cache would be written during this round.
    os.sync()
    warm_volume(peer.log.parent, megabytes * 1_100_000)
    figures, whole = {}, Meter(peer.process.pid)
    for what in ("produce", "consume"):
        meter = Meter(peer.process.pid)
        figures[f"{what} MB/s"] = load.run(what, peer.bootstrap, topic, 1, records)["mb_s"]
        figures[f"{what} CPU-s/GB"] = meter.seconds() / megabytes * 1000
    return figures | {"JIT %": whole.jit_percent()}


def main() -> None:
    parser = parser_for(__doc__, "plain-ack", "logeion-ack", "logeion-os", "kafka")
    parser.add_argument("--mb", type=int, default=500, help="megabytes a round (default %(default)s)")
    parser.add_argument("--warm-seconds", type=float, default=120.0, help="for Kafka (default %(default)s)")
    parser.add_argument(
        "--trees", type=source_tree, nargs="+", default=[], metavar="FOLDER", help="each Logeion also runs from there"
    )
    options, origin = parser.parse_args(), results.begin()
    systems = {}
    for key in options.systems:
        systems[key] = SYSTEMS[key]
        for code in options.trees if key.startswith("logeion") else ():
            systems[key.replace("logeion", code.name)] = partial(SYSTEMS[key], code=code)
    options.trees = [code.name for code in options.trees]
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, contextlib.ExitStack() as stack:
        peers = {system: stack.enter_context(start(Path(scratch, system))) for system, start in systems.items()}
        for system, peer in peers.items():
            if system.startswith("kafka"):
                warm(peer, options.warm_seconds)
            else:
                print(f"{system} runs {build_in(peer.log)}", file=sys.stderr)
            measure(peer, 0, options.mb * 2 if system.startswith("kafka") else 50)
        rounds = in_turn(peers, options.rounds, lambda system, number: measure(peers[system], number, options.mb))
        finish("batches", origin, options, rounds)


if __name__ == "__main__":
    main()

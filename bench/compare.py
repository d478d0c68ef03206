"""Compares Logeion with Apache Kafka and Tansu on this machine, in one run.

`python -m bench.compare` measures the first table of docs/internals/performance.md. It runs five rounds, each with all
systems in turn, and reports medians. Each round has a new broker in a new folder, which is warmed by both loads first.
So is the volume. A broker's CPU time is that of its whole process tree. For a short run:
`--rounds 1 --mb 50 --warm-mb 0 --acks 200 --warm-acks 0 --idle-seconds 5`.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path

from bench.harness import report
from bench.harness.processes import cpu_seconds, pss_bytes
from bench.harness.rounds import Figures, in_turn, print_medians, print_ratios
from bench.harness.systems import SYSTEMS, System, other_checkout, warm_volume
from bench.loads import load
from bench.loads.load import RECORD_BYTES
from tests.harness.peers import KAFKA_JVM, Peer
from tests.harness.raw_client import RawClient, first_ack


def throughput(peer: Peer, folder: Path, records: int, warm_records: int, partitions: int) -> Figures:
    """Produces and then consumes the same records. Returns MB/s and the broker's CPU seconds for each gigabyte.

    A load on another topic runs first, because a JVM compiles code while it runs, and brokers in real use are
    warm. The volume is warmed right before the measured produce. The host takes freed pages back within seconds, and
    the first write to such a page would be charged to the broker (Logeion: 0.8 CPU-s/GB warm, 1.7 cold).
    """
    with RawClient(peer.bootstrap) as client:
        client.create_topic("load", partitions)
        client.create_topic("warm", partitions)
    if warm_records:
        load.run("produce", peer.bootstrap, "warm", partitions, warm_records)
        load.run("consume", peer.bootstrap, "warm", partitions, warm_records)
    gigabytes = records * RECORD_BYTES / 1e9
    figures: Figures = {}
    for what in ("produce", "consume"):
        if what == "produce":
            warm_volume(folder, records * RECORD_BYTES * 11 // 10)
        before = cpu_seconds(peer.process.pid)
        result = load.run(what, peer.bootstrap, "load", partitions, records)
        used = cpu_seconds(peer.process.pid) - before
        figures[f"{what} MB/s"] = result["mb_s"]
        figures[f"{what} CPU-s/GB"] = used / gigabytes
    return figures


def one_at_a_time(peer: Peer, records: int, warm_records: int) -> Figures:
    with RawClient(peer.bootstrap) as client:
        client.create_topic("acks", 1)
    if warm_records:
        load.run("acks", peer.bootstrap, "acks", 1, warm_records)
    result = load.run("acks", peer.bootstrap, "acks", 1, records)
    return {"ack p50 ms": result["p50_ms"], "ack p99 ms": result["p99_ms"]}


def idle(peer: Peer, seconds: float) -> Figures:
    """The memory and CPU share of all processes of an idle node, which has one unused topic of one partition."""
    with RawClient(peer.bootstrap) as client:
        client.create_topic("idle", 1)
    time.sleep(min(5.0, seconds))  # lets the work of the start finish first
    before = cpu_seconds(peer.process.pid)
    time.sleep(seconds)
    used = cpu_seconds(peer.process.pid) - before
    return {"idle PSS MiB": pss_bytes(peer.process.pid) / 2**20, "idle CPU %": 100 * used / seconds}


def start_to_first_ack(system: System, folder: Path) -> Figures:
    """The time from the start of the process (directory formatted, no topics) to the first acknowledged record."""
    with system.start(folder, ready=lambda peer, port: None) as peer:
        return {"first ack s": first_ack(peer.bootstrap, "first", create=True) - peer.started}


def measure(system: System, folder: Path, options: argparse.Namespace) -> Figures:
    """One round of one system."""
    figures = start_to_first_ack(system, folder / "start")
    megabyte = 1_000_000
    with system.start(folder / "load") as peer:
        records, warm_records = (size * megabyte // RECORD_BYTES for size in (options.mb, options.warm_mb))
        # Small requests come first: they warm the JVM's way of a request far more than large batches do.
        figures |= one_at_a_time(peer, options.acks, options.warm_acks)
        figures |= throughput(peer, folder, records, warm_records, options.partitions)
    return figures


FIGURES = (
    *("produce MB/s", "produce CPU-s/GB", "consume MB/s", "consume CPU-s/GB"),
    *("ack p50 ms", "ack p99 ms", "first ack s", "idle PSS MiB", "idle CPU %"),
)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--systems", default=",".join(SYSTEMS), help=f"of {', '.join(SYSTEMS)}")
    parser.add_argument("--before", help="another checkout of Logeion, which is measured too")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--mb", type=int, default=2000, help="megabytes of 1 KB records a round (default 2000)")
    parser.add_argument("--warm-mb", type=int, default=1500, help="megabytes that go first, unmeasured (default 1500)")
    parser.add_argument("--partitions", type=int, default=1)
    parser.add_argument("--acks", type=int, default=2000, help="records sent one at a time (default 2000)")
    parser.add_argument("--warm-acks", type=int, default=20_000, help="that go first, unmeasured (default 20000)")
    parser.add_argument("--idle-seconds", type=float, default=60.0, help="0 leaves it out (default 60)")
    parser.add_argument("--folder", type=Path, default=None, help="where the brokers keep their data (default: TMPDIR)")
    options = parser.parse_args()
    systems = [SYSTEMS[key] for key in options.systems.split(",")]
    systems += other_checkout(Path(options.before)) if options.before else []
    rounds = in_turn(systems, measure, options, options.folder)
    versions: dict[str, str] = {}
    with tempfile.TemporaryDirectory(dir=options.folder, prefix="logeion-bench-") as scratch:
        for system in systems:
            with system.start(Path(scratch) / f"{system.key}-idle") as peer:
                versions[system.title] = f"{peer.name} {peer.version}"
                if options.idle_seconds:
                    rounds[system.key].append(idle(peer, options.idle_seconds))
    named = ", ".join(f"{title}: {version}" for title, version in versions.items())
    parameters = {name: value for name, value in vars(options).items() if name != "folder"}
    parameters |= {"versions": versions, "kafka_jvm": KAFKA_JVM}
    report.append("compare", parameters, rounds)
    print(report.heading("Beside others"))
    print_medians("medians", systems, rounds, FIGURES)
    print_ratios(systems, rounds, FIGURES)
    sizes = f"{options.rounds} rounds of {options.mb} MB, {options.partitions} partition(s), {options.acks} acks"
    print(f"\n{sizes}. {named}.")


if __name__ == "__main__":
    main()

"""Compares how Logeion and Apache Kafka serve small requests, in one run: latency, and the broker's CPU time a request.

`python -m bench.small` has 20 producers send single records of 200 bytes without lingering, 2,000 a second over 12
partitions. Each round has both brokers in turn, each in a new folder and warmed by the same load first. `--flush ack`
has every record synced before its answer (Kafka: log.flush.interval.messages=1).

On two cores a neighbour that keeps one of them busy decides the latency. So the table also shows how many cores others
than broker and client have used.
"""

from __future__ import annotations

import argparse
import os
import time
from pathlib import Path

from bench.harness import report
from bench.harness.processes import cpu_seconds, machine_seconds
from bench.harness.rounds import Figures, in_turn, print_medians
from bench.harness.systems import SYSTEMS, System
from bench.loads import small_load
from tests.harness.peers import KAFKA_JVM
from tests.harness.raw_client import RawClient

PAIRS = {"os": ("logeion-os", "kafka"), "ack": ("logeion-ack", "kafka-sync")}
FIGURES = ("p50 ms", "p99 ms", "CPU µs a request", "others' cores", "load average")


def measure(system: System, folder: Path, options: argparse.Namespace) -> Figures:
    """One round of one broker. The CPU time is that of all its processes."""
    load = (options.partitions, options.producers, options.rate)
    with system.start(folder) as peer:
        with RawClient(peer.bootstrap) as client:
            client.create_topic(small_load.TOPIC, options.partitions)
            client.settle(small_load.TOPIC, options.partitions)
        if options.warm_seconds:
            small_load.run(peer.bootstrap, *load, options.warm_seconds, options.size)
        before, all_before, began = cpu_seconds(peer.process.pid), machine_seconds(), time.monotonic()
        result = small_load.run(peer.bootstrap, *load, options.seconds, options.size)
        used = cpu_seconds(peer.process.pid) - before
        others = machine_seconds() - all_before - used - result["client_s"]
        elapsed = time.monotonic() - began
    return {
        "p50 ms": result["p50_ms"],
        "p99 ms": result["p99_ms"],
        "CPU µs a request": used / (options.rate * options.seconds) * 1e6,
        "others' cores": max(0.0, others / elapsed),
        "load average": os.getloadavg()[0],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--flush", choices=PAIRS, default="os")
    parser.add_argument("--systems", help=f"of {', '.join(SYSTEMS)}, instead of the pair that --flush names")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--partitions", type=int, default=12)
    parser.add_argument("--producers", type=int, default=20)
    parser.add_argument("--rate", type=float, default=2000.0, help="records a second of all producers (default 2000)")
    parser.add_argument("--size", type=int, default=200, help="bytes of a record's value (default 200)")
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument("--warm-seconds", type=float, default=20.0, help="of the same load, unmeasured (default 20)")
    options = parser.parse_args()
    systems = [SYSTEMS[key] for key in (options.systems.split(",") if options.systems else PAIRS[options.flush])]
    rounds = in_turn(systems, measure, options)
    report.append("small", vars(options) | {"kafka_jvm": KAFKA_JVM}, rounds)
    print(report.heading("Small requests"))
    print_medians(f"medians of {options.rounds}", systems, rounds, FIGURES)


if __name__ == "__main__":
    main()

"""Compares produce and consume over TLS with Apache Kafka, in one run.

`python -m bench.tls` starts both brokers with the same certificates, warms them, and loads them in turn with
confluent-kafka. Neither broker syncs before it acknowledges. A broker's CPU time is that of its whole process tree.
"""

from __future__ import annotations

import argparse
import contextlib
import sys
import tempfile
from pathlib import Path

from bench.harness import report
from bench.harness.processes import cpu_seconds
from bench.harness.rounds import medians
from bench.harness.systems import warm_volume
from bench.loads import load
from tests.harness.raw_client import RawClient
from tests.harness.secured import Secrets, addresses_of, secured_broker
from tests.harness.secured_kafka import secured_kafka

FIGURES = ("produce MB/s", "produce CPU-s/GB", "consume MB/s", "consume CPU-s/GB")


def one_round(folder: Path, pid: int, addresses: dict[str, str], topic: str, megabytes: int) -> dict[str, float]:
    settings = {
        "security.protocol": "SSL",
        "ssl.ca.location": f"{folder}/ca.pem",
        "ssl.certificate.location": f"{folder}/alice.pem",
        "ssl.key.location": f"{folder}/alice.key",
    }
    with RawClient(addresses["PLAINTEXT"]) as client:
        client.create_topic(topic, 1)
    warm_volume(folder, megabytes * 1_100_000)
    figures = {}
    for what in ("produce", "consume"):
        before = cpu_seconds(pid)
        result = load.run(what, addresses["SSL"], topic, 1, megabytes * 1_000_000 // load.RECORD_BYTES, settings)
        figures[f"{what} MB/s"] = result["mb_s"]
        figures[f"{what} CPU-s/GB"] = (cpu_seconds(pid) - before) * 1000 / megabytes
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--mb", type=int, default=500, help="megabytes of 1 KB records a round (default 500)")
    parser.add_argument("--warm-mb", type=int, default=1000, help="megabytes that go first, unmeasured (default 1000)")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        files = Secrets(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="logeion-bench-"))))
        ours = stack.enter_context(secured_broker(files, '[storage]\nflush = "os"\n'))
        kafka, addresses = stack.enter_context(secured_kafka(files, {}))
        brokers = {
            "Logeion": (ours.pid, addresses_of(ours)),
            f"Apache Kafka {kafka.version}": (kafka.process.pid, addresses),
        }
        for broker in brokers.values():
            one_round(files.folder, *broker, "warm", options.warm_mb)
        rounds: dict[str, list[dict[str, float]]] = {name: [] for name in brokers}
        for number in range(options.rounds):
            for name, broker in brokers.items():
                rounds[name].append(one_round(files.folder, *broker, f"load-{number}", options.mb))
                print(f"round {number + 1} {name}: {rounds[name][-1]}", file=sys.stderr)
    report.append("tls", vars(options), rounds)
    rows = [[name, *medians(found, FIGURES)] for name, found in rounds.items()]
    print(report.heading("Over TLS"))
    print(report.table(["medians", *FIGURES], rows))


if __name__ == "__main__":
    main()

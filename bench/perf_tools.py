"""Runs Kafka's own performance tools, with their default client settings, against one partition of one node.

The tools are kafka-producer-perf-test and kafka-e2e-latency. Each system starts once, and they carry the loads in turn.
Kafka is warmed first. For a short run: `--rounds 1 --warm-rounds 0 --scale 0.1`.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

import logeion
from bench.harness import results
from bench.harness.processes import Meter
from bench.harness.rounds import Figures, finish, in_turn, parser_for
from bench.harness.systems import SYSTEMS, warm_volume
from tests.harness.peers import KAFKA_JVM, Peer, java
from tests.harness.raw_client import RawClient

# What Kafka's scripts give these tools.
TOOL_JVM = ["-Xmx512M", *(flag for flag in KAFKA_JVM if not flag.startswith(("-Xms", "-Xmx")))]
TOOL_MAX_S = 300


class Load(NamedTuple):
    title: str
    records: int
    record_bytes: int
    one_by_one: bool = False


LOADS = {
    "100B": Load("records of 100 bytes", 500_000, 100),
    "1KB": Load("records of 1 KB", 150_000, 1000),
    "one-by-one": Load("one by one, from producer to consumer", 2000, 100, one_by_one=True),
}


def run_tool(name: str, **options: object) -> str:
    """The tool's output. An option ``a_b`` becomes ``--a-b``."""
    words = [word for option, value in options.items() for word in (f"--{option.replace('_', '-')}", str(value))]
    command = java(f"org.apache.kafka.tools.{name}", *words, jvm=TOOL_JVM)
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=TOOL_MAX_S).stdout


def carry(load: Load, bootstrap: str, topic: str) -> float:
    """The records a second that the tool reports."""
    shared = {"bootstrap_server": bootstrap, "topic": topic, "num_records": load.records}
    if load.one_by_one:
        said = run_tool("EndToEndLatency", **shared, record_size=load.record_bytes, producer_acks="all")
        return 1000 / float(re.findall(r"Avg latency: ([\d.]+) ms", said)[-1])
    said = run_tool("ProducerPerformance", **shared, record_size=load.record_bytes, throughput=-1)
    return float(re.findall(r"([\d.]+) records/sec", said)[-1])


def measure(peer: Peer, number: int, loads: dict[str, Load]) -> Figures:
    """Fails unless each record is stored: the tools only log a failed record."""
    figures, whole = {}, Meter(peer.process.pid)
    for name, load in loads.items():
        topic = f"{name}-round{number}"
        with RawClient(peer.bootstrap) as raw:
            raw.create_topic(topic, 1)
        # What the load before has left in the page cache would be written during this one.
        os.sync()
        warm_volume(peer.log.parent, load.records * load.record_bytes * 11 // 10)
        meter = Meter(peer.process.pid)
        figures[f"{name} records/s"] = carry(load, peer.bootstrap, topic)
        figures[f"{name} CPU µs a record"] = meter.seconds() / load.records * 1e6
        with RawClient(peer.bootstrap) as raw:
            stored = raw.end_offset(topic, 0)
        assert stored == load.records, f"{topic} has {stored:,} of {load.records:,} records"
        with logeion.connect(peer.bootstrap) as client:
            client.admin.delete_topic(topic)
    return figures | {"JIT %": whole.jit_percent()}


def main() -> None:
    parser = parser_for(__doc__, "plain-ack", "logeion-ack", "kafka")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=list(LOADS))
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the number of records")
    parser.add_argument("--warm-rounds", type=int, default=2, help="for Kafka (default %(default)s)")
    options, origin = parser.parse_args(), results.begin()
    loads = {name: LOADS[name]._replace(records=round(LOADS[name].records * options.scale)) for name in options.loads}
    with tempfile.TemporaryDirectory(prefix="logeion-bench-") as scratch, contextlib.ExitStack() as stack:
        peers = {system: stack.enter_context(SYSTEMS[system](Path(scratch, system))) for system in options.systems}
        for system, peer in peers.items():
            for number in range(options.warm_rounds if system.startswith("kafka") else 0):
                measure(peer, -number, loads)
        rounds = in_turn(peers, options.rounds, lambda system, number: measure(peers[system], number, loads))
        finish("perf-tools", origin, options, rounds)


if __name__ == "__main__":
    main()

"""Compares three nodes of Logeion with three of Apache Kafka on this machine, in one run: RF 3, acks=all.

`python -m bench.replicated` runs five rounds, each with all systems in turn, and reports medians. Each measurement has
a new cluster in a new folder and a new client process, and the volume is warmed first. Each of Kafka's nodes is broker
and controller, with default settings. The CPU time is that of all processes of a cluster. For a short run:
`--rounds 1 --mb 50 --warm-mb 0 --acks 200`.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import re
import socket
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.harness import report
from bench.harness.processes import cpu_seconds, pss_bytes
from bench.harness.rounds import Figures, in_turn, print_medians, print_ratios
from bench.harness.systems import SYNC_EACH, System, warm_volume
from bench.loads import load
from bench.loads.load import RECORD_BYTES
from tests.harness.cluster import running_cluster
from tests.harness.peers import KAFKA_JVM, java, kafka_properties, kafka_version, running, wait_ready
from tests.harness.raw_client import RawClient
from tests.harness.secured import Secrets
from tests.harness.secured_kafka import keystore
from tests.harness.tools import ROOT

NODES = 3
IN_SYNC = {"min.insync.replicas": "2"}
KAFKA_TLS = {
    "ssl.keystore.type": "PEM",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
}
FIGURES = ("produce MB/s", "produce CPU-s/GB", "ack p50 ms", "ack p99 ms", "PSS MiB")


@dataclass(frozen=True)
class Trio:
    """A running cluster, by default of three nodes: its bootstrap addresses, and the roots of its process trees."""

    bootstrap: str
    roots: list[int]
    tls_bootstrap: str = ""
    build: str = ""

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(root) for root in self.roots)

    def pss_bytes(self) -> int:
        return sum(pss_bytes(root) for root in self.roots)

    def create_topic(self, topic: str, partitions: int) -> None:
        """Creates a topic with a replica on every node. Tries again until the nodes know each other."""
        nodes = self.bootstrap.split(",")
        with RawClient(nodes[0]) as client:
            client.create_topic(topic, partitions, IN_SYNC if len(nodes) > 1 else {}, factor=len(nodes))


@contextlib.contextmanager
def logeion_trio(
    folder: Path, *, flush: str, nodes: int = NODES, tls: Secrets | None = None, code: Path = ROOT, **variables: str
) -> Iterator[Trio]:
    """`logeion up -n 3`. With ``tls`` each node has a second listener. ``code`` is the checkout that runs."""
    environment = {"LOGEION_STORAGE__FLUSH": flush, "PYTHONPATH": str(code), "PYTHONSAFEPATH": "1"}
    flags = []
    if tls:
        settings = tls.folder / "tls.toml"
        listener = '[[listeners.more]]\nport = 0\nbind = ["127.0.0.1"]\nprotocol = "SSL"\n'
        settings.write_text(f"{listener}[tls]\n{tls.pair('node')}")
        flags = ["--config", str(settings)]
    with running_cluster(folder, nodes, *flags, environment=environment | variables) as cluster:
        secured = [node["endpoints"]["SSL"]["address"] for node in cluster.details.values() if tls]
        build = re.search(r"build: (.+)", cluster.log.read_text())
        yield Trio(cluster.bootstrap, [cluster.root()], ",".join(secured), build[1] if build else "plain")


def quiet_ports(count: int) -> list[int]:
    """Free ports below the range that the kernel uses for outgoing connections.

    Formatting Kafka's folders takes seconds, in which an outgoing connection could take a port of that range.
    """
    found: set[int] = set()
    while len(found) < count:
        port = random.randrange(15_000, 30_000)
        with socket.socket() as sock, contextlib.suppress(OSError):
            sock.bind(("127.0.0.1", port))
            found.add(port)
    return list(found)


@contextlib.contextmanager
def kafka_trio(
    folder: Path, *, overrides: Mapping[str, str] | None = None, nodes: int = NODES, tls: Secrets | None = None
) -> Iterator[Trio]:
    """Nodes of Apache Kafka, each of them broker and voter. Three have Kafka's default replication factors."""
    every = quiet_ports(3 * nodes)
    ports, controller_ports, tls_ports = every[0::3], every[1::3], every[2::3]
    voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(controller_ports, 1))
    secured = [f"127.0.0.1:{port}" for port in tls_ports if tls]
    store = {**KAFKA_TLS, "ssl.keystore.location": keystore(tls, "node")} if tls else {}
    factors = ("offsets.topic", "transaction.state", "share.coordinator") if nodes > 1 else ()
    roots = []
    with contextlib.ExitStack() as stack:
        for node, port, controller_port in zip(range(1, nodes + 1), ports, controller_ports, strict=True):
            home = folder / f"kafka-{node}"
            home.mkdir(parents=True)
            properties = home / "server.properties"
            settings = {"node.id": str(node), "controller.quorum.voters": voters, **(overrides or {})}
            if tls:
                listeners = f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"
                listeners += f",SSL://{secured[node - 1]}"
                settings |= store | {"listeners": listeners, "advertised.listeners": listeners}
            text = kafka_properties(home / "data", port, controller_port, settings)
            single = ("controller.quorum.bootstrap.servers", *factors)
            kept = [line for line in text.splitlines(keepends=True) if not line.startswith(single)]
            properties.write_text("".join(kept))
            form = ["format", "-t", "AAAAAAAAQACAAAAAAAAAAQ", "-c", str(properties)]
            subprocess.run(java("kafka.tools.StorageTool", *form), check=True, capture_output=True)
            command = java("kafka.Kafka", str(properties), jvm=KAFKA_JVM)
            # No node becomes ready without the others, so all are started before the first wait.
            peer = stack.enter_context(
                running("Apache Kafka", kafka_version(), command, port, home / "kafka.log", lambda peer, port: None)
            )
            roots.append((peer, port))
        for peer, port in roots:
            wait_ready(peer, port)
        bootstrap = ",".join(f"127.0.0.1:{port}" for port in ports)
        yield Trio(bootstrap, [peer.process.pid for peer, _ in roots], ",".join(secured))


SYSTEMS = {
    system.key: system
    for system in (
        System("logeion-os", "Logeion, flush=os", partial(logeion_trio, flush="os")),
        System("kafka", "Apache Kafka, default", kafka_trio, rival_of="logeion-os"),
        System("logeion-ack", "Logeion, flush=ack", partial(logeion_trio, flush="ack")),
        System(
            "kafka-sync",
            "Apache Kafka, log.flush.interval.messages=1",
            partial(kafka_trio, overrides=SYNC_EACH),
            rival_of="logeion-ack",
        ),
    )
}


def measure(system: System, folder: Path, options: argparse.Namespace) -> Figures:
    """One round of one system: first the throughput in MB/s, then the latency of single records."""
    megabyte = 1_000_000
    records, warm_records = (size * megabyte // RECORD_BYTES for size in (options.mb, options.warm_mb))
    figures: Figures = {}
    with system.start(folder) as trio:
        trio.create_topic("load", options.partitions)
        trio.create_topic("warm", options.partitions)
        trio.create_topic("acks", 1)
        if warm_records:
            load.run("produce", trio.bootstrap, "warm", options.partitions, warm_records)
        warm_volume(folder, NODES * records * RECORD_BYTES * 11 // 10)
        before = trio.cpu_seconds()
        figures["produce MB/s"] = load.run("produce", trio.bootstrap, "load", options.partitions, records)["mb_s"]
        figures["produce CPU-s/GB"] = (trio.cpu_seconds() - before) / (records * RECORD_BYTES / 1e9)
        result = load.run("acks", trio.bootstrap, "acks", 1, options.acks)
        figures |= {"ack p50 ms": result["p50_ms"], "ack p99 ms": result["p99_ms"]}
        figures["PSS MiB"] = trio.pss_bytes() / 2**20
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--systems", default=",".join(SYSTEMS), help=f"of {', '.join(SYSTEMS)}")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--mb", type=int, default=1000, help="megabytes of 1 KB records a round (default 1000)")
    parser.add_argument("--warm-mb", type=int, default=200, help="megabytes that go first, unmeasured (default 200)")
    parser.add_argument("--partitions", type=int, default=1)
    parser.add_argument("--acks", type=int, default=2000, help="records sent one at a time (default 2000)")
    parser.add_argument("--folder", type=Path, default=None, help="where the nodes keep their data (default: TMPDIR)")
    options = parser.parse_args()
    systems = [SYSTEMS[key] for key in options.systems.split(",")]
    rounds = in_turn(systems, measure, options, options.folder)
    parameters = {name: value for name, value in vars(options).items() if name != "folder"}
    report.append("replicated", parameters | {"kafka": kafka_version(), "kafka_jvm": KAFKA_JVM}, rounds)
    print(report.heading("Three nodes, RF 3, acks=all"))
    print_medians("medians", systems, rounds, FIGURES)
    print_ratios(systems, rounds, FIGURES)
    print(
        f"\n{options.rounds} rounds of {options.mb} MB, {options.partitions} partition(s), {options.acks} acks. "
        f"Apache Kafka {kafka_version()}."
    )


if __name__ == "__main__":
    main()

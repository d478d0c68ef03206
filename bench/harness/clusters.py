"""Clusters of Logeion and of Apache Kafka on this machine."""

from __future__ import annotations

import contextlib
import random
import re
import socket
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.harness.processes import pss_bytes
from tests.harness.cluster import running_cluster
from tests.harness.peers import KAFKA_JVM, Peer, java, kafka_properties, kafka_version, running, wait_ready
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


@dataclass(frozen=True)
class Trio:
    """A running cluster, by default of three nodes: its bootstrap addresses, and the roots of its process trees."""

    bootstrap: str
    roots: list[int]
    tls_bootstrap: str = ""
    build: str = ""
    # Only of Kafka.
    peers: tuple[Peer, ...] = ()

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
        peers = tuple(peer for peer, _ in roots)
        yield Trio(bootstrap, [peer.process.pid for peer in peers], ",".join(secured), peers=peers)

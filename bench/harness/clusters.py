"""Clusters of Logeion and of Apache Kafka on this machine."""

from __future__ import annotations

import contextlib
import random
import socket
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.harness.processes import pss_bytes
from bench.harness.systems import build_in
from logeion.wire import apis
from tests.harness.aged import KEEP_ALL, AgedTopic
from tests.harness.cluster import METADATA, METADATA_VERSION, Cluster, running_cluster
from tests.harness.command import READY_S
from tests.harness.peers import KAFKA_JVM, Peer, java, kafka_properties, kafka_version, running, wait_ready
from tests.harness.polling import until
from tests.harness.raw_client import RawClient
from tests.harness.secured import Secrets, SecuredClient
from tests.harness.secured_kafka import keystore
from tests.harness.tools import ROOT
from tests.harness.wire_client import ask

NODES = 3
IN_SYNC = {"min.insync.replicas": "2"}
KAFKA_TLS = {
    "ssl.keystore.type": "PEM",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
}
TLS_LISTENER = '[[listeners.more]]\nport = 0\nbind = ["127.0.0.1"]\nprotocol = "SSL"\n'
# Kafka's numbers.
CREATE_ACLS, TOPIC_AUTHORIZATION_FAILED = 30, 29
TOPIC, GROUP, PREFIXED, ALLOW, READ, WRITE, CREATE, DESCRIBE = 2, 3, 4, 3, 3, 4, 5, 8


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

    def create_topic(self, topic: str, partitions: int, *, aged: bool = False) -> None:
        """Creates a topic with a replica on every node. Tries again until the nodes know each other."""
        nodes = self.bootstrap.split(",")
        configs = (IN_SYNC if len(nodes) > 1 else {}) | (KEEP_ALL if aged else {})
        with RawClient(nodes[0]) as client:
            client.create_topic(topic, partitions, configs, factor=len(nodes))
        if aged:
            AgedTopic(self.bootstrap, topic, partitions, rolls=1).age()


def allow_anonymous(cluster: Cluster, tls: Secrets, prefix: str) -> None:
    """The super user allows the topics and groups with this prefix. Fails unless each node refuses other topics."""
    rights = [(TOPIC, prefix, READ), (TOPIC, prefix, WRITE), (TOPIC, prefix, CREATE), (GROUP, prefix, READ)]
    # A round waits until the replicas of the internal topics are in sync, too.
    rights.append((TOPIC, "__", DESCRIBE))
    who = {"principal": "User:ANONYMOUS", "host": "*", "resource_pattern_type": PREFIXED, "permission_type": ALLOW}
    acls = [
        apis.AclCreation(resource_type=kind, resource_name=name, operation=may, **who) for kind, name, may in rights
    ]
    with SecuredClient(cluster.details[1]["endpoints"]["ADMIN"]["address"], tls.context("alice")) as admin:
        answer = admin.ask(CREATE_ACLS, 3, apis.CreateAclsRequest(creations=acls))
    assert not any(result.error_code for result in answer.results), answer
    topics = [apis.MetadataRequestTopic(name=name) for name in (f"{prefix}any", "foreign")]
    request = apis.MetadataRequest(topics=topics, allow_auto_topic_creation=False)

    def enforced(address: str) -> bool:
        found = ask(address, METADATA, METADATA_VERSION, request).topics
        return [topic.name for topic in found if topic.error_code == TOPIC_AUTHORIZATION_FAILED] == ["foreign"]

    for address in cluster.bootstrap.split(","):
        until(partial(enforced, address), READY_S, f"{address} enforces the ACLs")


@contextlib.contextmanager
def logeion_trio(
    folder: Path,
    *,
    flush: str,
    nodes: int = NODES,
    tls: Secrets | None = None,
    allowed: str = "",
    code: Path = ROOT,
    **variables: str,
) -> Iterator[Trio]:
    """`logeion up -n 3`. With ``tls`` each node has a second listener. ``code`` is the checkout that runs.

    ``allowed`` needs ``tls``, and turns ACLs on: clients may use only the topics and groups with this prefix.
    """
    environment = {"LOGEION_STORAGE__FLUSH": flush, "PYTHONPATH": str(code), "PYTHONSAFEPATH": "1"}
    flags = []
    if tls:
        settings = tls.folder / "tls.toml"
        text = f"{TLS_LISTENER}[tls]\n{tls.pair('node')}"
        if allowed:
            text += f'ca_file = "{tls.authority.cert_file}"\n{TLS_LISTENER}name = "ADMIN"\nclient_auth = "required"\n'
            text += '[acls]\nenabled = true\nsuper_users = ["User:CN=alice"]\n'
        settings.write_text(text)
        flags = ["--config", str(settings)]
    with running_cluster(folder, nodes, *flags, environment=environment | variables) as cluster:
        if allowed:
            assert tls, "the super user needs a certificate"
            allow_anonymous(cluster, tls, allowed)
        secured = [node["endpoints"]["SSL"]["address"] for node in cluster.details.values() if tls]
        yield Trio(cluster.bootstrap, [cluster.root()], ",".join(secured), build_in(cluster.log))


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

"""TLS between hosts: at one cluster port, and in a real cluster that changes to it while it runs."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import ssl
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from confluent_kafka import Producer

from logeion.actors.lanes import cluster_port, handshake
from logeion.actors.lanes.cluster_port import HostPort, connect_and_authenticate, has_actor_ended
from logeion.actors.lanes.cluster_tls import NO_SECRET, ClusterTls
from logeion.actors.lanes.lane import LaneError, open_lane_on_socket, socket_path
from logeion.actors.lanes.lane_table import LaneTable
from logeion.actors.lanes.new_connection import NewConnection
from logeion.actors.messages import Ping, Pong
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection
from logeion.certificates import cert_and_key_paths
from logeion.cli.main import cli as root
from logeion.wire.apis import MetadataRequest
from tests.actors.lanes.lane_table_world import Actor, hello, until
from tests.harness.error_codes import Code
from tests.harness.ports import free_ports
from tests.harness.secured import Secrets, SecuredClient
from tests.harness.served import served

SECRET = b"the secret of the cluster"


def tls(files: Secrets, name: str | None, generation: int = 0) -> ClusterTls | None:
    """The TLS of a node with this certificate; "optional" is a node that also takes the secret."""
    if name is None:
        return None
    cert, key = map(str, cert_and_key_paths(files.folder, name.replace("optional", "node")))
    section = ClusterSection(
        cert_file=cert,
        key_file=key,
        ca_file=str(files.authority.cert_file),
        tls_optional=name == "optional",
        generation=generation,
    )
    return ClusterTls(Config(cluster=section))


@contextlib.asynccontextmanager
async def host(folder: Path, own: ClusterTls | None) -> AsyncIterator[tuple[HostPort, Actor]]:
    loop = asyncio.get_running_loop()
    with (
        contextlib.closing(LaneTable(loop, socket_path(folder, "worker"), own)) as worker,
        contextlib.closing(HostPort(loop, [socket.create_server(("127.0.0.1", 0))], folder, SECRET, own)) as port,
    ):
        yield port, Actor("target", worker, folder)
        await until(lambda: not port._strangers and not port._passing)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("dialler", "listener"),
    [("node", "node"), ("optional", "node"), ("node", "optional"), ("optional", None), (None, "optional")],
)
async def test_a_lane_has_tls_if_both_hosts_have_it(
    files: Secrets, tmp_path: Path, dialler: str | None, listener: str | None
) -> None:
    async with host(tmp_path, tls(files, listener)) as (port, _):
        where, how = (port.loop, *port.addresses[0]), {"secret": SECRET, "tls": tls(files, dialler)}
        sock = await connect_and_authenticate(*where, "target", **how)
        assert isinstance(sock, ssl.SSLSocket) == bool(dialler and listener)
        lane = await open_lane_on_socket(port.loop, sock, hello=hello("near"))
        assert await lane.request(Ping(), timeout_s=10) == Pong()
        lane.close()
        assert not await has_actor_ended(*where, "target", **how)
        with pytest.raises(LaneError, match="no missing here"):
            await connect_and_authenticate(*where, "missing", **how)


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("dialler", "listener", "cause"),
    [
        ("stranger", "node", "unknown ca|closed before"),
        ("expired", "node", "expired|closed before"),
        ("node", "expired", "certificate has expired"),
        ("optional", "stranger", "certificate is refused"),
        ("node", "elsewhere", "mismatch"),
        ("node", None, "TLS failed|reset"),
        (None, "node", "in time|closed before"),
    ],
)
async def test_the_secret_does_not_replace_a_good_certificate(
    files: Secrets,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    dialler: str | None,
    listener: str | None,
    cause: str,
) -> None:
    files.authority.issue_certificate("elsewhere", hosts=["127.0.0.2"])
    if dialler is None:
        monkeypatch.setattr(cluster_port, "HANDSHAKE_S", 0.3)
    async with host(tmp_path, tls(files, listener)) as (port, actor):
        with pytest.raises((LaneError, ConnectionError), match=cause):
            await connect_and_authenticate(
                port.loop, *port.addresses[0], "target", secret=SECRET, tls=tls(files, dialler)
            )
        assert not actor.lanes


@pytest.mark.asyncio
@pytest.mark.parametrize("listener", ["node", "optional", None])
@pytest.mark.parametrize("is_quick", [True, False])
async def test_a_probe_is_not_logged_but_a_peer_that_has_waited_is(
    files: Secrets,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    listener: str | None,
    is_quick: bool,
) -> None:
    monkeypatch.setattr(cluster_port, "PORT_CHECK_S", 60.0 if is_quick else 0.0)
    caplog.set_level("INFO", cluster_port.log.name)
    async with host(tmp_path, own := tls(files, listener)) as (port, _):
        assert await cluster_port.is_host_reachable(port.loop, *port.addresses[0])
        # The port accepts in order, so it has seen the probe after this.
        assert not await has_actor_ended(port.loop, *port.addresses[0], "target", secret=SECRET, tls=own)
    assert ("dropped a connection" in caplog.text) != is_quick


@pytest.mark.asyncio
async def test_the_key_that_tls_uses_proves_nothing_outside_of_tls(files: Secrets, tmp_path: Path) -> None:
    async with host(tmp_path, tls(files, "optional")) as (port, _):
        with pytest.raises(LaneError, match="did not accept our proof"):
            await connect_and_authenticate(port.loop, *port.addresses[0], "target", secret=NO_SECRET)


@pytest.mark.asyncio
@pytest.mark.parametrize(("second", "error"), [("stranger", OSError), ("node", handshake.HandshakeError)])
async def test_the_second_session_needs_a_certificate_and_the_same_answer(
    files: Secrets, tmp_path: Path, second: str, error: type[Exception]
) -> None:
    async with host(tmp_path, tls(files, "node")) as (port, actor):
        with contextlib.closing(NewConnection(port.loop, socket.create_connection(port.addresses[0]))) as connection:
            await tls(files, "node").dial_first_session(connection, "localhost")
            answer, _, _ = await cluster_port._run_client_handshake(connection, "target", b"", tls(files, "node"))
            with pytest.raises(error):
                await tls(files, second).dial_second_session(connection, "localhost", bytes(len(answer)))
        assert not actor.lanes


@pytest.mark.second_tier
def test_a_running_cluster_changes_from_the_secret_to_certificates(tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    made = CliRunner().invoke(root, ["generate", "certs", "--out", str(certs), *["--node", "127.0.0.1,localhost"] * 2])
    assert made.exit_code == 0, made.output
    context = ssl.create_default_context(cafile=certs / "ca.pem")
    with served(tmp_path, "ab") as cluster:
        cluster.ask("topic", "create", "orders", "--partitions", "2", "--replication-factor", "2")
        ports = dict(zip(cluster.nodes, free_ports(2), strict=True))
        plain = {node: (tmp_path / f"node-{node}.toml").read_text() for node in cluster.nodes}

        def restart(node: int, settings: str) -> list[int]:
            """Returns the ports that a client with TLS is told afterwards."""
            (tmp_path / f"node-{node}.toml").write_text(
                f'{settings}cert_file = "{certs}/cluster-{node}.pem"\nkey_file = "{certs}/cluster-{node}.key"\n'
                f'ca_file = "{certs}/cluster-ca.pem"\n[[listeners.more]]\nprotocol = "SSL"\nport = {ports[node]}\n'
                f'[tls]\ncert_file = "{certs}/node-{node}.pem"\nkey_file = "{certs}/node-{node}.key"\n'
            )
            cluster.stop(node)
            cluster.start(node)
            cluster.wait_healthy()
            with SecuredClient(f"127.0.0.1:{ports[node]}", context) as client:
                told = client.ask(3, 12, MetadataRequest(topics=None))
            listed = {broker.node_id for broker in told.brokers}
            assert told.controller_id in listed
            assert all(
                partition.leader_id in listed or partition.error_code == Code.LISTENER_NOT_FOUND
                for partition in told.topics[0].partitions
            )
            return [broker.port for broker in told.brokers]

        assert restart(2, plain[2] + "tls_optional = true\n") == [ports[2]]
        for node in cluster.nodes:
            assert restart(node, re.sub(r"secret_file.*\n", "", plain[node])) == list(ports.values())
        producer = Producer(
            {
                "bootstrap.servers": f"127.0.0.1:{ports[1]}",
                "security.protocol": "SSL",
                "ssl.ca.location": str(certs / "ca.pem"),
            }
        )
        errors = []
        for number in range(20):
            producer.produce(
                "orders", bytes(200_000), partition=number % 2, on_delivery=lambda error, _: errors.append(error)
            )
        assert not producer.flush(30) and errors == [None] * 20
        del producer
        cluster.wait_healthy()
    first, second = (sorted(tmp_path.glob(f"data-{node}/orders-*/*.log")) for node in cluster.nodes)
    assert first and [file.read_bytes() for file in first] == [file.read_bytes() for file in second]


@pytest.mark.asyncio
async def test_a_certificate_does_not_let_in_a_host_of_another_generation(files: Secrets, tmp_path: Path) -> None:
    async with host(tmp_path, tls(files, "node", 1)) as (port, _):
        where = (port.loop, *port.addresses[0], "target")
        assert not await has_actor_ended(*where, secret=SECRET, tls=tls(files, "node", 1))
        with pytest.raises(LaneError, match="generation"):
            await connect_and_authenticate(*where, secret=SECRET, tls=tls(files, "node"))

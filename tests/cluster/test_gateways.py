"""A node with several Gateways acts as one broker."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from pathlib import Path

import psutil
import pytest

from logeion import host
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import NodeSection
from logeion.wire import apis, errors
from tests.cluster.test_reads import TOPIC, at_each_gateway, serves
from tests.harness.broker import Broker, running_broker
from tests.harness.command import READY_S
from tests.harness.polling import until
from tests.harness.secured import PASSWORDS, Secrets, addresses_of, secured_broker
from tests.harness.share_member import HOUR_MS, Member, acquired, new_queue
from tests.harness.wire_client import WireClient

HANDSHAKE, VERSIONS, AUTHENTICATE, SHARE_FETCH = 17, 18, 36, 78


def two_gateways(folder: Path, more: str) -> contextlib.AbstractContextManager[Broker]:
    (folder / "settings.toml").write_text(f"[node]\ngateways = 2\n{more}\n")
    return running_broker(folder, "--config", str(folder / "settings.toml"))


def answered(clients: list[WireClient]) -> list[WireClient]:
    found = []
    for client in clients:
        with contextlib.suppress(ConnectionError):
            client.ask(VERSIONS, 0, apis.ApiVersionsRequest())
            found.append(client)
    return found


@pytest.mark.second_tier
def test_limits_on_connections_count_for_the_node_also_after_a_kill(tmp_path: Path) -> None:
    limits = "[limits]\nconnections = 40\nconnections_per_address = 30"
    with two_gateways(tmp_path, limits) as broker, contextlib.ExitStack() as stack:
        held: list[WireClient] = []

        def offer(source: str, count: int) -> int:
            new = []
            for _ in range(count):
                with contextlib.suppress(ConnectionError):
                    new.append(stack.enter_context(WireClient(broker.bootstrap, source)))
            held[:] = answered(held + new)
            return len(held)

        def fill(source: str, most: int) -> None:
            assert offer(source, 50) <= most
            until(lambda: offer(source, 1) >= most, READY_S)
            assert offer(source, 20) == most

        listeners = broker.details["nodes"][0]["listeners"]
        assert len(listeners) == len(set(listeners))
        fill("127.0.0.2", 30)
        fill("127.0.0.3", 40)
        victim = next(pid for pid in broker.pids("] gateway") if serves(psutil.Process(pid), held[0]))
        os.kill(victim, signal.SIGKILL)
        until(lambda: victim not in (broker.process_of("gateway/1"), broker.process_of("gateway/1.2")), READY_S)
        assert len(answered(held)) < 40
        offer("127.0.0.4", 10)
        fill("127.0.0.5", 40)


@pytest.mark.second_tier
def test_share_sessions_count_for_the_node(tmp_path: Path) -> None:
    def code(client: WireClient, member: str, epoch: int = 0) -> int:
        request = apis.ShareFetchRequest(
            group_id="jobs", member_id=member, share_session_epoch=epoch, max_records=1, batch_size=1, topics=[]
        )
        return int(client.ask(SHARE_FETCH, 1, request).error_code)

    def refused(client: WireClient) -> bool:
        opened = code(client, "bob")
        code(client, "bob", -1)
        return opened == errors.ShareSessionLimitReachedError.code

    with two_gateways(tmp_path, "[groups]\nshare_max_sessions = 1") as broker, contextlib.ExitStack() as stack:
        stack.enter_context(WireClient(broker.bootstrap)).create(TOPIC, 1)
        first, second = at_each_gateway(broker, stack)
        assert code(first, "ada") == 0
        until(lambda: refused(second), READY_S)
        first.socket.close()
        until(lambda: code(second, "bob") == 0, READY_S)


@pytest.mark.second_tier
def test_a_member_may_fetch_at_one_gateway_and_acknowledge_at_another(tmp_path: Path) -> None:
    with two_gateways(tmp_path, "") as broker, contextlib.ExitStack() as stack:
        queue = new_queue(stack.enter_context(WireClient(broker.bootstrap)), [4])

        def member_at(gateway: str) -> Member | None:
            member = stack.enter_context(Member(broker.bootstrap, queue, name="ada"))
            member.latest(queue[0], 0)
            return member if serves(psutil.Process(broker.process_of(gateway)), member) else None

        fetches = until(lambda: member_at("gateway/1"), READY_S)
        acks = until(lambda: member_at("gateway/1.2"), READY_S)
        assert acks.ack(epoch=1) == errors.ShareSessionNotFoundError.code
        assert fetches.take() == [(0, 3, 1)]
        epoch = fetches.epoch
        assert acks.ack((3, 3, apis.ACK_ACCEPT), epoch=epoch + 1) == errors.InvalidShareSessionEpochError.code
        assert acks.ack((0, 0, apis.ACK_ACCEPT), epoch=epoch) == 0
        # The session's next request ends the wait of its fetch.
        fetches.begin(epoch=epoch + 1, wait_ms=HOUR_MS)
        until(lambda: acks.ack((1, 1, apis.ACK_RENEW), epoch=epoch + 2, renews=True) == 0, READY_S)
        assert not acquired(fetches.end())
        assert acks.ack((1, 1, apis.ACK_ACCEPT), epoch=apis.CLOSE_SHARE_SESSION) == 0
        assert fetches.get(epoch=epoch + 3).error_code == errors.ShareSessionNotFoundError.code
        assert acks.take() == [(2, 3, 2)]
        # A new session ends the one at the other Gateway, which would judge acknowledgements by its own epoch.
        for epoch in range(acks.epoch + 1):
            assert fetches.get(epoch=epoch).error_code == 0
        until(lambda: acks.ack(epoch=acks.epoch + 1) == 0, READY_S)


@pytest.mark.second_tier
def test_logins_count_for_the_node_and_an_unknown_user_has_one_salt(tmp_path: Path) -> None:
    more = "\n[node]\ngateways = 2\n[limits]\nconnections = 5\n"
    with secured_broker(Secrets(tmp_path), more) as broker, contextlib.ExitStack() as stack:
        clients: list[WireClient] = []

        def log_in(mechanism: str, message: str) -> bytes:
            clients.append(client := stack.enter_context(WireClient(addresses_of(broker)["SASL_PLAINTEXT"])))
            client.ask(HANDSHAKE, 1, apis.SaslHandshakeRequest(mechanism=mechanism))
            return bytes(
                client.ask(AUTHENTICATE, 1, apis.SaslAuthenticateRequest(auth_bytes=message.encode())).auth_bytes
            )

        assert len({log_in("SCRAM-SHA-256", "n,,n=nobody,r=abc").split(b",")[1] for _ in range(20)}) == 1
        clients.clear()
        for number in range(1, 15):
            with contextlib.suppress(ConnectionError):
                log_in("PLAIN", f"\0alice\0{PASSWORDS['alice']}")
            assert len(answered(clients)) == min(number, 5)


@pytest.mark.parametrize(
    ("cores", "gib", "nodes", "gateways"),
    [
        (1, 0, 1, 1),
        (4, 0, 1, 1),
        (5, 0, 1, 2),
        (8, 0, 1, 3),
        (22, 0, 1, 7),
        (96, 0, 1, 8),
        (96, 2, 1, 2),
        (96, 2, 3, 1),
    ],
)
def test_the_default_follows_cores_and_memory(
    monkeypatch: pytest.MonkeyPatch, cores: int, gib: int, nodes: int, gateways: int
) -> None:
    monkeypatch.setattr(host, "cpu_and_memory_limits", lambda: (cores, gib << 30 or None))
    for portable in (False, True):
        monkeypatch.setattr(host, "PORTABLE", portable)
        assert Config().with_gateway_count(nodes).node.gateways == (1 if portable else gateways)
        assert Config(node=NodeSection(gateways=11)).with_gateway_count(nodes).node.gateways == 11


@pytest.mark.second_tier
@pytest.mark.parametrize(("nodes", "gateways"), [(1, 3), (2, 2)])
def test_nodes_share_a_host_with_ten_cores(tmp_path: Path, nodes: int, gateways: int) -> None:
    ten_cores = "import logeion.host, runpy; logeion.host.cpu_and_memory_limits = lambda: (10, None)"
    broker = Broker(tmp_path, "-n", str(nodes))
    broker.program = (sys.executable, "-c", f"{ten_cores}; runpy.run_module('logeion', run_name='__main__')")
    try:
        broker.start()
        until(lambda: len(broker.pids("[1] gateway")) == (1 if host.PORTABLE else gateways), READY_S)
        assert broker.serves()
        broker.stop()
    finally:
        broker.destroy()


@pytest.mark.release
def test_a_second_gateway_that_hangs_is_replaced(tmp_path: Path) -> None:
    with two_gateways(tmp_path, "") as broker, contextlib.ExitStack() as stack:
        stack.enter_context(WireClient(broker.bootstrap)).create(TOPIC, 1)
        at_each_gateway(broker, stack)
        hung = broker.process_of("gateway/1.2")
        os.kill(hung, signal.SIGSTOP)
        until(lambda: not psutil.pid_exists(hung), 2 * READY_S)
        assert [client.produce(TOPIC, 0) for client in at_each_gateway(broker, stack)] == [0, 1]

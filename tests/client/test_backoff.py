"""While a broker is away it is tried ever more rarely, by one of all that want it."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from pathlib import Path

import pytest

import logeion
from logeion.client.errors import ConnectError
from logeion.client.net import cluster as clusters
from logeion.client.net.addresses import Address
from logeion.client.net.backoff import FORGOTTEN_S, OVER_S, Backoff, Troubles
from logeion.client.net.cluster import Cluster
from tests.harness import waiting_clock
from tests.harness.broker import running_broker
from tests.harness.polling import until
from tests.harness.ports import free_ports

from .traffic import PARTITIONS, traffic

BROKER, OTHER = Address("a", 1), Address("b", 1)
REFUSED = ConnectError("a:1", "bootstrap", "Connection refused", "start it")


def test_the_wait_doubles_from_50_ms_to_a_second_and_begins_anew_once_it_is_reached() -> None:
    pace, now, waits = Backoff(lambda: 0.0), 0.0, []
    assert pace.seconds_until_retry(BROKER, now) == 0.0
    for _ in range(8):
        pace.on_connect_failed(BROKER, now, REFUSED)
        waits.append(round(pace.seconds_until_retry(BROKER, now), 3))
        now += waits[-1]
        assert (
            pace.seconds_until_retry(BROKER, now) == pytest.approx(0, abs=1e-9)
            and pace.seconds_until_retry(OTHER, now) == 0.0
        )
    assert waits == [0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0, 1.0]
    pace.on_connected(BROKER)
    pace.on_connect_failed(BROKER, now, REFUSED)
    assert pace.seconds_until_retry(BROKER, now) == pytest.approx(0.05)


def test_clients_that_lost_a_broker_together_do_not_come_back_together() -> None:
    waits = set()
    for _ in range(20):
        pace = Backoff()
        now = 0.0
        for _ in range(8):
            now += pace.seconds_until_retry(BROKER, now)
            pace.on_connect_failed(BROKER, now, REFUSED)
        waits.add(pace.seconds_until_retry(BROKER, now))
    assert len(waits) > 10 and all(0.8 <= wait <= 1.0 for wait in waits)


def test_attempts_side_by_side_count_as_one() -> None:
    pace = Backoff(lambda: 0.0)
    for _ in range(5):
        pace.on_connect_failed(BROKER, 0.01, REFUSED)
    assert pace.seconds_until_retry(BROKER, 0.01) == pytest.approx(0.05) and pace.last_error(BROKER) is REFUSED


def test_a_trouble_is_asked_about_until_a_quarter_after_its_end_and_rarely_if_it_stays() -> None:
    for lasts in (0.1, 1.0, 3.0):
        troubles, now, asked = Troubles(), 0.0, 0
        while now < lasts:
            now += troubles.retry_delay_s("a leader", now)
            asked += 1
        assert now <= lasts * 1.25 + 0.02 and asked < 25
    waits = [troubles.retry_delay_s("a leader", now + second) for second in range(10)]
    assert waits[-1] == 1.0 and troubles.retry_delay_s("another", now) == 0.02
    assert troubles.retry_delay_s("a leader", now + 9 + OVER_S) == 0.02, "that is a new one"
    assert len(troubles._known) == 1


def test_addresses_that_nobody_tries_any_more_are_forgotten() -> None:
    pace = Backoff()
    for port in range(100):
        pace.on_connect_failed(Address("a", port), port * FORGOTTEN_S / 10, REFUSED)
    assert len(pace._failures) <= 10


class Peers:
    """Stands in for ``Connection``: notes who is tried, and refuses all but those that are ``up``."""

    def __init__(self) -> None:
        self.tried: list[Address] = []
        self.up: set[Address] = set()

    async def open(self, address: Address, *, client_id: str, timeout_s: float, learned_from: str, security) -> Peers:
        self.tried.append(address)
        await asyncio.sleep(0)
        if address not in self.up:
            raise ConnectError(str(address), learned_from, "Connection refused", "start it")
        return self

    closed, oldest_request_age_s = False, 0.0

    def close(self) -> None: ...

    async def wait_closed(self) -> None: ...


async def _stubborn(cluster: Cluster) -> None:
    while True:
        try:
            await cluster.any_connection()
            return
        except ConnectError:
            await asyncio.sleep(0.01)


@pytest.mark.second_tier
def test_many_that_want_a_broker_try_it_a_few_times_and_have_it_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    peers = Peers()
    monkeypatch.setattr(clusters, "Connection", peers)

    async def main() -> tuple[int, float]:
        cluster = Cluster("a:1")
        loop = asyncio.get_running_loop()
        wanted = [asyncio.create_task(_stubborn(cluster)) for _ in range(20)]
        await asyncio.sleep(1.0)  # nothing may happen but a few attempts
        tried = len(peers.tried)
        peers.up.add(BROKER)
        began = loop.time()
        await asyncio.wait_for(asyncio.gather(*wanted), 5)
        took = loop.time() - began
        await cluster.close()
        return tried, took

    tried, took = waiting_clock.run(main())
    # 20 at once before anybody knows that it is away are one: they share the connection.
    assert 3 <= tried <= 7 and took < 1.5


def test_a_broker_that_is_up_is_not_kept_waiting_by_one_that_is_away(monkeypatch: pytest.MonkeyPatch) -> None:
    peers = Peers()
    monkeypatch.setattr(clusters, "Connection", peers)

    async def main() -> float:
        cluster = Cluster("a:1,b:1")
        cluster._backoff.on_connect_failed(BROKER, asyncio.get_running_loop().time(), REFUSED)
        peers.up.add(OTHER)
        began = asyncio.get_running_loop().time()
        await cluster.any_connection()
        took = asyncio.get_running_loop().time() - began
        await cluster.close()
        return took

    assert waiting_clock.run(main()) < 0.5 and peers.tried == [OTHER]


class Nobody:
    """At the address of a broker that is away: counts who calls, and hangs up."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_server(("127.0.0.1", port))
        self.calls: list[float] = []
        self._thread = threading.Thread(target=self._answer)
        self._thread.start()

    def _answer(self) -> None:
        while True:
            try:
                caller, _ = self._socket.accept()
            except OSError:
                return
            self.calls.append(time.monotonic())
            caller.close()

    def close(self) -> None:
        self._socket.shutdown(socket.SHUT_RDWR)
        self._socket.close()
        self._thread.join()


@pytest.mark.release
def test_a_program_that_lost_its_broker_calls_rarely_and_goes_on_soon_after_it_is_back(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    kafka = logeion.testing.Kafka(f"127.0.0.1:{port}")
    with running_broker(tmp_path, "--port", str(port)) as broker:
        topic = kafka.topic(PARTITIONS)
        with traffic(kafka.bootstrap, topic) as running:
            broker.stop()
            nobody, began = Nobody(port), time.monotonic()
            time.sleep(4.0)  # nothing may happen but a few attempts
            try:
                until(lambda: len(nobody.calls) >= 4, 30, "four attempts")
            finally:
                nobody.close()
            broker.start()
            running.more()
            running.check(kafka.records)
        kafka.close()
    # 50, 100, 200, 400, 800 ms, then every second, by one client with a producer, a consumer and a member of a group.
    assert sum(call < began + 4.0 for call in nobody.calls) <= 12, [
        round(call - nobody.calls[0], 3) for call in nobody.calls
    ]

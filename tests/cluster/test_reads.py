"""Once a producer has its acknowledgement, every reader at that node sees the record: whichever gateway it speaks to,
and whatever was killed in between."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Iterator

import psutil
import pytest

from logeion.wire.apis import FetchPartition, FetchRequest, FetchTopic
from logeion.wire.codec import encode_request
from tests.harness.broker import Broker, running_broker
from tests.harness.command import STOP_S
from tests.harness.polling import until
from tests.harness.wire_client import FETCH, WireClient

pytestmark = pytest.mark.second_tier

TOPIC = "reads"
GATEWAYS = 2


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    folder = tmp_path_factory.mktemp("reads")
    settings = folder / "settings.toml"
    settings.write_text(f"[node]\ngateways = {GATEWAYS}\n")
    with running_broker(folder, "--config", str(settings)) as broker:
        with WireClient(broker.bootstrap) as client:
            client.create(TOPIC, 2)
            client.produce(TOPIC, 0)
        yield broker


def serves(gateway: psutil.Process, client: WireClient) -> bool:
    port = client.socket.getsockname()[1]
    return any(connection.raddr and connection.raddr.port == port for connection in gateway.net_connections("tcp"))


def at_each_gateway(broker: Broker, stack: contextlib.ExitStack) -> list[WireClient]:
    """One connection to each: the kernel spreads them."""
    found: dict[int, WireClient] = {}
    deadline = time.monotonic() + 20
    while len(found) < GATEWAYS:
        assert time.monotonic() < deadline, f"connections reach only {found}"
        try:
            client = WireClient(broker.bootstrap)
        except ConnectionError:
            continue
        with contextlib.suppress(AssertionError, OSError):
            client.latest(TOPIC, 0)
            for pid in broker.pids("gateway"):
                if pid not in found and serves(psutil.Process(pid), client):
                    found[pid] = stack.enter_context(client)
                    break
            else:
                client.socket.close()
    return list(found.values())


def produce(client: WireClient) -> int:
    """One record that is acknowledged, however often it must be sent; its offset."""
    deadline = time.monotonic() + 20
    while True:
        with contextlib.suppress(AssertionError):
            return client.produce(TOPIC, 1)
        assert time.monotonic() < deadline, "nobody takes the record"


def missed(readers: list[WireClient], offset: int) -> list[str]:
    """What does not tell of the record at this offset, which was acknowledged. An answer that leaves it open (an
    error, or the watermark -1) is asked for again."""
    found = []
    for number, reader in enumerate(readers):
        deadline = time.monotonic() + 20
        watermark, latest, records = -1, -1, b""
        while watermark < 0:
            assert time.monotonic() < deadline, f"reader {number} is told nothing"
            (topic,) = reader.fetch({(TOPIC, 0): 0, (TOPIC, 1): offset}).responses
            (told,) = (partition for partition in topic.partitions if partition.partition_index == 1)
            watermark, records = told.high_watermark, told.records
        while latest < 0:
            assert time.monotonic() < deadline, f"reader {number} is not told the end"
            latest = reader.latest(TOPIC, 1)
        if not records or min(watermark, latest) <= offset:
            found.append(f"reader {number}: watermark {watermark}, latest {latest}, {len(records)} bytes")
    return found


def test_every_gateway_of_a_node_sees_what_any_of_them_has_acknowledged(broker: Broker) -> None:
    with contextlib.ExitStack() as stack:
        clients = at_each_gateway(broker, stack)
        for number in range(40):
            assert not missed(clients, produce(clients[number % GATEWAYS]))


def test_a_gateway_that_watches_sees_a_record_whose_notice_it_has_not_read_yet(broker: Broker) -> None:
    """The reader's gateway is stopped. The fetch begins to arrive before the notice does, so it is served first."""
    with contextlib.ExitStack() as stack:
        writer, reader = at_each_gateway(broker, stack)
        [gateway] = (process for process in map(psutil.Process, broker.pids("gateway")) if serves(process, reader))
        for _ in range(5):
            offset = produce(writer) + 1
            for _ in range(2):
                reader.fetch({(TOPIC, 1): offset}, wait_ms=20)
            asked = FetchPartition(partition=1, fetch_offset=offset, partition_max_bytes=1 << 20)
            body = FetchRequest(max_wait_ms=0, topics=[FetchTopic(topic=TOPIC, partitions=[asked])])
            request = b"".join(encode_request(FETCH, 12, reader._number, "wire", body))
            gateway.suspend()
            try:
                until(lambda: gateway.status() == psutil.STATUS_STOPPED, STOP_S, "the gateway stops")
                reader.socket.sendall(request[:1])
                assert produce(writer) == offset
                reader.socket.sendall(request[1:])
            finally:
                gateway.resume()
            [told] = reader.receive(FETCH, 12).responses[0].partitions
            assert told.records and told.high_watermark == offset + 1


def test_what_was_acknowledged_is_seen_after_restarts_of_the_partition_and_of_a_gateway(broker: Broker) -> None:
    for _ in range(3):
        with contextlib.ExitStack() as stack:
            clients = at_each_gateway(broker, stack)
            offset = produce(clients[0])
            broker.kill(f"partition/{TOPIC}-1")
            # The old leader's last record, then the new one's first.
            assert not missed(clients, offset)
            assert not missed(clients, produce(clients[1]))
            offset = produce(clients[0])
            killed = broker.pids("gateway")[0]
            os.kill(killed, signal.SIGKILL)
            until(lambda killed=killed: killed not in broker.processes(), STOP_S, "the gateway ends")
        with contextlib.ExitStack() as stack:
            assert not missed(at_each_gateway(broker, stack), offset)

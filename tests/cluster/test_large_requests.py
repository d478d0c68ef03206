"""A real node answers large requests whole and in order, and names the limit that a refused request has passed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from bench.large_requests import BY_NAME, ask, framed
from logeion.wire.codec import decode_response
from tests.harness.broker import Broker, running_broker
from tests.harness.error_codes import Code
from tests.harness.large_messages import filled, version_of
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch

pytestmark = pytest.mark.second_tier

PARTITIONS = 300


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with running_broker(tmp_path_factory.mktemp("large")) as broker:
        with RawClient(broker.bootstrap) as client:
            client.create_topic("n0", PARTITIONS)
            client.settle_all([{"n0": range(PARTITIONS)}], 50)
        before = broker.processes().keys()
        yield broker
        assert broker.processes().keys() >= before


@pytest.fixture
def client(broker: Broker) -> Iterator[RawClient]:
    with RawClient(broker.bootstrap) as client:
        yield client


def request(name: str, array: str, count: int, /, **given: Any) -> bytes:
    return framed(BY_NAME[name], filled(BY_NAME[name], tuple(array.split(".")), count, given))


def response(client: RawClient, name: str) -> Any:
    api = BY_NAME[name]
    return decode_response(api.key, version_of(api), client.frame())[1]


def test_ten_thousand_topics_are_described_and_too_many_are_refused(client: RawClient) -> None:
    client.socket.sendall(b"".join(request("DescribeConfigs", "resources", n, strings="n0") for n in (10_000, 1)))
    many, single = (response(client, "DescribeConfigs").results for _ in range(2))
    assert single[0].configs and many == single * 10_000
    client.socket.sendall(request("DescribeConfigs", "resources", 25_001))
    assert all("25000 are allowed" in result.error_message for result in response(client, "DescribeConfigs").results)


def test_a_small_produce_does_not_overtake_a_large_one_whose_client_has_left(broker: Broker, client: RawClient) -> None:
    client.create_topic("order", 1)
    client.settle("order", 1)
    with RawClient(broker.bootstrap) as hasty:
        for count, value in ((2_000, b"early"), (1, b"late")):
            given = {"name": "order", "index": 0, "acks": 0, "records": batch(1, value)}
            hasty.socket.sendall(request("Produce", "topic_data.partition_data", count, **given))
    until(lambda: client.end_offset("order", 0) == 2_002, 50)
    assert b"late" in client.fetch("order", 0, 2_001, 1_000)


def test_a_large_fetch_is_answered_and_its_session_waits_for_a_record(broker: Broker, client: RawClient) -> None:
    client.socket.sendall(request("Fetch", "topics.partitions", PARTITIONS))
    assert [
        b"settle" in bytes(partition.records) for partition in response(client, "Fetch").responses[0].partitions
    ] == [True] * PARTITIONS
    client.socket.sendall(request("Fetch", "topics.partitions", PARTITIONS, fetch_offset=5))
    assert {partition.error_code for partition in response(client, "Fetch").responses[0].partitions} == {
        Code.OFFSET_OUT_OF_RANGE
    }
    client.socket.sendall(request("Fetch", "topics.partitions", PARTITIONS, fetch_offset=1, session_epoch=0))
    session = response(client, "Fetch").session_id
    client.socket.sendall(request("Fetch", "", 0, session_id=session, session_epoch=1, max_wait_ms=200_000))
    with RawClient(broker.bootstrap) as producer:
        producer.settle("n0", 1, b"news")
    [news] = response(client, "Fetch").responses[0].partitions
    assert b"news" in bytes(news.records)


def test_a_large_commit_is_read_back(client: RawClient) -> None:
    def committed() -> bool:
        client.socket.sendall(request("OffsetCommit", "topics.partitions", PARTITIONS, committed_offset=int))
        return not any(partition.error_code for partition in response(client, "OffsetCommit").topics[0].partitions)

    until(committed, 50)
    client.socket.sendall(request("OffsetFetch", "groups.topics.partition_indexes", PARTITIONS + 2_000))
    found = response(client, "OffsetFetch").groups[0].topics[0].partitions
    assert [partition.committed_offset for partition in found] == [*range(PARTITIONS), *[-1] * 2_000]


@pytest.mark.parametrize(
    ("frame", "cause"),
    [
        (lambda: (200_000_000).to_bytes(4), "limits.frame_bytes"),
        (lambda: request("ListConfigResources", "resource_types", 250_001), "250000 are allowed"),
        (lambda: request("Fetch", "topics.partitions", 25_001), "25001 partitions"),
        (lambda: request("Heartbeat", "", 0, group_id="g" * 40_000), "group_id: a string of 40000 bytes"),
        (lambda: request("PushTelemetry", "", 0, metrics=bytes(17 << 20)), "16777216 are allowed"),
    ],
)
def test_the_log_names_the_limit_that_closed_a_connection(broker: Broker, frame: Any, cause: str) -> None:
    assert not ask(broker.bootstrap, frame())
    until(lambda: cause in broker.log_tail(), 30, cause)

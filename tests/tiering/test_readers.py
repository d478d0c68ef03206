"""All kinds of readers on a real node whose old records are only in a directory store."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import urllib.request
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

import logeion
from logeion.wire import errors
from logeion.wire.records import read_records
from tests.harness.broker import Broker
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

TIERED = {
    "remote.storage.enable": "true",
    "segment.bytes": str(2**20),
    "local.retention.bytes": "1",
    "retention.ms": "-1",
}
COUNT, TRANSACTION, WAIT_S, HOUR_MS = 90, 15, 60, 3_600_000
ALL = list(range(COUNT))
# The second aborted transaction reaches from one segment into the next.
COMMITTED = [number for number in ALL if number // TRANSACTION % 2]
NEWEST = 20


def value(number: int) -> bytes:
    return b"%6d" % number * 5_000


def numbers(records: Any) -> list[int]:
    values = [record.value for record in records]
    assert values == [value(int(data[:6])) for data in values]
    return [int(data[:6]) for data in values]


def stamp(number: int) -> int:
    return 1_000 + 10 * number


@pytest.fixture(scope="module")
def bucket(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("bucket")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory, bucket: Path) -> Iterator[Broker]:
    broker = Broker(tmp_path_factory.mktemp("node"), environment={"LOGEION_TIERING__URL": f"file://{bucket}"})
    try:
        broker.start()
        fill(broker.bootstrap)
        yield broker
        broker.stop()
    finally:
        broker.destroy()


def fill(bootstrap: str) -> None:
    plain = ("times", "peak", "damaged", "slow")
    with logeion.connect(bootstrap) as client, WireClient(bootstrap) as wire:
        for topic in ("orders", *plain):
            client.admin.create_topic(topic, partitions=1, configs=TIERED)
        with client.producer(transactional_id="t") as producer:
            for first in ALL[::TRANSACTION]:
                with contextlib.suppress(InterruptedError), producer.transaction():
                    for number in range(first, first + TRANSACTION):
                        producer.send("orders", value(number)).result()
                    if first not in COMMITTED:
                        raise InterruptedError
        with client.producer() as producer:
            for number in ALL:
                for topic in plain:
                    when = stamp(COUNT if (topic, number) == ("peak", NEWEST) else number)
                    producer.send(topic, value(number), timestamp_ms=when)
                producer.flush()
        wire.create("local", 1)
        wire.produce("local", 0)
        until(lambda: all(60 < wire.find(topic, 0, -4).offset < COUNT for topic in ("orders", *plain)), WAIT_S)


@pytest.fixture
def client(node: Broker) -> Iterator[logeion.Client]:
    with logeion.connect(node.bootstrap) as client:
        yield client


@pytest.fixture
def wire(node: Broker) -> Iterator[WireClient]:
    with WireClient(node.bootstrap) as wire:
        yield wire


def fetched(wire: WireClient, *topics: str, **options: int) -> list[Any]:
    return [topic.partitions[0] for topic in wire.fetch({(name, 0): 0 for name in topics}, **options).responses]


def console(node: Broker, query: str) -> Any:
    with urllib.request.urlopen(f"http://{node.admin}/api/records?{query}", timeout=WAIT_S) as answer:
        return json.load(answer)


@pytest.mark.parametrize(("level", "expected"), [("read_uncommitted", ALL), ("read_committed", COMMITTED)])
@pytest.mark.parametrize("size", [1, 2**20])
def test_a_consumer_reads_both_tiers(client: logeion.Client, level: Any, expected: list[int], size: int) -> None:
    options: Any = {"isolation_level": level, "auto_offset_reset": "earliest", "max_partition_fetch_bytes": size}
    with client.consume("orders", **options) as consumer:
        assert numbers(islice(consumer, len(expected))) == expected


def test_a_tombstone_finds_a_key_in_the_remote_tier(node: Broker, client: logeion.Client, wire: WireClient) -> None:
    client.admin.create_topic("keys", partitions=2, configs=TIERED)
    with client.producer() as producer:
        for number in ALL:
            producer.send("keys", value(number), b"%d" % number, partition=1).result()
    until(lambda: wire.find("keys", 1, -4).offset > 0, WAIT_S)
    assert "'0' is in partition 1" in run("produce", "keys", "--tombstone", "0", "-b", node.bootstrap)


def test_a_group_in_the_remote_tier_gets_the_age_of_its_segment(node: Broker, client: logeion.Client) -> None:
    client.admin.commit_group_offsets("old", {logeion.TopicPartition("times", 0): 0})

    def read_timestamp() -> int | None:
        with urllib.request.urlopen(f"http://{node.admin}/api/group?name=old", timeout=WAIT_S) as answer:
            group = json.load(answer)
        return group["lag_ms"] and group["at_ms"] - group["lag_ms"]

    assert stamp(0) <= until(read_timestamp, WAIT_S) < stamp(40)


def test_a_scan_reads_both_tiers_from_a_time(client: logeion.Client) -> None:
    import pyarrow

    table = pyarrow.table(client.scan("times", since=stamp(7)))
    assert table["value"].to_pylist() == [value(number) for number in ALL[7:]]


def test_a_fetch_does_not_wait_for_more_than_its_chunk(wire: WireClient) -> None:
    assert fetched(wire, "times", wait_ms=HOUR_MS, min_bytes=2**30)[0].records


def test_a_search_by_time_covers_both_tiers(client: logeion.Client, wire: WireClient) -> None:
    assert [wire.find("times", 0, stamp(number) - 1).offset for number in range(COUNT + 1)] == [*ALL, -1]
    assert [wire.find(topic, 0, -3).offset for topic in ("times", "peak")] == [COUNT - 1, NEWEST]
    client.admin.delete_records("peak", 0, NEWEST + 1)
    assert [wire.find("peak", 0, when).offset for when in (0, -3)] == [NEWEST + 1, COUNT - 1]
    assert fetched(wire, "peak", wait_ms=HOUR_MS)[0].error_code == errors.OffsetOutOfRangeError.code


def test_a_queue_delivers_remote_jobs_and_copies_them_into_dead_letters(client: logeion.Client) -> None:
    client.admin.alter_queue("work", set_values={"share.auto.offset.reset": "by_duration:P1D"})
    jobs = []
    with client.queue("orders", group="work", safe=True) as queue:
        for job in islice(queue, len(COMMITTED)):
            (job.accept() if jobs else job.reject()).result()
            jobs.append(job)
    assert numbers(jobs) == COMMITTED
    with client.consume("dlq.work", auto_offset_reset="earliest") as letters:
        assert numbers(islice(letters, 1)) == COMMITTED[:1]


@pytest.mark.parametrize("order", ["oldest", "newest"])
def test_the_console_lists_both_tiers_with_the_fate_of_each_transaction(node: Broker, order: str) -> None:
    records, page = [], {"more": True, "cursor": ""}
    while page["more"]:
        page = console(node, f"topic=orders&order={order}&cursor={page['cursor']}")
        assert not page["problems"]
        records += [(int(row["value"]["text"][:6]), row["transaction"]) for row in page["records"] if row.get("value")]
    expected = [(number, "committed" if number in COMMITTED else "aborted") for number in ALL]
    assert records == sorted(expected, reverse=order == "newest")


def test_a_damaged_chunk_is_an_error_that_readers_retry(
    node: Broker, bucket: Path, client: logeion.Client, wire: WireClient
) -> None:
    chunk = min(bucket.glob("*/damaged=*/*/0/*.chunk"))
    sound = chunk.read_bytes()
    # No CRC of a batch covers its offset.
    chunk.write_bytes(sound[:7] + b"\1" + sound[8:])

    def error_code() -> int:
        (result,) = fetched(wire, "damaged")
        assert not result.records
        return result.error_code

    assert until(error_code, WAIT_S) == wire.find("damaged", 0, 0).error_code == errors.KafkaStorageError.code
    assert [result.error_code for result in fetched(wire, "damaged", "local")] == [0, 0]
    assert fetched(wire, "damaged", version=5)[0].error_code == errors.NotLeaderOrFollowerError.code
    assert "is damaged" in console(node, "topic=damaged&order=oldest")["problems"][0]
    with client.queue("damaged", "local", group="patient") as queue:
        with queue.poll(WAIT_S) as job:
            assert job.topic == "local"
        assert queue.poll(0.6) is None
        chunk.write_bytes(sound)
        assert numbers([queue.poll(WAIT_S)]) == [0]


def test_other_partitions_do_not_wait_for_tiering_and_its_crash_loses_no_fetch(node: Broker, wire: WireClient) -> None:
    os.kill(pid := node.process_of("tiering/1"), signal.SIGSTOP)
    try:
        slow, local = fetched(wire, "slow", "local", wait_ms=HOUR_MS)
    finally:
        os.kill(pid, signal.SIGKILL)
    assert local.records and not slow.records and (slow.error_code, slow.high_watermark) in ((0, COUNT), (0, -1))
    for topic in ("slow", "times"):
        (result,) = fetched(wire, topic, wait_ms=HOUR_MS)
        assert numbers(read_records(result.records, max_bytes=2**20))[:3] == [0, 1, 2]


def test_a_segment_that_goes_before_the_leader_says_so_is_read_from_the_store(
    node: Broker, client: logeion.Client, wire: WireClient
) -> None:
    client.admin.create_topic("early", partitions=1, configs=TIERED | {"local.retention.bytes": "-2"})
    with client.producer() as producer:
        for number in range(40):
            producer.send("early", value(number))
    until(lambda: wire.find("early", 0, -5).offset > 0, WAIT_S)
    min(node.data.glob("early-0/*.log")).unlink()
    (result,) = fetched(wire, "early", wait_ms=HOUR_MS)
    assert numbers(read_records(result.records, max_bytes=2**20))[:3] == [0, 1, 2]
    client.admin.delete_topic("early")

"""Logeion's own consumer while topics and positions change under it: the same on Apache Kafka and on Logeion."""

from __future__ import annotations

import threading
import time
import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

import logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

WITHIN_S = 40.0
PROTOCOLS = {"alone": None, "classic": {}, "kip848": {"group_protocol": "consumer"}}


class Reading(threading.Thread):
    """A program that reads in a loop until its consumer is closed."""

    def __init__(self, consumer: logeion.Consumer[Any, Any]) -> None:
        super().__init__()
        self.consumer = consumer
        self.seen: list[bytes] = []
        self.start()

    def run(self) -> None:
        self.seen.extend(record.value for record in self.consumer)


@pytest.fixture
def client(bootstrap: str) -> Iterator[logeion.Client]:
    with logeion.connect(bootstrap) as client:
        yield client


def write(client: logeion.Client, topic: str, partition: int, values: list[bytes]) -> None:
    with client.producer(linger_ms=0) as producer:
        for value in values:
            producer.send(topic, value, partition=partition)


@pytest.mark.sparse("release")
@pytest.mark.parametrize("protocol", PROTOCOLS)
@pytest.mark.parametrize("reset", ["earliest", "latest"])
def test_a_topic_that_is_deleted_and_made_again_is_read_on_without_a_gap(
    client: logeion.Client, protocol: str, reset: str
) -> None:
    topic = f"reader-{uuid.uuid4().hex[:8]}"
    client.admin.create_topic(topic, partitions=1)
    settings = PROTOCOLS[protocol]
    group = {} if settings is None else {"group": f"{topic}-group", **settings}
    reading = Reading(client.consume(topic, auto_offset_reset=reset, auto_commit_interval_ms=100, **group))
    try:
        until(lambda: reading.consumer.assignment, WITHIN_S, "no partition assigned")
        old = [b"old %d" % number for number in range(5)]
        write(client, topic, 0, old)
        until(lambda: len(reading.seen) == 5, WITHIN_S, reading.seen)
        client.admin.delete_topic(topic)
        client.admin.create_topic(topic, partitions=1)
        new = [b"new %d" % number for number in range(8)]
        write(client, topic, 0, new)
        until(lambda: len(reading.seen) >= 13, WITHIN_S, reading.seen)
        assert reading.seen == old + new
    finally:
        reading.consumer.close()
        reading.join()


@pytest.mark.parametrize("count", [3, 8])
@pytest.mark.parametrize("commit", [False, True])
def test_a_reader_that_missed_the_deletion_uses_no_offset_of_the_old_topic(
    bootstrap: str, client: logeion.Client, count: int, commit: bool
) -> None:
    topic = f"reader-{uuid.uuid4().hex[:8]}"
    client.admin.create_topic(topic, partitions=1)
    settings: dict[str, Any] = {"group_id": topic, "enable_auto_commit": False, "fetch_max_wait_ms": 1}
    # It has a client of its own, so it learns nothing about the topic while it is paused.
    with logeion.Consumer(topic, bootstrap_servers=bootstrap, auto_offset_reset="latest", **settings) as consumer:
        until(lambda: consumer.assignment, WITHIN_S, "no partition assigned")
        write(client, topic, 0, [b"old"] * 5)
        assert all(consumer.poll(WITHIN_S) for _ in range(5))
        consumer.pause()
        until(lambda: not consumer._core.reader._fetchers, WITHIN_S, "a fetch still waits at the broker")
        client.admin.delete_topic(topic)
        client.admin.create_topic(topic, partitions=1)
        write(client, topic, 0, [b"new"] * count)
        if commit:
            consumer.commit()
            assert consumer.committed() == {}
        consumer.resume()
        for offset in range(count):
            record = consumer.poll(WITHIN_S)
            assert record is not None and (record.offset, record.value) == (offset, b"new")


def test_positions_that_an_open_transaction_commits_are_waited_for(bootstrap: str, client: logeion.Client) -> None:
    topic = f"reader-{uuid.uuid4().hex[:8]}"
    group = f"{topic}-group"
    client.admin.create_topic(topic, partitions=1)
    write(client, topic, 0, [b"%d" % number for number in range(5)])
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic})
    producer.init_transactions(20)
    other = Consumer({"bootstrap.servers": bootstrap, "group.id": group})
    producer.begin_transaction()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 3)], other.consumer_group_metadata(), 20)
    settings = {"heartbeat_interval_ms": 200, "auto_offset_reset": "earliest"}
    reading = Reading(client.consume(topic, group=group, **settings))
    try:
        until(lambda: client.admin.group(group).state == "Stable", WITHIN_S, "the group is not stable")
        time_of_beats = time.monotonic() + 1.0
        until(lambda: time.monotonic() > time_of_beats, WITHIN_S, "time stands still")
        assert reading.seen == [], "what is not settled is no position"
        producer.commit_transaction(20)
        until(lambda: len(reading.seen) == 2, WITHIN_S, reading.seen)
        assert reading.seen == [b"3", b"4"]
    finally:
        reading.consumer.close()
        reading.join()
        other.close()

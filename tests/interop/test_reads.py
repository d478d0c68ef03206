"""What a reader is told once a producer has its acknowledgement: the same as by Apache Kafka."""

from __future__ import annotations

import time
import uuid
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from tests.harness.wire_client import WireClient

pytestmark = pytest.mark.second_tier

ROUNDS = 20


def named(answer: Any) -> dict[tuple[str, int], Any]:
    """The partitions of a Fetch answer."""
    return {
        (topic.topic, partition.partition_index): partition
        for topic in answer.responses
        for partition in topic.partitions
    }


@pytest.mark.parametrize("acks", [-1, 1])
def test_a_fetch_after_an_acknowledgement_sees_it_beside_a_partition_with_data(bootstrap: str, acks: int) -> None:
    topic = f"reads-{uuid.uuid4().hex[:8]}"
    with WireClient(bootstrap) as reader, WireClient(bootstrap) as writer:
        reader.create(topic, 2)
        writer.produce(topic, 0)
        missed = []
        for number in range(ROUNDS):
            offset = writer.produce(topic, 1, acks=acks)
            told = named(reader.fetch({(topic, 0): 0, (topic, 1): offset}))
            assert told[topic, 0].records
            if not told[topic, 1].records or told[topic, 1].high_watermark <= offset:
                missed.append(number)
            assert reader.latest(topic, 1) == offset + 1
        assert not missed


@pytest.mark.parametrize("wait_ms, min_bytes", [(0, 1), (100, 0), (0, 0)])
def test_a_fetch_that_does_not_wait_sees_what_was_acknowledged(bootstrap: str, wait_ms: int, min_bytes: int) -> None:
    topic = f"reads-{uuid.uuid4().hex[:8]}"
    with WireClient(bootstrap) as reader, WireClient(bootstrap) as writer:
        reader.create(topic, 1)
        for _ in range(ROUNDS):
            offset = writer.produce(topic, 0)
            (told,) = named(reader.fetch({(topic, 0): offset}, wait_ms=wait_ms, min_bytes=min_bytes)).values()
            assert told.records and told.high_watermark == offset + 1


def test_librdkafka_announces_the_end_of_a_partition_only_behind_what_was_acknowledged(bootstrap: str) -> None:
    topic = f"reads-{uuid.uuid4().hex[:8]}"
    with WireClient(bootstrap) as client:
        client.create(topic, 2)
        client.produce(topic, 0, count=100)
    producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 0})
    settings = {"group.id": "reads", "enable.partition.eof": True, "fetch.wait.max.ms": 50}
    consumer = Consumer({"bootstrap.servers": bootstrap} | settings)
    early = []
    for number in range(ROUNDS):
        producer.produce(topic, b"value", partition=1)
        assert producer.flush(10) == 0
        consumer.assign([TopicPartition(topic, 0, 0), TopicPartition(topic, 1, number)])
        deadline = time.monotonic() + 10
        got = 0
        while True:
            assert time.monotonic() < deadline, "the end of the partition is never announced"
            message = consumer.poll(1.0)
            if message is None or message.partition() != 1:
                continue
            if message.error() is None:
                got += 1
                continue
            assert message.error().code() == KafkaError._PARTITION_EOF
            break
        if got != 1:
            early.append(number)
        consumer.unassign()
    consumer.close()
    assert not early

"""Seconds in place of milliseconds since 1970 get one warning, and a hint that leads to the right time."""

from __future__ import annotations

import asyncio
from collections import deque

import pytest

import logeion
from logeion import aio
from logeion.client import time_units
from logeion.client.producer.record_bytes import validate_timestamp
from logeion.compat.kafka import KafkaConsumer, TopicPartition

SECONDS = 1_800_000_000
DOUBT = "1800000000 counts as milliseconds since 1970, and that is on 1970-01-21. For seconds"


@pytest.fixture(autouse=True)
def _no_earlier_warnings(monkeypatch):
    monkeypatch.setattr(time_units, "_warned", set())
    monkeypatch.setattr("logeion.client.consumer.consumer.explained_numbers", deque())


@pytest.mark.parametrize(
    ("stamp", "warns"), [(0, 0), (60_000, 0), (20270104, 1), (SECONDS, 1), (SECONDS * 1000, 0), (SECONDS * 10**6, 1)]
)
def test_only_a_timestamp_that_seems_to_have_another_unit_gets_a_warning(caplog, stamp, warns):
    assert validate_timestamp(stamp) == validate_timestamp(stamp) == stamp
    assert len(caplog.records) == warns


@pytest.mark.second_tier
def test_a_send_and_a_seek_take_seconds_with_one_warning_each(bootstrap, topic, caplog):
    with logeion.connect(bootstrap) as client, client.producer() as producer, client.consume(topic) as records:
        with pytest.raises(TypeError, match=r"use int\(seconds \* 1000\)"):
            producer.send(topic, b"", timestamp_ms=SECONDS + 0.5)
        with pytest.raises(logeion.ConfigError, match=r"use int\(seconds \* 1000\)"):
            records.seek_to_time(SECONDS + 0.5)
        for _ in range(2):
            assert producer.send(topic, b"", timestamp_ms=SECONDS).result(60).timestamp_ms == SECONDS
            records.seek_to_time(SECONDS)
    sent, sought = caplog.messages
    assert sent.startswith(f"timestamp_ms for topic {topic!r}: {DOUBT}")
    assert sought.startswith(f"the time to seek for topic {topic!r}: {DOUBT}")


@pytest.mark.second_tier
def test_the_asyncio_producer_and_kafka_pythons_consumer_warn_too(bootstrap, topic, caplog):
    async def send():
        async with aio.Producer(bootstrap_servers=bootstrap) as producer:
            await producer.send(topic, b"", timestamp_ms=SECONDS)

    asyncio.run(send())
    with KafkaConsumer(bootstrap_servers=bootstrap) as consumer:
        consumer.offsets_for_times({TopicPartition(topic, 0): SECONDS})
    assert caplog.text.count(DOUBT) == 2

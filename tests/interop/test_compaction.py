"""Compaction, retention and the closing of segments, as a client sees them."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from tests.interop.clients import Record
from tests.interop.clients.confluent import Confluent
from tests.interop.settings import SET, TOPIC, Admin

pytestmark = pytest.mark.second_tier

MakeTopic = Callable[..., str]

LAG_MS = 500
HOUR_MS = 3_600_000
YEAR_MS = 365 * 24 * HOUR_MS
# Both brokers look for something to compact every 15 s.
GONE_S = 70.0


def values(bootstrap: str, topic: str) -> list[bytes | None]:
    """All that can be read now."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "none", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    found = []
    while (message := consumer.poll(20)) is not None and message.error() is None:
        found.append(message.value())
    consumer.close()
    return found


def values_without(bootstrap: str, topic: str, value: bytes) -> list[bytes | None]:
    """All values that can be read once ``value`` is gone."""
    deadline = time.monotonic() + GONE_S
    while value in (left := values(bootstrap, topic)):
        assert time.monotonic() < deadline, f"{value[:20]!r} is still there"
        time.sleep(0.5)
    return left


@pytest.mark.release
def test_a_replaced_value_does_not_stay_in_the_active_segment(bootstrap: str, make_topic: MakeTopic) -> None:
    topic = make_topic(cleanup_policy="compact", max_compaction_lag_ms=str(LAG_MS), min_cleanable_dirty_ratio="1.0")
    producer = Producer({"bootstrap.servers": bootstrap})

    def send(key: str, value: str) -> int:
        written: list[int] = []
        producer.produce(topic, value, key, on_delivery=lambda _, message: written.append(message.timestamp()[1]))
        assert producer.flush(20) == 0
        return written[0]

    began_ms = send("someone", "secret")
    send("someone", "replaced")
    # Kafka closes the segment when the next record comes late enough.
    while send("another", "later") <= began_ms + LAG_MS:
        time.sleep(0.1)
    left = values_without(bootstrap, topic, b"secret")
    assert b"replaced" in left and b"later" in left


@pytest.mark.release
def test_retention_goes_on_over_a_segment_that_compaction_has_emptied(bootstrap: str, make_topic: MakeTopic) -> None:
    topic = make_topic(cleanup_policy="compact,delete", segment_bytes=str(1 << 20), min_cleanable_dirty_ratio="0.01")
    client, old_ms = Confluent(bootstrap), int(time.time() * 1000) - 2 * HOUR_MS
    # Each record needs a segment of its own, so compaction cannot merge the emptied segment with the next.
    replaced, expired, kept = (letter * 600_000 for letter in (b"r", b"e", b"k"))
    # The last batch of an idempotent producer stays in the log, even without records.
    client.send(topic, 0, [Record(key=b"a", value=replaced, timestamp=old_ms)], {"enable.idempotence": True})
    client.produce(topic, 0, [Record(key=b"a", value=expired, timestamp=old_ms), Record(key=b"b", value=kept)])
    assert values_without(bootstrap, topic, replaced) == [expired, kept]
    assert Admin(bootstrap).alter(TOPIC, topic, ("retention.ms", SET, str(HOUR_MS))) == 0
    assert values_without(bootstrap, topic, expired) == [kept]


def test_only_a_part_of_the_jitter_is_taken_off_a_segments_time(bootstrap: str, make_topic: MakeTopic) -> None:
    """Retention removes whole segments, so the records that stay show where a segment began."""
    topic = make_topic(segment_ms=str(25 * YEAR_MS), segment_jitter_ms=str(25 * YEAR_MS))
    now_ms = int(time.time() * 1000)
    for value, age_ms in ((b"ancient", 30 * YEAR_MS), (b"expired", HOUR_MS), (b"new", 0)):
        Confluent(bootstrap).produce(topic, 0, [Record(value=value, timestamp=now_ms - age_ms)])
    assert Admin(bootstrap).alter(TOPIC, topic, ("retention.ms", SET, str(HOUR_MS // 2))) == 0
    assert values_without(bootstrap, topic, b"ancient") == [b"expired", b"new"]

"""Test suites that were written for Kafka match the words of its common errors."""

from __future__ import annotations

import pytest

from logeion.errors import KafkaError
from tests.harness.error_codes import Code


def test_common_errors_contain_kafkas_phrase(logeion_client, logeion_topic):
    admin, topic = logeion_client.admin, logeion_topic(2)
    new = f"{topic}-new"
    for code, phrase, call in [
        (Code.TOPIC_ALREADY_EXISTS, f"Topic '{topic}' already exists.", lambda: admin.create_topic(topic)),
        (Code.INVALID_TOPIC_EXCEPTION, "Topic name is invalid: 'a b' contains", lambda: admin.create_topic("a b")),
        (Code.INVALID_PARTITIONS, "invalid non-positive value", lambda: admin.create_topic(new, partitions=0)),
        (
            Code.INVALID_REPLICATION_FACTOR,
            "only 1 broker(s) are registered",
            lambda: admin.create_topic(new, replication_factor=3),
        ),
        (
            Code.INVALID_CONFIG,
            "Unknown topic config name: colour",
            lambda: admin.create_topic(new, configs={"colour": "blue"}),
        ),
        (
            Code.INVALID_CONFIG,
            "Invalid value x for configuration flush.ms",
            lambda: admin.create_topic(new, configs={"flush.ms": "x"}),
        ),
        (Code.INVALID_PARTITIONS, "Topic already has 2 partition(s).", lambda: admin.grow_topic(topic, 2)),
        (Code.INVALID_PARTITIONS, "1 would not be an increase.", lambda: admin.grow_topic(topic, 1)),
        (Code.UNKNOWN_TOPIC_OR_PARTITION, "does not host this topic-partition", lambda: admin.delete_topic(new)),
    ]:
        with pytest.raises(KafkaError) as refusal:
            call()
        assert refusal.value.code == code and phrase in str(refusal.value)

"""Test suites that were written for Kafka match the words of its common errors."""

from __future__ import annotations

import pytest

from logeion.errors import KafkaError


def test_common_errors_contain_kafkas_phrase(logeion_client, logeion_topic):
    admin, topic = logeion_client.admin, logeion_topic(2)
    new = f"{topic}-new"
    for code, phrase, call in [
        (36, f"Topic '{topic}' already exists.", lambda: admin.create_topic(topic)),
        (17, "Topic name is invalid: 'a b' contains", lambda: admin.create_topic("a b")),
        (37, "invalid non-positive value", lambda: admin.create_topic(new, partitions=0)),
        (38, "only 1 broker(s) are registered", lambda: admin.create_topic(new, replication_factor=3)),
        (40, "Unknown topic config name: colour", lambda: admin.create_topic(new, configs={"colour": "blue"})),
        (40, "Invalid value x for configuration flush.ms", lambda: admin.create_topic(new, configs={"flush.ms": "x"})),
        (37, "Topic already has 2 partition(s).", lambda: admin.grow_topic(topic, 2)),
        (37, "1 would not be an increase.", lambda: admin.grow_topic(topic, 1)),
        (3, "does not host this topic-partition", lambda: admin.delete_topic(new)),
    ]:
        with pytest.raises(KafkaError) as refusal:
            call()
        assert refusal.value.code == code and phrase in str(refusal.value)

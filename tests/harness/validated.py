"""A topic whose payloads the broker validates, and the proof that it does."""

from __future__ import annotations

from confluent_kafka import KafkaError, Producer

from tests.harness.histories import create_topic
from tests.harness.registry import Rest, record, settled


def create_validated_topic(bootstrap: str, registry: str, topic: str, nodes: int) -> None:
    """It has a partition and a replica for each node. Its schema must be the registry's first."""
    create_topic(bootstrap, topic, nodes, nodes, {"logeion.value.payload.validation": "true"})
    schema = {"schema": record(required="amount")}
    assert settled(lambda: Rest(registry).ask("POST", f"/subjects/{topic}-value/versions", schema)).body["id"] == 1


def check_validation(bootstrap: str, topic: str, partition: int) -> None:
    """A record that fits is stored, and one without its field is refused."""
    producer = Producer({"bootstrap.servers": bootstrap, "message.timeout.ms": 60_000, "log_level": 3})
    errors: list[int | None] = []
    for payload in (b"\x54", b""):
        value = b"\0" + (1).to_bytes(4) + payload
        producer.produce(topic, value, partition=partition, on_delivery=lambda e, _: errors.append(e and e.code()))
        producer.flush()
    assert errors == [None, KafkaError.INVALID_RECORD], errors

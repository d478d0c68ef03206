"""Topics that refuse records, on two real nodes. Schemas are registered at one node, and records sent to both."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from logeion.schemas.framing import KEY_HEADER, encode_schema_prefix
from logeion.wire import apis
from logeion.wire.records import Record, build_batch
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.raw_client import RawClient
from tests.harness.registry import Rest, record
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier

BY_ID, BY_PAYLOAD = {"confluent.value.schema.validation": "true"}, {"logeion.value.payload.validation": "true"}
PROTO = 'syntax = "proto3"; package shop; message Order { string id = 1; message Line {} } message Other {}'
WITHIN_S = 120.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("validation"), 2, "--registry-port", "0") as running:
        yield running


@pytest.fixture
def rest(cluster: Cluster) -> Rest:
    return Rest(cluster.details[1]["registry"])


def create(cluster: Cluster, topic: str, configs: dict[str, str]) -> None:
    with RawClient(cluster.listener(1)) as client:
        client.create_topic(topic, 2, configs)


def answers(cluster: Cluster, topic: str, *records: Record | bytes) -> list[Any]:
    """The answers of both partitions for one batch. Errors that clients retry are retried."""
    whole = [record if isinstance(record, Record) else Record(value=record) for record in records]
    batch = build_batch(
        [Record(at, 1, record.key, record.value, record.headers) for at, record in enumerate(whole)], codec=1
    )

    def answer(index: int) -> Any:
        data = apis.TopicProduceData(name=topic, partition_data=[apis.PartitionProduceData(index=index, records=batch)])
        for node in cluster.nodes:
            request = apis.ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=[data])
            (reply,) = ask(cluster.listener(node), 0, 9, request, WITHIN_S).responses[0].partition_responses
            if reply.error_code in (0, KafkaError.INVALID_RECORD):
                return reply
        return None

    return [until(lambda index=index: answer(index), WITHIN_S, "an answer") for index in range(2)]


def await_validation(cluster: Cluster, topic: str) -> None:
    until(lambda: all(answer.error_code for answer in answers(cluster, topic, b"plain")), WITHIN_S, "the setting")


def send(cluster: Cluster, topic: str, *records: Record | bytes) -> Any:
    first, second = answers(cluster, topic, *records)
    assert first.error_message == second.error_message
    return first


def turn_on(cluster: Cluster, topic: str) -> AdminClient:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    entries = [ConfigEntry(*entry, incremental_operation=AlterConfigOpType.SET) for entry in BY_PAYLOAD.items()]
    resource = ConfigResource("topic", topic, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(WITHIN_S)
    await_validation(cluster, topic)
    return admin


def refusals(answer: Any) -> dict[int, str]:
    assert answer.error_code == (KafkaError.INVALID_RECORD if answer.record_errors else 0), answer
    return {error.batch_index: error.batch_index_error_message for error in answer.record_errors}


def test_a_record_must_name_a_schema_of_the_topics_subject(cluster: Cluster, rest: Rest) -> None:
    create(cluster, "ids", BY_ID | {"redpanda.key.schema.id.validation": "true"})
    value, key = rest.register("ids-value", record("Ids")), rest.register("ids-key", '"string"')
    good = Record(
        key=b"\0",
        value=encode_schema_prefix(value["id"]) + b"anything",
        headers=[(KEY_HEADER, encode_schema_prefix(key["guid"]))],
    )
    assert refusals(send(cluster, "ids", good, Record())) == {}
    found = refusals(
        send(cluster, "ids", good, encode_schema_prefix(key["id"]), encode_schema_prefix(9999), Record(key=b"plain"))
    )
    assert found.keys() == {1, 2, 3}
    assert f"the schema {key['id']} is no version of the subject ids-value" in found[1]
    assert "the schema 9999 is not in the registry" in found[2]
    assert found[3].startswith("the key is refused: it names no schema")
    rest.ok("PUT", "/config/ids-value", {"compatibility": "NONE"})
    rest.register("ids-value", '"string"')
    assert refusals(send(cluster, "ids", encode_schema_prefix(key["id"]))) == {}, "a refusal is never remembered"


@pytest.mark.parametrize(("strategy", "start"), [("RecordNameStrategy", ""), ("TopicRecordNameStrategy", "both-")])
def test_the_subject_can_be_made_of_the_records_name(cluster: Cluster, rest: Rest, strategy: str, start: str) -> None:
    topic = "both" if start else "named"
    create(cluster, topic, BY_ID | {"confluent.value.subject.name.strategy": strategy})
    avro = rest.register(f"{start}a.Order", record("a.Order"))["id"]
    titled = rest.register(f"{start}Titled", '{"title": "Titled"}', schemaType="JSON")["id"]
    proto = rest.register(f"{start}shop.Order.Line", PROTO, schemaType="PROTOBUF")["id"]
    elsewhere, nameless = (rest.register(f"{topic}-{n}", text)["id"] for n, text in enumerate([record("B"), '"int"']))
    allowed = [encode_schema_prefix(avro), encode_schema_prefix(titled), encode_schema_prefix(proto, (0, 0))]
    assert refusals(send(cluster, topic, *allowed)) == {}
    found = refusals(
        send(
            cluster,
            topic,
            *allowed,
            encode_schema_prefix(proto, (1,)),
            encode_schema_prefix(elsewhere),
            encode_schema_prefix(nameless),
        )
    )
    assert found.keys() == {3, 4, 5}
    assert f"the subject {start}B;" in found[4] and "has no name" in found[5]


def test_a_payload_that_does_not_fit_is_refused_with_record_and_field(cluster: Cluster, rest: Rest) -> None:
    create(cluster, "payloads", BY_PAYLOAD)
    rest.ok("PUT", "/config/payloads-value", {"compatibility": "NONE"})
    rest.register("money", record("Money", "cents"))
    priced = json.dumps({"type": "record", "name": "P", "fields": [{"name": "price", "type": "Money"}]})
    references = [{"name": "Money", "subject": "money", "version": 1}]
    avro = encode_schema_prefix(rest.register("payloads-value", priced, references=references)["id"])
    typed = json.dumps({"properties": {"n": {"type": "integer"}}})
    text = encode_schema_prefix(rest.register("payloads-value", typed, schemaType="JSON")["id"])
    proto = encode_schema_prefix(rest.register("payloads-value", PROTO, schemaType="PROTOBUF")["id"], (0,))
    good = [avro + b"\2", text + b'{"n": 1}', proto + b"\x0a\1a"]
    assert refusals(send(cluster, "payloads", *good)) == {}
    answer = send(cluster, "payloads", *good, avro + b"\x80", text + b'{"n": "1"}', proto + b"\x08\1")
    assert refusals(answer) == {
        3: "the value is refused: field price.cents: the payload ends too early",
        4: 'the value is refused: field n: "1" is not of type "integer"',
        5: "the value is refused: field id: the schema has string, and the payload has a varint",
    }
    assert "record 3: the value is refused: field price.cents" in answer.error_message
    assert "path to the Protobuf message" in refusals(send(cluster, "payloads", proto[:5] + b"\x0a\1a"))[0]
    assert send(cluster, "payloads", *good).base_offset == 3


def test_a_restore_takes_records_from_before_the_validation(cluster: Cluster, tmp_path: Path) -> None:
    create(cluster, "saved", {})
    assert refusals(send(cluster, "saved", b"plain")) == {}
    turn_on(cluster, "saved")
    run("backup", "create", tmp_path / "saved", "saved", "-b", cluster.bootstrap)
    run("backup", "restore", tmp_path / "saved", "saved=restored", "-b", cluster.bootstrap)
    await_validation(cluster, "restored")


def test_a_check_that_would_never_end_is_refused_and_the_next_one_works(cluster: Cluster, rest: Rest) -> None:
    create(cluster, "endless", BY_PAYLOAD)
    twice = [{"items": {"$ref": "#"}, "contains": {"$ref": "#"}, "minItems": least} for least in (0, 1)]
    start = encode_schema_prefix(
        rest.register("endless-value", json.dumps({"type": ["array", "null"], "anyOf": twice}), schemaType="JSON")["id"]
    )
    answer = send(cluster, "endless", start + b"[" * 90 + b"1" + b"]" * 90)
    assert answer.error_code == KafkaError.INVALID_RECORD
    assert "too much CPU time or memory" in answer.error_message
    assert refusals(send(cluster, "endless", start + b"null")) == {}


def test_confluents_producer_loses_and_reorders_nothing_while_the_registry_is_killed(cluster: Cluster) -> None:
    create(cluster, "kills", {})
    admin = turn_on(cluster, "kills")
    (described,) = admin.describe_configs([ConfigResource("topic", "kills")]).values()
    assert [name for name in described.result(WITHIN_S) if "validation" in name] == list(BY_PAYLOAD)
    settings = {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 5}
    producer, reports = Producer(settings), []
    with SchemaRegistryClient({"url": cluster.details[1]["registry"]}) as registry:
        serialize = AvroSerializer(registry, record("Kills", "n"))
        values = [serialize({"n": n}, SerializationContext("kills", MessageField.VALUE)) for n in range(600)]
    for start in (0, 300):
        for value in values[start : start + 300]:
            producer.produce("kills", value, partition=0, on_delivery=lambda error, sent: reports.append((error, sent)))
        until(lambda start=start: producer.poll(0) is not None and len(reports) > start, WITHIN_S, "a delivery")
        cluster.kill(*cluster.actors("registry"))
    assert producer.flush(WITHIN_S) == 0
    assert [(error, sent.value()) for error, sent in reports] == [(None, value) for value in values]
    offsets = [sent.offset() for _, sent in reports]
    assert offsets == list(range(offsets[0], offsets[0] + 600))

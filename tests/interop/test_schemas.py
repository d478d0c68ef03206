"""Other people's registry clients, unmodified: they read our client's records, and our client reads theirs."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from functools import cache
from typing import Any

import msgspec
import pytest
from confluent_kafka import Producer
from confluent_kafka.schema_registry import (
    Schema,
    SchemaRegistryClient,
    SchemaRegistryError,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.descriptor_pb2 import FileDescriptorSet

from logeion import Client, Topic
from logeion.testing import Registry, TopicFactory
from tests.harness.in_process import values
from tests.harness.peers import NODE_MODULES, NODE_PACKAGE
from tests.harness.protos import message_class
from tests.harness.registry import ANSWER_S, record
from tests.interop.conftest import need_node

pytestmark = pytest.mark.second_tier

OURS, THEIRS = {"item": "teapot", "quantity": 2}, {"item": "crème brûlée", "quantity": 3}
CODECS = {"AVRO": "avro", "JSON": "json-schema", "PROTOBUF": "protobuf"}
ORDER = "message Order { string item = 1; int32 quantity = 2; map<string, bool> tags = 3; message Line {} }"
# The second version of each subject, which the other client registers.
SCHEMAS = {
    "AVRO": json.dumps(
        {
            "type": "record",
            "name": "Order",
            "namespace": "shop",
            "fields": [{"name": "quantity", "type": "long"}, {"name": "item", "type": "string"}],
        }
    ),
    "JSON": json.dumps(
        {
            "title": "Order",
            "type": "object",
            "properties": {"item": {"type": "string"}, "quantity": {"type": "integer"}, "note": {"type": "string"}},
            "additionalProperties": False,
        }
    ),
    "PROTOBUF": f'syntax = "proto3"; package shop; {ORDER} message Other {{}}',
}


class Order(msgspec.Struct):
    item: str
    quantity: int


@cache
def protobuf_order(*, with_import: bool = False) -> Any:
    """With an import, the message is also not the first of its file."""
    if not with_import:
        return message_class("shop.Order", {"order.proto": f"package shop; {ORDER}"})
    files = {
        "shop/money.proto": "package shop; message Money { int64 cents = 1; }",
        "order.proto": f'package shop; import "shop/money.proto"; message Price {{ Money money = 1; }} {ORDER}',
    }
    return message_class("shop.Order", files)


class Exchange:
    """A topic with one record of our client. ``finish`` adds the other client's record, and reads both."""

    def __init__(self, registry: Registry, client: Client, name: str, format: str) -> None:
        self.name, self._bootstrap, self._client = name, registry.bootstrap, client
        self._kind = protobuf_order() if format == "PROTOBUF" else Order
        self._topic = Topic(name, value=self._kind, codec=CODECS[format])
        with client.producer() as producer:
            producer.send(self._topic, self._kind(**OURS))
        (self.record,) = values(registry.bootstrap, name)

    def finish(self, value: bytes, headers: list[tuple[str, bytes]] | None = None) -> None:
        producer = Producer({"bootstrap.servers": self._bootstrap})
        producer.produce(self.name, value, headers=headers)
        assert producer.flush(ANSWER_S) == 0
        with self._client.consume(self._topic, auto_offset_reset="earliest") as records:
            assert [records.poll(ANSWER_S).value for _ in range(2)] == [self._kind(**OURS), self._kind(**THEIRS)]


@pytest.fixture(params=CODECS)
def format(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def exchange(logeion_registry: Registry, logeion_client: Client, logeion_topic: TopicFactory, format: str) -> Exchange:
    return Exchange(logeion_registry, logeion_client, logeion_topic(), format)


@pytest.fixture
def confluent(logeion_registry: Registry) -> Iterator[SchemaRegistryClient]:
    with SchemaRegistryClient({"url": logeion_registry.url}) as client:
        yield client


@pytest.mark.parametrize("in_header", [False, True], ids=["id in the value", "GUID in a header"])
def test_confluents_python_serializers(
    logeion_registry: Registry, confluent: SchemaRegistryClient, exchange: Exchange, format: str, in_header: bool
) -> None:
    settings = {"schema.id.serializer": header_schema_id_serializer} if in_header else {}
    # This client has no schema in its cache.
    with SchemaRegistryClient({"url": logeion_registry.url}) as reader:
        if format == "PROTOBUF":
            kind = protobuf_order(with_import=True)
            write, read = ProtobufSerializer(kind, confluent, settings), ProtobufDeserializer(kind, {}, reader)
        elif format == "JSON":
            kind, write = dict, JSONSerializer(SCHEMAS[format], confluent, conf=settings)
            read = JSONDeserializer(None, schema_registry_client=reader)
        else:
            kind, write, read = (
                dict,
                AvroSerializer(confluent, SCHEMAS[format], conf=settings),
                AvroDeserializer(reader),
            )
        assert read(exchange.record, SerializationContext(exchange.name, MessageField.VALUE)) == kind(**OURS)
        context = SerializationContext(exchange.name, MessageField.VALUE, [])
        written = write(kind(**THEIRS), context)
        assert bool(context.headers) == in_header and read(written, context) == kind(**THEIRS)
    assert confluent.get_versions(f"{exchange.name}-value") == [1, 2]
    exchange.finish(written, context.headers)


def test_confluents_python_client_manages_a_subject(confluent: SchemaRegistryClient) -> None:
    subject, first, breaking = "team/managed", Schema(record("Managed"), "AVRO"), Schema('"int"', "AVRO")
    added = confluent.register_schema_full_response(subject, first)
    confluent.clear_caches()
    assert confluent.lookup_schema(subject, first).schema_id == confluent.get_latest_version(subject).schema_id
    assert confluent.get_schema_by_guid(added.guid) == confluent.get_schema(added.schema_id)
    assert subject in confluent.get_subjects() and not confluent.test_compatibility(subject, breaking)
    with pytest.raises(SchemaRegistryError) as refusal:
        confluent.register_schema(subject, breaking)
    assert refusal.value.http_status_code == 409
    confluent.set_compatibility(subject, "none")
    assert confluent.get_compatibility(subject) == "NONE" and confluent.register_schema(subject, breaking)
    assert confluent.update_mode(subject, "READWRITE") == confluent.get_mode(subject) == "READWRITE"
    assert confluent.delete_version(subject, 2) == 2 and confluent.delete_subject(subject) == [1]
    assert confluent.delete_subject(subject, permanent=True) == [1, 2]


@pytest.mark.sparse("release")
@pytest.mark.parametrize("client", ["confluent", "kafkajs"])
def test_the_javascript_clients(logeion_registry: Registry, exchange: Exchange, format: str, client: str) -> None:
    need_node()
    file = protobuf_order(with_import=True).DESCRIPTOR.file
    descriptors = FileDescriptorSet()
    for each in (*file.dependencies, file):
        each.CopyToProto(descriptors.file.add())
    job = {
        "client": client,
        "url": logeion_registry.url,
        "topic": exchange.name,
        "format": format,
        "schema": SCHEMAS[format],
        "descriptors": descriptors.SerializeToString().hex(),
        "value": THEIRS,
        "record": exchange.record.hex(),
    }
    command = ["node", str(NODE_PACKAGE.with_name("schemas.js")), json.dumps(job)]
    environment = os.environ | {"NODE_PATH": str(NODE_MODULES)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=2 * ANSWER_S)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout)
    assert result["read"] == OURS
    exchange.finish(bytes.fromhex(result["written"]))

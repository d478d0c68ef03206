"""A class writes in the schema that a subject has, and changes no scale or unit of it. fastavro is the other team."""

import contextlib
import dataclasses
import io
import json
import random
import subprocess
import sys
import uuid
from collections.abc import Iterator
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any

import fastavro
import pytest

import logeion
from logeion import Topic, streams
from logeion.client.codecs import SchemaDefinition, WriterSchema, create_schema_codec
from logeion.client.codecs.avro_units import describe_unit_changes
from logeion.testing import Registry
from tests.client.fronts import front_of
from tests.client.test_registry import publish, values
from tests.harness.classes import NOON, Classes, Colour, built, plain, value_of
from tests.harness.protos import message_class
from tests.harness.registry import Rest
from tests.streams.scene import Scene

CENTS = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
COLOURS = {"type": "enum", "name": "Colour", "symbols": ["green", "red"]}


def record(name: str, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


@dataclasses.dataclass
class Payment:
    amount: Decimal
    at: datetime


@dataclasses.dataclass
class Line:
    quantity: int


@dataclasses.dataclass
class Chain:
    next: Chain | None


PAYMENT, PAID = (
    record("shop.Payment", at=MILLIS, amount=CENTS),
    Payment(Decimal("19.90"), datetime(2026, 3, 1, tzinfo=UTC)),
)


def avro(schema: Any) -> SchemaDefinition:
    return SchemaDefinition("AVRO", json.dumps(schema))


def rewritten(kind: Any, value: Any, schema: Any) -> bytes:
    """The outbox's relay lacks the class, and must give the same bytes, or refuse too."""
    codec = create_schema_codec(kind, "avro")

    def rewrite(own: WriterSchema) -> bytes:
        return (own.build_payload_converter(avro(schema)).rewrite or bytes)(codec.encode(value))

    by_relay = None
    with contextlib.suppress(ValueError):
        by_relay = rewrite(WriterSchema(codec.source))
    try:
        assert rewrite(codec) == by_relay
    except ValueError:
        assert by_relay is None
        raise
    return by_relay


@pytest.mark.parametrize(
    ("kind", "value", "schema", "read"),
    [
        (int, -(2**31), "int", -(2**31)),
        (float, 0.1, "float", pytest.approx(0.1)),
        (list[float], [0.1, 2.0], {"type": "array", "items": ["int", "float", "double"]}, [0.1, 2.0]),
        (list[float], [0.5, 2.0], {"type": "array", "items": ["int", "float"]}, [0.5, 2]),
        (Decimal, Decimal("-0.5"), CENTS | {"type": "fixed", "name": "F", "size": 4}, Decimal("-0.5")),
        (datetime, NOON, ["null", MILLIS], NOON.replace(microsecond=123000)),
        (time, time(1, 2), {"type": "int", "logicalType": "time-millis"}, time(1, 2)),
        (Colour, Colour.RED, COLOURS, "red"),
        (dict[str, str], {"a": "red"}, {"type": "map", "values": COLOURS}, {"a": "red"}),
        (list[str], ["é"], {"type": "array", "items": "bytes"}, ["é".encode()]),
        (Chain, Chain(Chain(None)), record("Chain", next=["Chain", "null"]), {"next": {"next": None}}),
        (Line | Payment, Line(3), [PAYMENT, record("Line", quantity="int")], {"quantity": 3}),
    ],
)
def test_another_reader_gets_the_value(kind: Any, value: Any, schema: Any, read: Any) -> None:
    assert fastavro.schemaless_reader(io.BytesIO(rewritten(kind, value, schema)), schema) == read


@pytest.mark.parametrize(
    ("kind", "value", "schema", "said"),
    [
        (Line, Line(2**31), record("Line", quantity="int"), "Line.quantity: 2147483648 is no int"),
        (Line, Line(1), record("Line", count="int"), "has no field quantity"),
        (Line, Line(1), record("Line", quantity="int", price="int"), "lacks the subject's field price"),
        (Line, Line(1), record("Item", quantity="int"), "__avro_name__"),
        (Line, Line(1), [record(name, quantity="int") for name in ("a.Line", "b.Line")], "__avro_name__"),
        (Decimal, Decimal("0.001"), CENTS, "more than 2 places"),
        (Decimal, Decimal(10**7), CENTS, "7 digits"),
        (float, 1e300, "float", "is no float"),
        (float, 1.5, "long", "is no long"),
        (datetime, NOON, "long", "datetime cannot be written as the subject's long"),
        (Colour, Colour.BLUE, COLOURS, "none of green, red"),
        (list[int | None], [None], {"type": "array", "items": "int"}, "NoneType cannot be written"),
        (int | date, 1, {"type": "int", "logicalType": "date"}, "int cannot be written"),
    ],
)
def test_what_the_subject_cannot_hold_is_refused(kind: Any, value: Any, schema: Any, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        rewritten(kind, value, schema)


def varied(schema: Any, rng: random.Random) -> Any:
    """A schema that holds the same values, in other bytes."""
    if isinstance(schema, list):
        return [varied(branch, rng) for branch in reversed(schema)]
    if isinstance(schema, str):
        return schema
    schema = {key: varied(part, rng) if key in ("items", "values") else part for key, part in schema.items()}
    if "fields" in schema:
        fields = [{"name": field["name"], "type": varied(field["type"], rng)} for field in schema["fields"]]
        if not any(name in str(fields) for name in ("Colour", "Level")):  # a definition stays before its uses
            rng.shuffle(fields)
        return schema | {"fields": [{"name": "added", "type": "string", "default": "x"}, *fields]}
    changes = {
        "decimal": {"scale": rng.randint(2, 12)},
        "timestamp-micros": {"logicalType": "timestamp-nanos"},
        "uuid": {"type": "fixed", "size": 16, "name": f"F{rng.getrandbits(60)}"},
        "enum": {"symbols": ["added", *schema.get("symbols", ())]},
    }
    return schema | changes.get(schema.get("logicalType", schema["type"]), {})


@pytest.mark.second_tier
def test_generated_classes_come_back_from_other_schemas() -> None:
    for rng in map(random.Random, range(200)):
        spec = Classes(rng).spec()
        codec, value = create_schema_codec(built(spec), "avro"), value_of(spec, rng)
        schema = varied(json.loads(codec.source.text), rng)
        assert plain(codec.build_decoder(avro(schema))(rewritten(built(spec), value, schema))) == plain(value)
        assert not describe_unit_changes(codec.source, codec.source)


def test_a_changed_unit_is_found_at_any_depth() -> None:
    theirs = {"type": "map", "values": ["null", record("Payment", amount=["null", CENTS], at="long")]}
    assert describe_unit_changes(avro(theirs), create_schema_codec(dict[str, Payment], "avro").source) == [
        "[].at from long to timestamp-micros",
        "[].amount from a decimal with scale 2 to a decimal with scale 9",
    ]
    assert not describe_unit_changes(avro(CENTS), avro(["null", CENTS | {"precision": 12}]))


@pytest.fixture
def name() -> str:
    return f"payments-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def latest(logeion_registry: Registry) -> Iterator[logeion.Client]:
    with logeion.connect(logeion_registry.bootstrap, config={"use.latest.version": "true"}) as client:
        yield client


@pytest.mark.second_tier
def test_a_scale_changes_only_on_purpose(logeion_registry: Registry, name: str, tmp_path: Path) -> None:
    rest, topic = Rest(logeion_registry.url), Topic(name, value=Payment, codec="avro")
    rest.register(f"{name}-value", json.dumps(PAYMENT))
    with pytest.raises(logeion.RegistryError, match=r"scale 2 to .* scale 9.*millis to .*micros.*use_latest_version"):
        logeion_registry.produce(topic, PAID)
    assert rest.get(f"/subjects/{name}-value/versions") == [1]
    (tmp_path / "shop.py").write_text(
        "import datetime, decimal, msgspec\n"
        "Payment = msgspec.defstruct('Payment', [('amount', decimal.Decimal), ('at', datetime.datetime)])"
    )
    command = [sys.executable, "-m", "logeion", "schema", "register", f"{name}-value", "shop:Payment"]
    done = subprocess.run([*command, "-b", logeion_registry.bootstrap], cwd=tmp_path, capture_output=True, check=True)
    assert b"warning: the class changes amount" in done.stderr
    rest.register(f"{name}-value", json.dumps(PAYMENT | {"doc": "the old units again"}))
    logeion_registry.produce(topic, PAID)
    logeion_registry.assert_produced(topic, value=PAID, timeout_s=60)


@pytest.mark.second_tier
def test_a_class_writes_in_the_latest_version(logeion_registry: Registry, latest: logeion.Client, name: str) -> None:
    rest, topic = Rest(logeion_registry.url), Topic(name, key=Line, value=Payment, codec="avro")
    theirs = rest.register(f"{name}-value", json.dumps(PAYMENT))["id"]
    publish(latest, topic, PAID, key=Line(1))  # the key's subject is new
    (raw,) = logeion_registry.assert_produced(topic, key=Line(1), value=PAID, timeout_s=60)
    assert int.from_bytes(raw.value[1:5]) == theirs
    assert fastavro.schemaless_reader(io.BytesIO(raw.value[5:]), PAYMENT) == vars(PAID)
    with pytest.raises(ValueError, match=f"{name}-value.*Payment.amount"):
        publish(latest, topic, Payment(Decimal("0.001"), NOON))
    for codec, said in (("avro", "cannot be written in version 1"), ("json-schema", "is AVRO, not JSON")):
        with pytest.raises(logeion.RegistryError, match=said):
            publish(latest, Topic(name, value=Line, codec=codec), Line(1))
    assert rest.get(f"/subjects/{name}-value/versions") == [1]


def test_units_that_cannot_be_read_give_a_warning(logeion_registry: Registry, caplog: pytest.LogCaptureFixture) -> None:
    with (
        front_of(logeion_registry.url) as front,
        logeion.connect(logeion_registry.bootstrap, schema_registry_url=front.url) as client,
    ):
        front.answer = 403, b'{"error_code": 40301}'
        with pytest.raises(logeion.RegistryError):
            publish(client, Topic("hidden", value=Payment, codec="avro"), PAID)
    assert [method for method, _, _ in front.asked] == ["GET", "POST"]
    assert "cannot be compared" in caplog.text


def test_json_must_fit_the_latest_version(logeion_registry: Registry, latest: logeion.Client, name: str) -> None:
    schema = json.dumps({"type": "object", "properties": {"quantity": {"maximum": 9}}})
    theirs = Rest(logeion_registry.url).register(f"{name}-value", schema, schemaType="JSON")["id"]
    topic = Topic(name, value=Line, codec="json-schema")
    with pytest.raises(ValueError, match="quantity"):
        publish(latest, topic, Line(9), Line(10))
    assert [raw.value for raw in logeion_registry.records(topic)] == [theirs.to_bytes(5) + b'{"quantity":9}']


def test_protobuf_finds_its_message_there(logeion_registry: Registry, latest: logeion.Client, name: str) -> None:
    text = "enum Unit { PIECE = 0; } message Line { int32 quantity = 1; Unit unit = 2; }"
    schema = f'syntax = "proto3"; message First {{}} {text}'
    theirs = Rest(logeion_registry.url).register(f"{name}-value", schema, schemaType="PROTOBUF")["id"]
    line = message_class("Line", {"a.proto": text})
    publish(latest, topic := Topic(name, value=line, codec="protobuf"), line(quantity=3))
    assert logeion_registry.records(topic)[0].value == theirs.to_bytes(5) + b"\2\2\x08\3"
    assert values(latest, topic, 1) == [line(quantity=3)]
    for old, new, said in (("int32", "sint32", "quantity = 1"), ("PIECE", "BOX", "BOX = 0"), ("Line", "Row", "Row")):
        other = message_class("Line".replace(old, new), {"a.proto": text.replace(old, new)})
        with pytest.raises(logeion.RegistryError, match=said):
            publish(latest, Topic(name, value=other, codec="protobuf"), other())


@pytest.mark.second_tier
def test_a_processor_writes_there_or_stops(logeion_registry: Registry, latest: logeion.Client, tmp_path: Path) -> None:
    with Scene(logeion_registry.bootstrap, latest, tmp_path) as scene:
        numbers, lines = (
            Topic(f"{scene.name}-in", key=str, value=int),
            Topic(f"{scene.name}-out", value=Line, codec="avro"),
        )
        scene.create(numbers, lines)
        Rest(logeion_registry.url).register(f"{lines.name}-value", json.dumps(record("Line", quantity="int")))
        processor = streams.Processor(scene.name)
        processor.on(numbers)(lambda number, task: task.send(lines, Line(number.value)))
        scene.send(numbers, ["a"], 3)
        streams.run(processor, logeion_registry.bootstrap, state_dir=tmp_path, until="end", use_latest_version=True)
        logeion_registry.assert_produced(lines, value=Line(3), timeout_s=60)
        scene.send(numbers, ["a"], 2**31)
        with pytest.raises(streams.StreamsError, match="is no int"):
            streams.run(processor, logeion_registry.bootstrap, state_dir=tmp_path, until="end", use_latest_version=True)


def test_assert_produced_compares_objects(logeion_registry: Registry) -> None:
    topic = Topic(logeion_registry.topic(), key=str, value=Line)
    for value in (b"no JSON", None, b'{ "quantity": 3 }'):
        logeion_registry.produce(topic.name, value, "a")
    assert [raw.offset for raw in logeion_registry.assert_produced(topic, value=Line(3), key="a")] == [2]
    with pytest.raises(AssertionError, match="quantity"):
        logeion_registry.assert_produced(topic, value=Line(4), timeout_s=0)

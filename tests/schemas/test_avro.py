"""Avro: what is a schema, what a refusal says, and payloads that nobody vouches for."""

from __future__ import annotations

import contextlib
import io
import json
from random import Random
from typing import Any

import fastavro
import pytest

from logeion.schemas import (
    InvalidSchemaError,
    PayloadError,
    Schema,
    SchemaLimitError,
    find_incompatibilities,
    parse_schema,
)
from logeion.wire.varints import encode_uvarint
from tests.schemas.avro_pairs import pair, places, value_of


def avro(document: Any, **references: Schema) -> Schema:
    return parse_schema("AVRO", json.dumps(document), references)


def record(name: str = "Order", /, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def with_default(kind: Any, default: Any) -> dict[str, Any]:
    return record() | {"fields": [{"name": "n", "type": kind, "default": default}]}


def array(items: Any) -> dict[str, Any]:
    return {"type": "array", "items": items}


def test_spellings_of_one_schema_are_printed_alike_and_keep_defaults_and_logical_types() -> None:
    day = {"logicalType": "date", "type": "int"}
    schema = with_default(day, 0) | {"name": "shop.Order"}
    other = {"namespace": "shop", **with_default(day, 0)}
    assert avro(schema).text == avro(other).text
    assert json.loads(avro(schema).text) == other
    assert avro({"type": "string"}).text == '"string"'
    assert avro({"doc": "d", "type": "int", "a": 1}).text == '{"type":"int","a":1,"doc":"d"}'


def test_only_the_normalized_text_ignores_the_order_of_properties() -> None:
    first, second = avro({"type": "int", "a": 1, "b": 2}), avro({"type": "int", "b": 2, "a": 1})
    assert first.text != second.text
    assert first.normalized_text() == second.normalized_text()


def test_a_referenced_type_is_only_named_and_is_read_like_any_other() -> None:
    line = avro(record("Line", price="Money"), money=avro(record("Money", cents="int")))
    order = avro(record(line={"type": "Line"}, total="Money"), line=line)
    assert json.loads(order.text) == record(line="Line", total="Money")
    value = {"line": {"price": {"cents": 1}}, "total": {"cents": 2}}
    assert order.decode(order.encode(value)) == value
    assert avro("Line", line=line).record_name() == "Line"


@pytest.mark.parametrize(
    ("document", "words"),
    [
        (record(a="Missing"), 'unknown type "Missing"'),
        (record(a=record("Inner", **{"b-c": "int"})), 'field a.b-c: "b-c" is no Avro name'),
        (record("1st"), "is no Avro name"),
        (record() | {"fields": [{"name": "a", "type": "int"}] * 2}, "field a: the record has two fields"),
        (record() | {"fields": [{"name": "a"}]}, 'needs a "name" and a "type"'),
        (record(a=["int", "int"]), "field a: the union has int twice"),
        (record(a=["int", ["long"]]), "cannot hold another union"),
        (record(a=record()), 'field a: the name "Order" is taken'),
        ({"type": "enum", "name": "E", "symbols": ["é"]}, "no Avro symbol"),
        ({"type": "enum", "name": "E", "symbols": ["A"], "default": "B"}, "none of the enum's symbols"),
        ({"type": "enum", "name": "E", "symbols": ["A", "A"]}, "unique"),
        ({"type": "fixed", "name": "F", "size": -1}, "size -1"),
        ({"type": "array"}, 'no valid "items"'),
        (with_default("string", None), "field n of Order: the default does not fit"),
        (with_default("int", 2**31), "the default does not fit"),
        (7, "7 is no Avro type"),
    ],
)
def test_a_wrong_schema_is_refused_with_its_place(document: Any, words: str) -> None:
    with pytest.raises(InvalidSchemaError, match=words):
        avro(document)


def test_a_stored_schema_may_have_a_wrong_default() -> None:
    assert parse_schema("AVRO", json.dumps(with_default("string", None)), stored=True).decode(b"\2a") == {"n": "a"}


def test_a_stored_schema_may_have_a_hyphen_and_an_invalid_logical_type_is_ignored() -> None:
    assert parse_schema("AVRO", json.dumps(record("my-db.Row")), stored=True).record_name() == "my-db.Row"
    wrong = record(a={"type": "bytes", "logicalType": "decimal", "precision": 1, "scale": 2})
    assert json.loads(avro(wrong).text) == wrong
    assert avro(wrong).decode(b"\2x") == {"a": "x"}


def test_defaults_that_double_at_each_level_are_refused() -> None:
    inner: Any = record("R0")
    for level in range(1, 25):
        fields = [{"name": name, "type": kind, "default": {}} for name, kind in (("a", inner), ("b", f"R{level - 1}"))]
        inner = record(f"R{level}") | {"fields": fields}
    with pytest.raises(SchemaLimitError, match="defaults"):
        avro(inner)


def test_a_damaged_schema_is_parsed_or_refused_and_nothing_else() -> None:
    junk = [None, True, -1, 1.5, "", "record", "a.", [], [[]], [1], {}, {"type": {}}, {"type": "enum"}]
    keys = [
        "type",
        "name",
        "namespace",
        "fields",
        "symbols",
        "size",
        "items",
        "aliases",
        "default",
        "logicalType",
        "precision",
        "scale",
    ]
    for seed in range(300):
        chance, document = Random(seed), [json.loads(pair(seed % 30)[0])]
        holder, key = chance.choice(list(places(document)))
        target = holder[key] if isinstance(holder[key], dict) else holder
        target[chance.choice(keys) if isinstance(target, dict) else key] = chance.choice(junk)
        with contextlib.suppress(InvalidSchemaError):
            schema = avro(document[0])
            assert parse_schema("AVRO", schema.text).text == schema.text


def test_a_refusal_names_the_field_the_rule_and_the_remedy_for_each_direction() -> None:
    old = avro(record(lines=array(["null", record("Line", sku="string")])))
    new = avro(record(lines=array(["null", record("Line", price="int")])))
    backward, forward = map(str, find_incompatibilities("FULL", new, [(4, old)]))
    assert backward == (
        "The new schema cannot read the data of version 4: field lines[].price: the old schema lacks the field, and "
        "the new schema has no default for it (READER_FIELD_MISSING_DEFAULT_VALUE). Give the field a default, or list "
        'its old name in "aliases".'
    )
    assert forward.startswith("Version 4 cannot read the data of the new schema: field lines[].sku: the new schema")
    assert "Keep the field" in forward


@pytest.mark.oracle
def test_values_come_back_and_fastavro_agrees_on_the_bytes() -> None:
    tried = 0
    for seed in range(150):
        chance, schema = Random(seed), parse_schema("AVRO", pair(seed)[0])
        try:
            value = value_of(schema.root, chance)
        except LookupError:
            continue
        payload, tried = schema.encode(value), tried + 1
        assert schema.decode(payload) == value
        if schema.text.startswith('{"type":"record"'):
            theirs, written = fastavro.parse_schema(json.loads(schema.text)), io.BytesIO(payload)
            fastavro.schemaless_reader(written, theirs)
            assert written.tell() == len(payload)
        for _ in range(10):
            at = chance.randint(0, len(payload))
            damaged = payload[:at] + chance.randbytes(chance.randrange(3)) + payload[at + chance.randrange(3) :]
            with contextlib.suppress(PayloadError):
                schema.validate_payload(damaged)
                json.dumps(schema.decode(damaged), allow_nan=False)
    assert tried > 100


@pytest.mark.parametrize(
    ("document", "payload", "words"),
    [
        (record(a=array("null")), encode_uvarint(2**62) + b"\0", "field a: .* items are announced"),
        (
            record(a=array(array("null"))),
            b"\x14" + (encode_uvarint(180_000) + b"\0") * 10 + b"\0",
            "items are announced",
        ),
        (record(a="string"), encode_uvarint(2**40), "field a: 549,755,813,888 bytes are needed, and 0 are left"),
        (record(a="bytes"), b"\1", "field a: -1 bytes are needed"),
        (record(a=array(record("L", b="string"))), b"\4\0\2\xff\0", r"field a\[1\].b: the string is not UTF-8"),
        (record(a="int"), encode_uvarint(2**33), "too large for an int"),
        (record(a="long"), b"\xff" * 11, "more than 64 bits"),
        (record(a=["null", "int"]), b"\4", "field a: there is no branch number 2"),
        (record(a="boolean"), b"\2", "no boolean"),
        (record(a=array("int")), b"\1\6\0\0", "a block announces 3 bytes and has 1"),
        (record(a="int"), b"\0\0", "1 bytes are left"),
        (record(a="Order"), b"", "nested more than 100 levels"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_wrong_payload_is_refused_with_its_field(document: Any, payload: bytes, words: str) -> None:
    for read in (avro(document).validate_payload, avro(document).decode):
        with pytest.raises(PayloadError, match=words):
            read(payload)


MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}
MOMENT = {"type": "long", "logicalType": "timestamp-millis"}


@pytest.mark.parametrize(
    ("kind", "typed", "payload"),
    [
        (MONEY, 1.5, b"\4\0\x96"),
        (MOMENT, "1970-01-01T01:00:00.001+01:00", b"\2"),
        (MOMENT, 1, b"\2"),
        ({"type": "int", "logicalType": "time-millis"}, "00:00:00.002", b"\4"),
        ({"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"}, "0" * 31 + "1", bytes(15) + b"\1"),
        (["null", "int", "string"], "a", b"\4\2a"),
        (["null", "int"], {"int": 1}, b"\2\2"),
        (with_default("int", 3) | {"name": "Inner"}, {}, b"\6"),
    ],
)
def test_people_may_write_values_in_their_usual_ways(kind: Any, typed: Any, payload: bytes) -> None:
    assert avro(record(a=kind)).encode({"a": typed}) == payload


@pytest.mark.parametrize(
    ("kind", "typed", "words"),
    [
        (MONEY, "1.234", 'field a: "1.234" does not fit 4 digits'),
        (MONEY | {"type": "fixed", "name": "F", "size": 1}, "99", "does not fit 1 bytes"),
        (MOMENT, "2030-01-01T00:00:00", "write it as"),
        ("int", True, "field a: true is no int"),
        (["null", record("L", b="int")], {"b": "x"}, 'field a.b: "x" is no int'),
        (record("L", b="int"), {"b": 1, "c": 1}, "field a.c: L has no such field"),
        (record("L", b="int"), {}, "field a.b: the field is missing"),
        (["int", "boolean"], "x", "fits none of int, boolean"),
    ],
)
def test_a_wrong_value_is_refused_with_its_field(kind: Any, typed: Any, words: str) -> None:
    with pytest.raises(PayloadError, match=words):
        avro(record(a=kind)).encode({"a": typed})


def test_nanoseconds_stay_a_number_with_all_digits() -> None:
    schema = avro({"type": "long", "logicalType": "timestamp-nanos"})
    assert schema.decode(schema.encode(1999)) == 1999


def test_the_schema_bytes_has_no_length_as_with_confluents_serializers() -> None:
    assert avro("bytes").encode("x" * 200) == b"x" * 200
    assert avro("bytes").decode(b"abc") == "abc"


def test_a_value_too_deep_to_print_is_refused_as_a_payload() -> None:
    value: list[Any] = []
    for _ in range(200_000):
        value = [value]
    with pytest.raises(PayloadError, match="is no int"):
        avro("int").encode(value)

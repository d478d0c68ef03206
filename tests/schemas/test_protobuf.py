"""Protobuf: each rule with a pair that passes and one that fails, the printer against protoc, and payloads."""

from __future__ import annotations

import base64
import contextlib
import json
from functools import cache
from pathlib import Path
from random import Random

import pytest
from google.protobuf import descriptor_pb2, struct_pb2, type_pb2

from logeion.schemas import (
    InvalidSchemaError,
    PayloadError,
    Schema,
    SchemaLimitError,
    find_incompatibilities,
    parse_schema,
)
from logeion.schemas.protobuf import compiler
from logeion.wire.varints import encode_uvarint
from tests.schemas.proto_texts import Maker


def proto(text: str, references: dict[str, Schema] | None = None, syntax: str = "proto3") -> Schema:
    return parse_schema("PROTOBUF", f'syntax = "{syntax}"; {text}', references)


def reasons(old: Schema, new: Schema) -> list[tuple[str, str]]:
    return [(reason.field, reason.rule) for reason in find_incompatibilities("BACKWARD", new, [(1, old)])]


# The rule, a message's fields, a change that passes, and a change that breaks the rule.
CHANGES = {
    "proto3": [
        ("MESSAGE_REMOVED", "message N {} enum E { A = 0; }", "message N {} message O {}", "enum E { A = 0; }"),
        ("FIELD_SCALAR_KIND_CHANGED", "int32 a = 1;", "enum E { A = 0; } E renamed = 1;", "sint32 a = 1;"),
        ("FIELD_SCALAR_KIND_CHANGED", "sint32 a = 1;", "sint64 a = 1;", "fixed32 a = 1;"),
        ("FIELD_SCALAR_KIND_CHANGED", "fixed32 a = 1;", "sfixed32 a = 1;", "fixed64 a = 1;"),
        ("FIELD_SCALAR_KIND_CHANGED", "fixed64 a = 1;", "sfixed64 a = 1;", "double a = 1;"),
        ("FIELD_SCALAR_KIND_CHANGED", "float a = 1;", "double b = 2;", "double a = 1;"),
        (
            "FIELD_SCALAR_KIND_CHANGED",
            "map<string, bool> a = 1;",
            "map<string, int64> b = 1;",
            "map<bool, bool> a = 1;",
        ),
        ("FIELD_KIND_CHANGED", "string a = 1;", "bytes a = 1;", "One a = 1;"),
        ("FIELD_NAMED_TYPE_CHANGED", "One a = 1;", "repeated One a = 1;", "Two a = 1;"),
        ("FIELD_NUMERIC_LABEL_CHANGED", "optional int32 a = 1;", "int32 a = 1;", "repeated int32 a = 1;"),
        ("FIELD_NUMERIC_LABEL_CHANGED", "repeated int32 a = 1;", "repeated int64 a = 1;", "int32 a = 1;"),
        (
            "ONEOF_FIELD_REMOVED",
            "oneof o { bool a = 1; bool b = 2; }",
            "oneof o { bool a = 1; bool b = 2; bool c = 3; }",
            "oneof o { bool a = 1; }",
        ),
        (
            "FIELD_MOVED_TO_EXISTING_ONEOF",
            "oneof o { bool a = 1; } bool b = 2;",
            "oneof o { bool a = 1; } oneof p { bool b = 2; bool c = 3; }",
            "oneof o { bool a = 1; bool b = 2; }",
        ),
        (
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            "oneof o { bool a = 1; bool b = 2; } bool c = 3;",
            "oneof p { bool a = 1; bool b = 2; } bool c = 3;",
            "oneof p { bool a = 1; bool b = 2; bool c = 3; }",
        ),
    ],
    "proto2": [
        ("REQUIRED_FIELD_ADDED", "", "optional string a = 1;", "required string a = 1;"),
        ("REQUIRED_FIELD_REMOVED", "required string a = 1; optional bool b = 2;", "required string a = 1;", ""),
    ],
}


@pytest.mark.parametrize("syntax", CHANGES)
def test_each_rule_has_a_pair_that_passes_and_one_that_fails(syntax: str) -> None:
    def file(column: int) -> Schema:
        messages = [f"message M{at} {{ {row[column]} }}" for at, row in enumerate(CHANGES[syntax])]
        return proto(f"message One {{}} message Two {{}} {' '.join(messages)}", syntax=syntax)

    old = file(1)
    assert reasons(old, file(2)) == []
    found = find_incompatibilities("BACKWARD", file(3), [(1, old)])
    for at, (reason, row) in enumerate(zip(found, CHANGES[syntax], strict=True)):
        assert reason.rule == row[0]
        assert f"M{at}." in str(reason) and reason.remedy


def test_the_package_must_stay_and_imported_messages_are_compared_too() -> None:
    def order(package: str, cents: str) -> Schema:
        money = proto(f"message Money {{ {cents} cents = 1; }}")
        return proto(
            f'package {package}; import "a/money.proto"; message O {{ Money m = 1; }}', {"a/money.proto": money}
        )

    old = order("shop", "int32")
    assert reasons(old, order("shop", "int64")) == []
    assert reasons(old, order("shop", "string")) == [("Money.cents", "FIELD_SCALAR_KIND_CHANGED")]
    assert reasons(old, proto("package store;")) == [("", "PACKAGE_CHANGED")]


@pytest.mark.parametrize(
    "seeds", [range(1), pytest.param(range(1, 36), marks=pytest.mark.release)], ids=["seeds", "seeds-more"]
)
def test_the_printed_text_compiles_to_the_same_descriptor(seeds: range) -> None:
    for seed in seeds:
        schema = parse_schema("PROTOBUF", Maker(seed).file())
        again = parse_schema("PROTOBUF", schema.text)
        assert again.text == schema.text == parse_schema("PROTOBUF", schema.serialized_text(), stored=True).text
        assert again.file == schema.file, seed
        normalized = parse_schema("PROTOBUF", schema.normalized_text())
        assert normalized.normalized_text() == schema.normalized_text()
        assert reasons(schema, normalized) == reasons(normalized, schema) == []


@pytest.mark.second_tier
@pytest.mark.parametrize("module", [descriptor_pb2, struct_pb2, type_pb2], ids=lambda module: module.__name__)
def test_the_descriptor_of_a_generated_class_survives_printing_and_compiling(module: object) -> None:
    text = base64.b64encode(module.DESCRIPTOR.serialized_pb).decode()
    assert parse_schema("PROTOBUF", text).file == parse_schema("PROTOBUF", text, stored=True).file


def test_the_normalized_text_sorts_fields_and_keeps_the_order_of_messages() -> None:
    schema = proto("message B { bool y = 2; /* gone */ bool x = 1; } message A {}")
    assert (
        schema.normalized_text()
        == 'syntax = "proto3";\n\nmessage B {\n  bool x = 1;\n  bool y = 2;\n}\n\nmessage A {\n}\n'
    )


def test_a_map_may_be_written_out_as_javas_clients_do() -> None:
    entry = "message TagsEntry { option map_entry = true; string key = 1; int32 value = 2; }"
    assert "  map<string, int32> tags = 1;\n" in proto(f"message M {{ repeated TagsEntry tags = 1; {entry} }}").text


def test_a_wrong_schema_is_refused_with_its_line() -> None:
    with pytest.raises(InvalidSchemaError, match=r'line 2, column \d+: "Missing" is not defined'):
        proto("\nmessage M { Missing a = 1; }")
    with pytest.raises(InvalidSchemaError, match="neither"):
        parse_schema("PROTOBUF", "abcd")
    with pytest.raises(SchemaLimitError, match="nested more than 100"):
        proto("message M {" * 101 + "}" * 101)


@pytest.mark.second_tier
def test_an_import_opens_no_file_and_a_reference_writes_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    other = tmp_path / "other.proto"
    other.write_text('syntax = "proto3"; message Secret {}')
    for name in (str(other), other.name, f"../../..{other}"):
        with pytest.raises(InvalidSchemaError, match=r"not found|not allowed"):
            proto(f'import "{name}";')
    with pytest.raises(InvalidSchemaError, match="No file is ever opened"):
        file = descriptor_pb2.FileDescriptorProto(name="x", dependency=[str(other)])
        parse_schema("PROTOBUF", base64.b64encode(file.SerializeToString()).decode())
    proto("message M {}", {str(tmp_path / "written.proto"): order()})
    assert list(tmp_path.iterdir()) == [other]


def test_a_compiler_that_takes_too_long_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compiler, "COMPILER_SECONDS_MAX", 0.0001)
    with pytest.raises(SchemaLimitError, match="to compile"):
        proto("message M {}")


def test_a_damaged_descriptor_is_parsed_or_refused_and_nothing_else() -> None:
    whole = base64.b64decode(order().serialized_text())
    for seed in range(500):
        chance, damaged = Random(seed), bytearray(whole)
        damaged[chance.randrange(len(damaged))] = chance.choice([chance.randrange(20), chance.randrange(256)])
        with contextlib.suppress(InvalidSchemaError, PayloadError):
            schema = parse_schema("PROTOBUF", base64.b64encode(damaged).decode(), stored=True)
            reasons(schema, order()), reasons(order(), schema), schema.decode(order().encode(VALUE))


@cache
def order() -> Schema:
    return proto("""package shop; import "google/protobuf/timestamp.proto";
        message Order {
          string id = 1; repeated Line lines = 2; map<string, double> rates = 3; google.protobuf.Timestamp at = 4;
          repeated sint32 codes = 5; optional Order parent = 6;
          message Line { string sku_name = 1; fixed32 count = 2; }
        }""")


VALUE = {
    "id": "ä",
    "lines": [{"sku_name": "x", "count": 0}],
    "rates": {"a": 0.5},
    "at": "2030-01-01T00:00:00Z",
    "codes": [-1, 300],
}


def test_a_value_comes_back_and_a_path_leads_to_its_message() -> None:
    assert order().decode(order().encode(VALUE)) == VALUE
    assert order().message_indexes_of("shop.Order.Line") == order().message_indexes_of("Order.Line") == (0, 1)
    assert order().record_name((0, 1)) == order().record_name((0, 0)) == "shop.Order.Line"
    assert order().decode(b"\x0a\1x", (0, 1)) == {"sku_name": "x", "count": 0}
    with pytest.raises(PayloadError, match=r"no message at the path \[1\]"):
        order().validate_payload(b"", (1,))
    with pytest.raises(PayloadError, match=r"lines.*count"):
        order().encode({"lines": [{"count": "many"}]})


def nested(depth: int) -> bytes:
    payload = b""
    for _ in range(depth):
        payload = b"\x32" + encode_uvarint(len(payload)) + payload
    return payload


@pytest.mark.parametrize(
    ("payload", "words"),
    [
        (b"\x08\1", "field id: the schema has string, and the payload has a varint"),
        (b"\x12\3\x0a\1\xff", "field lines.sku_name: the string is not UTF-8"),
        (b"\x12\2\x15\0" + b"\x0a\2ab", "field lines.count: 4 bytes are needed, and 1 are left"),
        (b"\x0a" + encode_uvarint(2**40), "field id: 1,099,511,627,776 bytes are needed"),
        (b"\x2a\1\x80", "field codes: the payload ends too early"),
        (b"\0", "start no field"),
        (b"\x7b" * 200, "nested more than 100"),
        (nested(100), "nested more than 100"),
    ],
    ids=range(8),
)
def test_a_wrong_payload_is_refused_with_its_field(payload: bytes, words: str) -> None:
    for read in (order().validate_payload, order().decode):
        with pytest.raises(PayloadError, match=words):
            read(payload)


def test_a_required_field_must_be_there_and_an_unknown_one_may() -> None:
    schema = proto("message M { optional group G = 1 { required bool b = 2; } }", syntax="proto2")
    schema.validate_payload(b"\x0b\x10\1\x0c" + b"\x78\1")
    with pytest.raises(PayloadError, match=r"field g\.b: the required field is missing"):
        schema.validate_payload(b"\x0b\x0c")


def test_a_payload_that_passes_the_check_is_one_that_googles_library_reads() -> None:
    whole, passed = order().encode(VALUE), 0
    for seed in range(1000):
        chance, damaged = Random(seed), bytearray(whole)
        damaged[chance.randrange(len(damaged))] = chance.randrange(256)
        with contextlib.suppress(PayloadError):
            order().validate_payload(bytes(damaged))
            order()._new_message((0,)).ParseFromString(bytes(damaged))
            passed += 1
            json.dumps(order().decode(bytes(damaged)), allow_nan=False)
    assert 100 < passed < 900


@cache
def order_with_each_kind_of_field() -> Schema:
    return proto(
        'import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto"; '
        'import "google/protobuf/any.proto"; import "google/protobuf/struct.proto"; enum Kind { A = 0; B = 1; } '
        "message Order { Customer customer = 1; repeated Customer others = 2; map<int32, Customer> by_id = 3; "
        "Kind kind = 4; bytes photo = 5; google.protobuf.Timestamp paid_at = 6; repeated double sums = 7; "
        "google.protobuf.BytesValue logo = 8; google.protobuf.Any extra = 9; "
        "repeated google.protobuf.Value notes = 10; } "
        "message Customer { int64 id = 1; string name = 2; }"
    )


@pytest.mark.parametrize(
    ("value", "said"),
    [
        ({"customer": []}, "field customer: [] is no message; write an object with its fields"),
        ({"others": [{}, ""]}, 'field others[1]: "" is no message; write an object with its fields'),
        ({"byId": {"7": []}}, "field byId.7: [] is no message; write an object with its fields"),
        ({"by_id": {"x": {}}}, 'field by_id: the key "x" is no int32'),
        ({"others": [{"id": "x"}]}, 'field others[0].id: "x" is no int64'),
        ({"customer": {"age": 1}}, "field customer.age: Customer has no such field"),
        ({"sums": 1}, "field sums: 1 is no list"),
        ({"kind": []}, "field kind: [] is none of A, B"),
        ({"photo": "!!"}, 'field photo: "!!" is no text in base64'),
        ({"paid_at": 5}, "field paid_at: 5 is no Timestamp"),
        ({"logo": "é"}, 'field logo: "é" is no text in base64'),
        ({"extra": []}, "field extra: [] is no Any"),
        ({"notes": None}, "field notes: null is no list"),
    ],
)
def test_json_that_does_not_fit_is_refused_with_its_field(value: object, said: str) -> None:
    with pytest.raises(PayloadError) as refused:
        order_with_each_kind_of_field().encode(value)
    assert str(refused.value) == said


def test_a_well_known_type_that_is_the_schema_itself_keeps_its_json() -> None:
    schema = proto("package google.protobuf; message Timestamp { int64 seconds = 1; int32 nanos = 2; }")
    assert schema.decode(schema.encode("2026-01-01T00:00:00Z")) == "2026-01-01T00:00:00Z"


def test_any_json_is_encoded_or_refused_with_a_field() -> None:
    chance, schema = Random(1), order_with_each_kind_of_field()
    names = ["customer", "others", "by_id", "kind", "photo", "paid_at", "sums", "id", "name", "7"]

    def draw(depth: int) -> object:
        if depth == 0 or chance.random() < 0.4:
            return chance.choice([None, 1, 1.5, 2**70, "", "B", "7", "AAAA", "é"])
        items = [draw(depth - 1) for _ in range(chance.randrange(3))]
        return items if chance.random() < 0.4 else {chance.choice(names): item for item in items}

    for _ in range(2_000):
        value = {chance.choice(names): draw(3)}
        try:
            payload = schema.encode(value)
        except PayloadError as error:
            assert error.field, value
        else:
            assert schema.encode(schema.decode(payload)) == payload, value

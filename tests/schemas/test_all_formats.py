"""What the formats share: levels, limits, extras and the wire format."""

from __future__ import annotations

import contextlib
import json
import pickle
import subprocess
import sys
from functools import cache
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.schemas import (
    LEVELS,
    InvalidSchemaError,
    PayloadError,
    Schema,
    SchemaLimitError,
    find_incompatibilities,
    parse_schema,
)
from logeion.schemas.framing import encode_schema_prefix, parse_wire_format


@cache
def nested() -> Schema:
    first = "message First { int32 count = 1; string item = 2; int32 far = 16; }"
    return parse_schema(
        "PROTOBUF", f'syntax = "proto3"; {first}' + " message A { message B { message C { message D {} } } }"
    )


def union(*branches: str) -> Schema:
    return parse_schema("AVRO", json.dumps(branches))


@pytest.mark.parametrize(
    ("new", "passing"),
    [
        (("null",), "NONE FORWARD FORWARD_TRANSITIVE"),
        (("null", "int"), "NONE BACKWARD FORWARD FULL"),
        (("null", "int", "string"), "NONE BACKWARD BACKWARD_TRANSITIVE"),
        (("boolean",), "NONE"),
    ],
)
def test_each_level_looks_in_its_direction_and_at_its_versions(new: tuple[str, ...], passing: str) -> None:
    versions = [(1, union("null", "string")), (2, union("null", "int"))]
    assert [level for level in LEVELS if not find_incompatibilities(level, union(*new), versions)] == passing.split()
    assert find_incompatibilities("FULL_TRANSITIVE", union(*new), [(1, union(*new)), (2, union(*new))]) == []


def test_formats_do_not_mix() -> None:
    (reason,) = find_incompatibilities("BACKWARD", parse_schema("JSON", "{}"), [(1, union("null"))])
    assert reason.rule == "SCHEMA_TYPE_CHANGED"
    with pytest.raises(InvalidSchemaError, match="of type AVRO, not JSON"):
        parse_schema("JSON", "{}", {"other": union("null")})


@pytest.mark.parametrize("format", ["AVRO", "JSON", "PROTOBUF"])
def test_a_schema_of_more_than_a_mebibyte_is_refused(format: str) -> None:
    with pytest.raises(SchemaLimitError, match="1,048,576 bytes"):
        parse_schema(format, "ä" * 600_000)


@pytest.mark.parametrize("format", ["AVRO", "JSON"])
def test_a_schema_may_be_a_hundred_levels_deep(format: str) -> None:
    def deep(levels: int) -> str:
        return '{"type":"array","items":' * (levels - 1) + '{"type":"string"}' + "}" * (levels - 1)

    assert find_incompatibilities("FULL", parse_schema(format, deep(100)), [(1, parse_schema(format, deep(100)))]) == []
    for levels in (101, 30_000):
        with pytest.raises(SchemaLimitError, match="100 levels"):
            parse_schema(format, deep(levels))


@pytest.mark.parametrize("text", ['{"a": NaN}', '{"a": 1e999}', '"\\ud800"', '"\ud800"', "{", "1" * 5000], ids=range(6))
def test_what_json_cannot_hold_is_no_schema(text: str) -> None:
    with pytest.raises(InvalidSchemaError):
        parse_schema("JSON", text)


def test_too_many_references_and_too_long_a_chain_of_types_are_refused() -> None:
    with pytest.raises(SchemaLimitError, match="more than 100 other schemas"):
        parse_schema("AVRO", '"int"', dict.fromkeys(map(str, range(101)), union("null")))
    links = {str(at): {"anyOf": [{"$ref": f"#/definitions/{at + 1}"}]} for at in range(1000)} | {"1000": {}}
    text = json.dumps({"definitions": links, "$ref": "#/definitions/0"})
    with pytest.raises(SchemaLimitError, match="too long a chain"):
        find_incompatibilities("BACKWARD", parse_schema("JSON", text), [(1, parse_schema("JSON", "{}"))])


WITHOUT_EXTRAS = """
import sys
sys.modules.update(dict.fromkeys(["jsonschema_rs", "google", "grpc_tools", "fastavro"]))
from logeion.schemas import MissingExtraError, parse_schema
print(parse_schema("AVRO", '"int"').decode(b"\\2"))
for format in "JSON", "PROTOBUF":
    try:
        parse_schema(format, "{}")
    except MissingExtraError as error:
        print(error)
"""


@pytest.mark.second_tier
def test_avro_needs_no_extra_and_the_other_formats_name_theirs() -> None:
    done = subprocess.run([sys.executable, "-c", WITHOUT_EXTRAS], capture_output=True, text=True, timeout=100)
    assert done.stdout.splitlines() == [
        "1",
        "JSON Schema needs the extra 'json': pip install 'logeion[json]'",
        "Protobuf needs the extra 'protobuf': pip install 'logeion[protobuf]'",
    ], done.stderr


def test_an_error_is_one_line_and_can_leave_its_process() -> None:
    error = PayloadError("wrong").prepend_path(2).prepend_path("a\n\x1b[0m")
    assert str(pickle.loads(pickle.dumps(error))) == r"field a\n\x1b[0m[2]: wrong"


def test_the_wire_format_is_confluents() -> None:
    assert encode_schema_prefix(258) == b"\0\0\0\1\2"
    assert encode_schema_prefix(1, [0]) == b"\0\0\0\0\1\0"
    assert encode_schema_prefix(str(UUID(int=3)), [1, 64]) == b"\1" + bytes(15) + b"\3" + b"\4\2\x80\1"


@given(
    st.integers(0, 2**31 - 1) | st.uuids().map(str),
    st.none() | st.lists(st.integers(0, 10**6), min_size=1, max_size=4),
    st.binary(max_size=20),
)
def test_a_framed_payload_comes_back(schema_id: int | str, indexes: list[int] | None, payload: bytes) -> None:
    start = encode_schema_prefix(schema_id, indexes)
    for framed in (parse_wire_format(start + payload), parse_wire_format(payload, start)):
        assert framed.schema_id == schema_id
        assert framed.payload_and_indexes("AVRO" if indexes is None else "PROTOBUF") == (payload, tuple(indexes or [0]))
    with contextlib.suppress(PayloadError):
        parse_wire_format(start[: len(payload)] + payload).payload_and_indexes("PROTOBUF")


@given(st.text(max_size=9), st.integers(-1, 300), st.integers(0, 300))
def test_a_reader_takes_protobuf_without_a_path_for_the_first_message(item: str, count: int, far: int) -> None:
    value = {"count": count, "item": item, "far": far}
    payload = nested().encode(value)
    assert parse_wire_format(encode_schema_prefix(1) + payload).payload_and_indexes(
        "PROTOBUF", nested().message_index_paths
    ) == (payload, (0,))
    for path in ((0,), (1,), (1, 0, 0, 0), (7,), (1, 0, 7)):  # the last two lead to no message
        assert parse_wire_format(encode_schema_prefix(1, path) + payload).payload_and_indexes(
            "PROTOBUF", nested().message_index_paths
        ) == (payload, path)


@pytest.mark.parametrize("payload", [b"", b"\x08\2", b"\x08\2\x12\4\0\0\0\0"], ids=["empty", "no path", "no such path"])
def test_a_payload_may_look_like_a_protobuf_path(payload: bytes) -> None:
    assert parse_wire_format(encode_schema_prefix(1) + payload).payload_and_indexes(
        "PROTOBUF", nested().message_index_paths
    ) == (payload, (0,))


def test_moving_the_maps_last_drops_the_cached_index_paths() -> None:
    schema = parse_schema(
        "PROTOBUF", 'syntax = "proto3"; message A { map<string, int32> m = 1; message B { message C {} } }'
    )
    before = schema.message_index_paths
    moved = schema.with_maps_last()
    assert moved.message_index_paths == frozenset(moved.record_index_paths()) != before

"""Avro's reader and writer on random schemas and values, and at their limits. fastavro is the judge of the bytes."""

from __future__ import annotations

import io
import json
import math
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import Any
from uuid import UUID

import fastavro
import msgspec
import pytest

from logeion.schemas import PayloadError, Schema, SchemaLimitError, parse_schema
from logeion.schemas.avro.schema import AvroSchema
from logeion.schemas.avro.types import Type
from logeion.schemas.json_input import make_cells_to_wire_encoder, make_json_to_wire_encoder
from logeion.schemas.showing import format_decoded_json
from logeion.wire.varints import encode_uvarint
from tests.schemas.avro_pairs import LOGICAL, pair
from tests.schemas.test_avro import MOMENT, MONEY, array, avro, record, with_default


def random_text(chance: Random) -> str:
    return "".join(chance.choices('ae01 ,"\\\n\0\x7fé✓\u2028😀', k=chance.choice([0, 1, 5, 31, 63, 64, 200])))


def random_scalar(node: Type, chance: Random) -> tuple[Any, Any]:
    value: Any
    match node.properties.get("logicalType", node.kind):
        case "null":
            value = None
        case "boolean":
            value = chance.random() < 0.5
        case "int" | "long":
            limit = 1 << chance.randrange(32 if node.kind == "int" else 64)
            value = chance.choice([-limit, limit - 1, chance.randrange(-limit, limit)])
        case "float":
            value = chance.randrange(-4000, 4000) / 8
        case "double":
            value = chance.uniform(-1, 1) * 10.0 ** chance.choice([0, 2, -4, -5, 15, 16, 17, -300, 300])
            return chance.choice([(value, value)] * 8 + [("NaN", math.nan), ("-Infinity", -math.inf)])
        case "string":
            value = random_text(chance)
        case "enum":
            value = chance.choice(node.symbols_in_order)
        case "uuid":
            value = str(UUID(int=chance.getrandbits(128)))
        case "bytes" | "fixed":
            data = chance.randbytes(node.size or chance.choice([0, 3, 64]))
            return data.decode("latin-1"), data
        case "date":
            day = date.fromordinal(chance.randint(1, date.max.toordinal()))
            return day.isoformat(), day
        case "timestamp-micros":
            moment = datetime(1900, 1, 1, tzinfo=UTC) + timedelta(microseconds=chance.getrandbits(53))
            return moment.isoformat().replace("+00:00", "Z"), moment
        case "decimal":  # an odd number, because fastavro writes -128 with a byte that it does not need
            number = Decimal(chance.randrange(1 - 10**9, 10**9, 2)).scaleb(-2)
            return str(number), number
    return value, value


def random_value(node: Type, chance: Random, depth: int = 0) -> tuple[Any, Any]:
    """One value, as JSON has it and as fastavro takes it. Raises LookupError if the type may have no finite value."""
    if depth > 8:
        raise LookupError
    if node.kind == "union":
        branch = chance.choice(node.inner)
        ours, theirs = random_value(branch, chance, depth + 1)
        is_bare = branch.kind == "null" or sum(other.kind != "null" for other in node.inner) == 1
        return ours if is_bare else {branch.branch_name: ours}, (branch.branch_name, theirs)
    if node.kind == "record":
        parts = {name: field.type for name, field in node.fields.items()}
    elif node.inner:
        count = chance.choice([0, 1, 3] if node.inner[0].inner or node.inner[0].fields else [0, 2, 70])
        parts = {f"ключ{index}": node.inner[0] for index in range(count)}
    else:
        return random_scalar(node, chance)
    pairs = {key: random_value(part, chance, depth + 1) for key, part in parts.items()}
    ours, theirs = ({key: both[side] for key, both in pairs.items()} for side in (0, 1))
    return ([*ours.values()], [*theirs.values()]) if node.kind == "array" else (ours, theirs)


def outcome_of(function: Any, argument: Any) -> Any:
    try:
        return function(argument)
    except ValueError as error:
        return type(error), str(error)


@pytest.mark.oracle
def test_random_values_have_fastavros_bytes_and_come_back() -> None:
    tried = 0
    for seed in range(200):
        chance, schema = Random(seed), avro(record("Root", value=json.loads(pair(seed)[0])))
        assert isinstance(schema, AvroSchema)
        judge = fastavro.parse_schema(json.loads(schema.text))
        for _ in range(3):
            try:
                ours, theirs = random_value(schema.root, chance)
            except LookupError:
                continue
            fastavro.schemaless_writer(written := io.BytesIO(), judge, theirs)
            payload, tried = written.getvalue(), tried + 1
            assert schema.encode(ours) == payload, seed
            assert format_decoded_json(schema.decode(payload)) == json.dumps(ours, ensure_ascii=False), seed
            schema.validate_payload(payload)
            if payload:
                cut = payload[: chance.randrange(len(payload))]
                refusal = outcome_of(schema.decode, cut)
                assert refusal[0] is PayloadError and refusal == outcome_of(schema.validate_payload, cut), seed
    assert tried > 400


CELLS = [
    *(None, True, 7, 2**70, "", "NaN", "zwölf"),
    *map(Decimal, ("3", "-0", "-0.0", "1.50", "1E+2", "1E-7", "0.1234567890123456789012", "1E+400")),
    *(date(2030, 1, 31), time(12, 30), time(1, 2, 3, 4000), datetime(2030, 1, 1, 2), datetime(2030, 1, 1, tzinfo=UTC)),
    datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1))),
    *map(msgspec.Raw, (b"[1.50]", b"null", b'{"a":1,"a":2}')),
]


@pytest.mark.parametrize(
    "kind",
    ["long", "float", "string", ["null", "double"], ["int", "string"], array(MONEY), MOMENT, *LOGICAL[:3]],
    ids=str,
)
def test_a_cell_is_encoded_or_refused_as_its_json_is(kind: Any) -> None:
    as_json = msgspec.json.Encoder(decimal_format="number").encode
    for schema, inputs in ((avro(kind), CELLS), (avro(record(a=kind)), [{"a": cell} for cell in CELLS])):
        of_cells, of_json = make_cells_to_wire_encoder(schema, 1, (0,)), make_json_to_wire_encoder(schema, 1, (0,))
        for given in inputs:
            assert outcome_of(of_cells, given) == outcome_of(of_json, as_json(given))


def chain(length: int) -> Schema:
    """Records that each hold the one before, without recursion. The last is that many levels deep."""
    links = [record("R1", a="int"), *(record(f"R{level + 1}", a=f"R{level}") for level in range(1, length))]
    return avro(f"R{length}", links=avro(links))


def nested(depth: int, innermost: Any) -> Any:
    for _ in range(depth):
        innermost = {"a": innermost}
    return innermost


def test_a_schema_without_recursion_has_the_limit_on_depth_too() -> None:
    assert chain(100).decode(chain(100).encode(nested(100, 1))) == nested(100, 1)
    for schema in (chain(101), chain(1500)):
        with pytest.raises(PayloadError, match="payload is nested more than 100 levels"):
            schema.decode(b"\2")
        with pytest.raises(PayloadError, match="value is nested more than 100 levels"):
            schema.encode(nested(101, 1))


def test_a_refusal_leaves_no_counts_for_the_next_payload() -> None:
    schema = avro(record(a=["null", "Order"]))
    for _ in range(2):
        with pytest.raises(PayloadError, match="100 levels"):
            schema.decode(b"\2" * 100 + b"\0")
        with pytest.raises(PayloadError, match="100 levels"):
            schema.encode(nested(101, None))
        assert schema.decode(schema.encode(nested(100, None))) == nested(100, None)


def test_items_with_more_values_than_their_bytes_allow_are_counted() -> None:
    schema = avro(array(record(flag="boolean", **{f"n{index}": "null" for index in range(106)})))
    # An item has 108 values, and its byte allows 8.
    schema.validate_payload(encode_uvarint(2 * 1000) + bytes(1001))
    with pytest.raises(PayloadError, match=r"field \[1000\].n\d+: the payload holds more values"):
        schema.validate_payload(encode_uvarint(2 * 1001) + bytes(1002))


def test_a_block_that_announces_too_many_numbers_is_named_as_the_cause() -> None:
    with pytest.raises(PayloadError, match="field a: 1,000,000 items are announced"):
        avro(record(a=array("long"))).decode(encode_uvarint(2_000_000) + bytes(5))


def test_the_defaults_of_each_value_have_a_budget_of_their_own() -> None:
    schema = avro(array(with_default(array("int"), [0] * 999)))
    with pytest.raises(SchemaLimitError, match="filling in the defaults"):
        schema.encode([{}] * 201)
    assert schema.decode(schema.encode([{}])) == [{"n": [0] * 999}]


def test_nested_unions_of_records_are_not_tried_in_each_combination() -> None:
    schema = avro(record("A", a=["null", "A", record("B", a=["null", "A", "B"])]))
    with pytest.raises(PayloadError, match="1 fits none of null, A, B"):
        schema.encode(nested(90, 1))


def test_a_branch_beyond_the_first_byte_is_read() -> None:
    schema = parse_schema("AVRO", json.dumps([record(f"R{index}") for index in range(70)]))
    for index in (63, 64):
        assert schema.encode({f"R{index}": {}}) == encode_uvarint(2 * index)
        assert schema.decode(encode_uvarint(2 * index)) == {f"R{index}": {}}

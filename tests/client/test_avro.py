"""The codec "avro" without a broker. fastavro is the judge of its schemas and bytes."""

from __future__ import annotations

import dataclasses
import enum
import io
import json
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NewType
from uuid import UUID, uuid4

import fastavro
import msgspec
import pydantic
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import logeion
from logeion import ConfigError, Topic
from logeion.client.codecs import SchemaDefinition, create_schema_codec
from logeion.schemas import find_incompatibilities, parse_schema


class State(enum.Enum):
    UNKNOWN = "unknown"
    OPEN = "open"
    ON_HOLD = "on hold"


class Card(msgspec.Struct):
    number: str


class Voucher(msgspec.Struct):
    number: str


class Order(msgspec.Struct, rename="camel"):
    __avro_name__ = "shop.Order"

    order_id: int
    weight: float
    paid_by: Card | Voucher
    token: UUID
    day: date
    hour: time
    placed: datetime
    opens: Annotated[datetime, msgspec.Meta(tz=False)]
    price: Annotated[Decimal, msgspec.Meta(extra={"precision": 35, "scale": 2})]
    note: int | str | None = "none"
    state: State = State.OPEN
    size: Literal["S", "L"] = "S"
    gift: bool = False
    blob: bytes = b"\xff"
    counts: dict[str, int] = {}
    times: list[int] = []
    weights: list[float] = []
    parts: list[Order] = []
    before: Order | None = None


LONGS = st.integers(-(2**63), 2**63 - 1)
FIELDS = {
    "order_id": LONGS,
    "weight": st.floats(allow_nan=False),
    "paid_by": st.builds(Card, st.text()) | st.builds(Voucher, st.text(min_size=60)),
    "token": st.uuids(),
    "day": st.dates(),
    "hour": st.times(),
    "placed": st.datetimes(timezones=st.just(UTC)),
    "opens": st.datetimes(),
    "price": st.integers(1 - 10**35, 10**35 - 1).map(lambda cents: Decimal(f"{cents}e-2")),
    "note": LONGS | st.text() | st.none(),
    "state": st.sampled_from(State),
    "gift": st.booleans(),
    "blob": st.binary(),
    "times": st.lists(LONGS, max_size=4),
    "weights": st.lists(st.floats(allow_nan=False) | st.just(1), max_size=3),
    "counts": st.dictionaries(st.text(), LONGS, max_size=3),
}
LEAVES = st.builds(Order, **FIELDS)
ORDERS = st.builds(Order, **FIELDS, parts=st.lists(LEAVES, max_size=2), before=st.none() | LEAVES)
CODEC = create_schema_codec(Order, "avro")
SOME = Order(
    1, 2.5, Card("7"), UUID(int=1), date(2030, 1, 2), time(3), datetime(2030, 1, 1, tzinfo=UTC), datetime(2030, 1, 1),
    Decimal("9.50"),
)  # fmt: skip


def written(schema: Any, value: object) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def read_as(kind: Any, schema: Any, value: object) -> Any:
    return create_schema_codec(kind, "avro").build_decoder(SchemaDefinition("AVRO", json.dumps(schema)))(
        written(schema, value)
    )


def record(name: str, /, **fields: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


@settings(max_examples=25)
@given(ORDERS)
def test_fastavro_reads_what_we_write_and_we_read_what_it_writes(order: Order) -> None:
    schema, payload = json.loads(CODEC.source.text), CODEC.encode(order)
    theirs: Any = fastavro.schemaless_reader(io.BytesIO(payload), schema, return_record_name=True)
    assert [theirs[name] for name in ("orderId", "token", "day", "hour", "placed", "opens", "price", "counts")] == [
        order.order_id, order.token, order.day, order.hour, order.placed, order.opens, order.price, order.counts,
    ]  # fmt: skip
    assert theirs["paidBy"] == (f"shop.{type(order.paid_by).__name__}", {"number": order.paid_by.number})
    assert CODEC.decode(payload) == CODEC.decode(written(schema, theirs)) == order


@pytest.mark.second_tier
@settings(max_examples=200)
@given(st.integers(0, 200), st.integers(0, 3), st.binary(max_size=12))
def test_damaged_bytes_give_an_object_or_a_value_error(at: int, lost: int, added: bytes) -> None:
    payload = CODEC.encode(msgspec.structs.replace(SOME, parts=[SOME], counts={"a": 1}, times=[2**40], weights=[0.5]))
    try:
        assert isinstance(CODEC.decode(payload[:at] + added + payload[at + lost :]), Order)
    except ValueError as error:
        assert str(error)


def test_each_cut_of_a_payload_is_an_error() -> None:
    payload = CODEC.encode(msgspec.structs.replace(SOME, times=[-1, 2**40], weights=[0.5]))
    for size in range(len(payload)):
        with pytest.raises(ValueError, match=r"ends too early|bytes are needed"):
            CODEC.decode(payload[:size])
    with pytest.raises(ValueError, match="1 bytes are left"):
        CODEC.decode(payload + b"\0")


def test_a_few_bytes_cannot_claim_much_memory_or_the_whole_stack() -> None:
    schema = record("Card", number="string", nothing={"type": "array", "items": "null"}, next=["null", "Card"])
    decode = create_schema_codec(Card, "avro").build_decoder(SchemaDefinition("AVRO", json.dumps(schema)))
    with pytest.raises(ValueError, match="hold no data"):
        decode(b"\0" + written("long", 2**60))
    with pytest.raises(ValueError, match="too deeply"):
        decode(b"\0\0\2" * 100_000)

    doubling = record("n0.Card")
    for level in range(1, 25):
        doubling = record(f"n{level}.Card", x=doubling, y=f"n{level - 1}.Card")
    source = SchemaDefinition("AVRO", json.dumps(record("Card", number="string", x=doubling)))
    assert create_schema_codec(Card, "avro").build_decoder(source)(b"\0") == Card("")
    with pytest.raises(ValueError, match="too many values"):
        create_schema_codec(Tree, "avro").build_decoder(source)(b"\0")


class Tree(msgspec.Struct):
    __avro_name__ = "Card"
    x: Tree | None = None
    y: Tree | None = None


def test_a_late_field_is_kept_and_an_excluded_field_is_not_written() -> None:
    stamped = dataclasses.make_dataclass("Stamped", [("at", int, dataclasses.field(init=False, default=0))])
    value, codec = stamped(), create_schema_codec(stamped, "avro")
    value.at = 7
    assert codec.decode(codec.encode(value)).at == 7
    user = pydantic.create_model("User", name=(str, ...), password=(str, pydantic.Field("", exclude=True)))
    assert create_schema_codec(user, "avro").encode(user(name="a", password="secret")) == b"\2a"
    with pytest.raises(logeion.ConfigError, match="excluded"):
        create_schema_codec(pydantic.create_model("User", password=(str, pydantic.Field(exclude=True))), "avro")


def test_the_schema_has_the_names_and_defaults_of_the_class() -> None:
    schema = json.loads(parse_schema("AVRO", CODEC.source.text).text)
    fields = {field.pop("name"): field for field in schema["fields"]}
    assert (schema["namespace"], schema["name"]) == ("shop", "Order")
    assert fields["note"] == {"type": ["string", "null", "long"], "default": "none"}
    assert fields["before"] == {"type": ["null", "Order"], "default": None}
    assert fields["state"] == {
        "type": {"type": "enum", "name": "State", "symbols": ["unknown", "open", "ON_HOLD"], "default": "unknown"},
        "default": "open",
    }
    assert [fields[name]["default"] for name in ("blob", "counts", "parts")] == ["\xff", {}, []]


@dataclasses.dataclass
class Branch:
    label: str
    price: Annotated[Decimal, msgspec.Meta(extra={"precision": 6, "scale": 2})] = Decimal("1.5")
    token: UUID = dataclasses.field(default_factory=uuid4)
    twigs: list[Branch] = dataclasses.field(default_factory=list)


class Twig(pydantic.BaseModel):
    text: str = pydantic.Field(alias="label")
    price: Decimal = pydantic.Field(Decimal("1.5"), max_digits=6, decimal_places=2)
    token: UUID = pydantic.Field(default_factory=uuid4)
    twigs: list[Twig] = []

    __avro_name__ = "Branch"


def test_a_dataclass_and_a_pydantic_model_have_one_schema_and_read_each_other() -> None:
    of_class, of_model = create_schema_codec(Branch, "avro"), create_schema_codec(Twig, "avro")
    assert of_class.source == of_model.source
    assert "default" not in json.loads(of_class.source.text)["fields"][2], "each run would have another schema"
    branch = Branch("a", twigs=[Branch("b", Decimal("-0.01"))])
    twig = of_model.decode(of_class.encode(branch))
    assert (twig.text, twig.twigs[0].price) == ("a", Decimal("-0.01"))
    assert of_class.decode(of_model.encode(twig)) == branch


class Before(msgspec.Struct):
    __avro_name__ = "Item"
    name: str
    count: int
    dropped: dict[str, list[Card | None]]


class After(msgspec.Struct):
    __avro_name__ = "Item"
    count: float | None
    title: Annotated[str, msgspec.Meta(extra={"aliases": ["name"]})]
    added: tuple[State, ...] = (State.OPEN,)


def test_a_newer_class_reads_older_records() -> None:
    old, new = create_schema_codec(Before, "avro"), create_schema_codec(After, "avro")
    assert not find_incompatibilities(
        "BACKWARD", parse_schema("AVRO", new.source.text), [(1, parse_schema("AVRO", old.source.text))]
    )
    assert new.build_decoder(old.source)(old.encode(Before("a", 2, {"k": [Card("1"), None]}))) == After(2.0, "a")
    with pytest.raises(ValueError, match="has no name: give that field a default"):
        old.build_decoder(new.source)(new.encode(After(2.0, "a")))


MOMENT = datetime(2030, 1, 2, 3, 4, 5, 6000, tzinfo=UTC)
STATES = {"type": "enum", "name": "State", "symbols": ["lost", "open"]}


@pytest.mark.parametrize(
    ("kind", "schema", "value", "expected"),
    [
        (datetime, {"type": "long", "logicalType": "timestamp-millis"}, MOMENT, MOMENT),
        (datetime, {"type": "long", "logicalType": "timestamp-nanos"}, 1999, datetime(1970, 1, 1, 0, 0, 0, 1, UTC)),
        (time, {"type": "int", "logicalType": "time-millis"}, MOMENT.time(), MOMENT.time()),
        (Decimal, {"type": "fixed", "name": "F", "size": 4, "logicalType": "decimal", "precision": 5, "scale": 3},
         Decimal("-1.125"), Decimal("-1.125")),
        (UUID, {"type": "fixed", "name": "F", "size": 16, "logicalType": "uuid"}, bytes(16), UUID(int=0)),
        (float | int, "int", 2**30, 2**30),
        (float, "float", 0.5, 0.5),
        (NewType("Text", str), "bytes", b"a", "a"),
        (list[bytes], {"type": "array", "items": "string"}, ["a"], [b"a"]),
        (set[State], {"type": "array", "items": STATES}, ["lost", "open"], {State.UNKNOWN, State.OPEN}),
        (Card, ["long", record("other.Card", number="string")], {"number": "1"}, Card("1")),
    ],
)  # fmt: skip
def test_the_types_of_other_writers_are_read(kind: Any, schema: Any, value: object, expected: object) -> None:
    found = read_as(kind, schema, value)
    assert (found, type(found)) == (expected, type(expected))


def test_numbers_of_each_length_have_fastavros_bytes() -> None:
    numbers = [number for bits in range(64) for number in (2**bits - 1, -(2**bits))]
    codec, payload = create_schema_codec(list[int], "avro"), written({"type": "array", "items": "long"}, numbers)
    assert (codec.encode(numbers), codec.decode(payload)) == (payload, numbers)
    for kind in (list[int], list[float]):
        with pytest.raises(ValueError, match=r"ends too early|bytes are needed"):
            create_schema_codec(kind, "avro").decode(written("long", 2**62) + bytes(9))
    with pytest.raises(ValueError, match="64 bits"):
        codec.decode(b"\4" + 20 * b"\xff")


@pytest.mark.parametrize(
    ("payload", "reason"),
    [(b"\1\6\0\0", "announces 3 bytes and has 1"), (b"\2" + 9 * b"\xff" + b"\2\0", "more than 64 bits")],
)
def test_objects_and_json_refuse_the_same_wrong_encodings(payload: bytes, reason: str) -> None:
    codec = create_schema_codec(list[int], "avro")
    for decode in (codec.decode, parse_schema("AVRO", codec.source.text).decode):
        with pytest.raises(ValueError, match=reason):
            decode(payload)


def test_a_decimal_keeps_its_released_bytes_because_they_choose_a_keys_partition() -> None:
    codec = create_schema_codec(list[Annotated[Decimal, msgspec.Meta(extra={"precision": 4, "scale": 2})]], "avro")
    assert codec.encode([Decimal("-1.28")]) == b"\2\4\xff\x80\0"
    assert parse_schema("AVRO", codec.source.text).encode(["-1.28"]) == b"\2\2\x80\0"


def test_a_block_with_its_size_is_read() -> None:
    assert create_schema_codec(list[int], "avro").decode(b"\x03\x04\x02\x04\x02\x06\0") == [1, 2, 3]


@pytest.mark.parametrize(
    ("kind", "schema", "value", "reason"),
    [
        (Card, record("Voucher", number="string"), {"number": "1"}, "record Voucher is no Card; .* __avro_name__"),
        (Card, record("Card", number="long"), {"number": 1}, "Card.number: the writer's long cannot be read as str"),
        (datetime, "long", 1, "long cannot be read as datetime"),
        (enum.Enum("State", {"OPEN": "open"}), STATES, "lost", "no member for 'lost'"),
        (Literal["a"], "string", "b", "'b' is not one of 'a'"),
    ],
)
def test_what_does_not_resolve_is_named(kind: Any, schema: Any, value: object, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        read_as(kind, schema, value)


@pytest.mark.parametrize(
    ("change", "error", "reason"),
    [
        ({"order_id": "1"}, TypeError, "Order.order_id: expected int, not str"),
        ({"order_id": True}, TypeError, "expected int, not bool"),
        ({"order_id": 2**63}, ValueError, "64 bits"),
        ({"paid_by": Card(7)}, TypeError, "Order.paid_by: Card.number: expected str"),  # type: ignore[arg-type]
        ({"note": 1.5}, TypeError, "expected str or NoneType or int, not float"),
        ({"day": MOMENT}, TypeError, "expected date, not datetime"),
        ({"placed": datetime(2030, 1, 1)}, ValueError, "has no time zone"),
        ({"opens": MOMENT}, ValueError, "has a time zone"),
        ({"price": Decimal("0.001")}, ValueError, "more than 2 places"),
        ({"price": Decimal("1e33")}, ValueError, "33 digits before the point"),
        ({"price": Decimal("NaN")}, ValueError, "does not fit"),
        ({"size": "M"}, ValueError, "not one of"),
        ({"state": "gone"}, ValueError, "not a valid State"),
        ({"counts": {1: 1}}, TypeError, "expected str, not int"),
        ({"times": [1, True]}, TypeError, "expected int, not bool"),
        ({"times": [1, -(2**63) - 1]}, ValueError, "64 bits"),
        ({"parts": "ab"}, TypeError, "expected a list"),
    ],
)
def test_a_value_that_would_change_is_refused(change: dict[str, Any], error: type[Exception], reason: str) -> None:
    with pytest.raises(error, match=reason):
        CODEC.encode(msgspec.structs.replace(SOME, **change))


@pytest.mark.parametrize(
    ("field", "reason"),
    [
        ((Any,), "no type for Any"),
        ((timedelta,), "no type for timedelta"),
        ((list,), "no type for list"),
        ((tuple[int, str],), r"no type for tuple\[int, str\]"),
        ((dict[int, str],), "keys of a map are text"),
        ((list[None],), "hold no data"),
        ((int | datetime,), "int and datetime are both long"),
        ((list[int] | set[str],), "both array"),
        ((Before | After,), "two classes are called Item"),
        (("Missing",), "'Missing' is not defined"),
        ((int, None), "the default of Holder.part does not fit"),
    ],
)
def test_what_avro_cannot_say_is_refused_with_its_place(field: tuple[Any, ...], reason: str) -> None:
    with pytest.raises(logeion.ConfigError, match=reason) as caught:
        logeion.Topic("t", value=msgspec.defstruct("Holder", [("part", *field)]), codec="avro")
    assert "Holder" in str(caught.value)


def test_none_is_a_tombstone_and_no_part_of_the_schema() -> None:
    topic = logeion.Topic("t", key=str, value=Card | None, codec="avro")  # type: ignore[call-overload]
    assert (
        list(topic.schemas) == ["value"] and topic.schemas["value"].source == create_schema_codec(Card, "avro").source
    )
    assert topic.encode(None, "k") == (None, b"k") and topic.decode_value(None) is None


@pytest.mark.second_tier
@pytest.mark.parametrize(("precision", "scale"), [(38, 9), (4, 2), (200, 0)])
def test_the_client_and_the_commands_read_each_others_single_decimals(precision, scale):
    codec = create_schema_codec(
        Annotated[Decimal, msgspec.Meta(extra={"precision": precision, "scale": scale})], "avro"
    )
    schema = parse_schema("AVRO", codec.source.text)
    # 512 to 767 begin with the byte that is the prefix of one byte. The last number does so for a prefix of two bytes.
    numbers = [*range(-1100, 1100), 1990, 10**precision - 1, int.from_bytes(b"\x80\1" + bytes(64), signed=True)]
    for number in (Decimal(f"{number}E-{scale}") for number in numbers if abs(number) < 10**precision):
        payload = codec.encode(number)
        schema.validate_payload(payload)
        assert Decimal(schema.decode(payload)) == number
        typed = schema.encode(format(number, "f"))
        assert codec.decode(typed) == Decimal(schema.decode(typed)) == number
        assert Decimal(f"{int.from_bytes(typed, signed=True)}E-{scale}") == number, "as Confluent's deserializers read"


def test_a_single_decimal_of_kafka_connect_never_has_a_prefix():
    connects = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 0, "connect.version": 1}
    schema = parse_schema("AVRO", json.dumps(connects))
    assert (schema.decode(b"\2\5"), schema.encode("517")) == ("517", b"\2\5")


CENTS = Annotated[Decimal, msgspec.Meta(extra={"precision": 7, "scale": 2})]


@pytest.mark.parametrize("kind", [Decimal, Decimal | None, CENTS], ids=str)
def test_a_single_decimal_is_refused_as_a_value(kind):
    with pytest.raises(ConfigError, match="put the Decimal into a class"):
        Topic("prices", value=kind, codec="avro")


def test_the_union_that_the_refusal_names_reads_single_decimals_with_and_without_a_prefix():
    writer = create_schema_codec(CENTS, "avro").source
    read = Topic("prices", value=Decimal | int, codec="avro").schemas["value"].build_decoder(writer)
    assert read(b"\2\x0f") == read(b"\x0f") == Decimal("0.15")


def test_the_union_that_the_refusal_names_keeps_the_scale_and_fits_the_subject():
    with pytest.raises(ConfigError, match=r"add `\| int` to its type"):
        Topic("prices", value=CENTS, codec="avro")
    before, now = (json.loads(create_schema_codec(kind, "avro").source.text) for kind in (CENTS, CENTS | int))
    assert now == [before, "long"]


def test_a_single_decimal_as_a_key_keeps_its_bytes_and_warns():
    with pytest.warns(UserWarning, match="put the Decimal into a class"):
        topic = Topic("prices", key=CENTS, codec="avro")
    assert topic.encode(None, Decimal("0.15"))[1] == b"\2\x0f"

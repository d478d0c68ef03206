"""What a topic or a processor's state writes comes back equal, or is refused."""

import dataclasses
import math
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import msgspec
import numpy as np
import pydantic
import pytest
from pydantic import BaseModel, Field, create_model

from logeion import ConfigError, Topic, streams
from logeion.client.codecs.exact import Coding, build_round_trip_encoder
from tests.client import round_trips
from tests.harness.protos import message_class


class Reading(msgspec.Struct):
    celsius: float | None


class Page[T](msgspec.Struct):
    items: list[T]
    more: Any = None


class Readings(Page[float | None]):
    pass


class Row(TypedDict):
    id: int


class Pair(NamedTuple):
    left: float | None


class Stats(BaseModel):
    order_count: int = Field(0, alias="orderCount")


class Early(BaseModel):
    later: Later = Field(alias="Later")


EARLY = Topic("t", key=Early, value=Early)


class Later(Stats):
    pass


class Square(BaseModel, extra="forbid"):
    side: int

    @pydantic.computed_field
    def area(self) -> int:
        return self.side**2


class Login(BaseModel):
    word: pydantic.SecretStr


class Chain(BaseModel):
    next: Chain | None = None


def back(kind: Any, value: Any, codec: Any = "json") -> Any:
    topic = Topic("t", value=kind, codec=codec)
    return topic.decode_value(topic.encode(value, None)[0])


@pytest.mark.second_tier
def test_generated_classes_come_back_equal_or_are_refused() -> None:
    faults, counts = round_trips.run(range(200))
    assert not faults
    assert counts["equal"] > counts["refused"] > 1000


@pytest.mark.release
@pytest.mark.timeout(1800)
def test_ten_thousand_generated_classes() -> None:
    assert not round_trips.run(range(10_000))[0]


@pytest.mark.parametrize(
    ("kind", "value", "said"),
    [
        (float, math.inf, "JSON has no NaN"),
        (Reading, Reading(math.nan), "Reading.celsius: nan would come back as None; JSON has no NaN"),
        (Reading, Reading("1"), r"got `str` - at `\$.celsius`"),
        (Page[float | None], Page([1.0, math.nan], (1,)), r"items\[1\]: nan"),
        (Readings, Readings([math.nan]), r"items\[0\]: nan"),
        (list[int], [1, False], "got `bool`"),
        (list[float], [math.inf, -math.inf], "JSON has no NaN"),
        (list[float], [1.0, Decimal(1)], "got `str`"),
        (tuple[float, ...], (1.0, True), "got `bool`"),
        (dict[str, float], {"a": 2**53 + 1}, "would come back as 9007199254740992.0"),
        (dict[str, int], {1: 1}, "1 would come back as '1'"),
        (dict[int, int], {"1": 1}, "'1' would come back as 1"),
        (Pair, Pair(math.nan), "Pair.left"),
        (Row, {"id": 1, "more": 2}, "would come back as {'id': 1}"),
        (Sequence[int], (1,), "reads only as tuple"),
        (Login, Login(word="hidden"), "hides a secret"),
        (Stats, Stats.model_validate({"more": 1}, extra="allow"), "Stats.more: 1 would come back as nothing"),
        (set, {(1, 2)}, "does not fit"),
    ],
)
def test_a_refusal_names_the_place_and_the_repair(kind: Any, value: Any, said: str) -> None:
    with pytest.raises(TypeError, match=said):
        back(kind, value)


@pytest.mark.parametrize("codec", ["msgpack", "avro"])
def test_binary_codecs_keep_nan(codec: str) -> None:
    assert math.isnan(back(Reading, Reading(math.nan), codec).celsius)


def test_an_aliased_model_writes_what_its_class_reads_and_its_keys_keep_their_bytes() -> None:
    topic, stats = Topic("t", key=Stats, value=Stats | None), Stats(orderCount=5)
    assert topic.encode(stats, stats) == (b'{"orderCount":5}', b'{"order_count":5}')
    assert topic.decode_value(b'{"order_count":5}') == topic.decode_key(b'{"order_count":5}') == stats
    assert topic.decode_value(b'{"order_count":"another field"}') == Stats()
    assert topic.decode_value(None) is None
    by_name = create_model("ByName", __base__=Stats, __cls_kwargs__={"populate_by_name": True})
    assert Topic("t", value=by_name).encode(by_name(orderCount=5), None)[0] == b'{"order_count":5}'
    early = Early(Later=Later(orderCount=5))
    assert [EARLY.decode_value(data) for data in EARLY.encode(early, early)] == [early, early]


def test_special_fields_of_models_come_back() -> None:
    nested = create_model("Nested", n=(int, Field(0, validation_alias=pydantic.AliasPath("a", 0))))
    text = create_model("Text", numbers=(pydantic.Json[list[int]], ...))
    for value in (Square(side=2), nested(a=[5]), text(numbers="[1]"), pydantic.RootModel[list[int]]([1])):
        assert back(type(value), value) == value


def test_a_nested_model_keeps_its_own_rule_for_aliases() -> None:
    class Swapped(BaseModel, validate_by_name=True, validate_by_alias=False):
        a: int = Field(alias="b")
        b: int = Field(alias="a")

    outer = create_model("Outer", __base__=Stats, inner=(Swapped, ...))
    stored = b'{"order_count":5,"inner":{"a":1,"b":2}}'
    assert Topic("t", value=outer).decode_value(stored) == outer(orderCount=5, inner=Swapped(a=1, b=2))


def test_aliases_are_found_behind_any_tag() -> None:
    usual = create_model("Usual", __base__=Stats, tag=(Literal["default"], "default"))
    other = create_model("Other", tag=(Literal["type"], "type"))
    assert back(Annotated[usual | other, Field(discriminator="tag")], usual(orderCount=5)).order_count == 5


@pytest.mark.filterwarnings("error")
def test_a_deprecated_field_is_written_without_a_warning() -> None:
    old = create_model("Old", count=(int, Field(deprecated=True)))
    assert back(old, old(count=1)) == old(count=1)


def test_avro_takes_numpys_numbers() -> None:
    assert [back(float, number, "avro") for number in (np.float32(0.5), np.int64(2))] == [0.5, 2]
    assert math.isnan(back(list[float], [np.float32("nan")], "avro")[0])


def test_a_field_without_a_usual_equality_is_compared_by_its_content() -> None:
    class Path:
        def __init__(self, steps: list[float]) -> None:
            self.steps = steps

        def __iter__(self) -> Any:
            return iter(self.steps)

    whole = pydantic.PlainSerializer(lambda numbers: [int(number) for number in numbers])
    for kind, make in ((np.ndarray, np.array), (Path, Path)):
        model = create_model("Own", numbers=(Annotated[kind, pydantic.PlainValidator(make), whole], ...))
        assert list(back(model, model(numbers=[1.0, 2.0])).numbers) == [1, 2]
        with pytest.raises(TypeError, match=r"2\.5 would come back as 2"):
            back(model, model(numbers=[1.0, 2.5]))


def test_avro_takes_addresses() -> None:
    pytest.importorskip("email_validator")

    class Contact(BaseModel):
        mail: pydantic.EmailStr
        site: pydantic.HttpUrl | None
        host: IPv4Address = IPv4Address("127.0.0.1")

    contact = Contact(mail="ada@example.org", site="https://example.org")
    assert back(Contact, contact, "avro") == contact


def test_what_is_too_deep_for_its_reader_is_refused() -> None:
    node = message_class("Node", {"node.proto": "message Node { Node next = 1; }"})
    chain, first = Chain(), node()
    last = first
    for _ in range(220):
        chain, last = Chain(next=chain), last.next
    last.SetInParent()
    for value, codec in ((chain, "json"), (first, "protobuf")):
        with pytest.raises((TypeError, ValueError)):
            Topic("t", value=type(value), codec=codec).encode(value, None)


def test_a_union_that_would_crash_msgspec_is_refused() -> None:
    positive = Annotated[int, msgspec.Meta(gt=0)]
    with pytest.raises(ConfigError, match="use a NamedTuple"):
        Topic("t", value=msgspec.defstruct("Mixed", [("items", list[positive | tuple[str, bool]])]))
    assert back(positive | Pair, Pair(1.5)) == Pair(1.5)


def test_excluded_fields_and_own_codecs_are_exempt() -> None:
    class User(BaseModel):
        word: str = Field("", exclude=True)
        _seen: int = 0

    class Own(Stats):
        def model_dump_json(self) -> str:
            return "{}"

    user = User(word="hidden")
    user._seen = 1
    assert [back(User, user, codec) for codec in ("json", "avro", "json-schema")] == [User()] * 3
    assert back(Own, Own(orderCount=1)) == Own()


def test_a_topic_converts_only_what_has_no_type() -> None:
    assert back(dict, {1: (2, math.nan)}) == {"1": [2, None]}
    compared = Page[Annotated[int, msgspec.Meta(multiple_of=1)]]
    assert back(compared, Page([1], {1: (2,)})) == Page([1], {"1": [2]})


@pytest.mark.parametrize("place", ["value", "key", "window"])
def test_state_refuses_what_a_topic_would_convert(place: str) -> None:
    codes, processor = Topic("codes", key=str, value=int), streams.Processor("codes")
    if place == "window":
        window = processor.window("w", codes, streams.Tumbling(10), start={}, value=dict, to=lambda window, task: None)
        window(lambda total, code: {code: 1})
    else:
        table = processor.table("counts", key=dict, value=dict)
        pair = ({}, {200: 1}) if place == "value" else ({200: 1}, {})
        processor.on(codes)(lambda record, task: table.__setitem__(*pair))
    with pytest.raises(streams.ProcessingError, match="200 would come back as '200'"):
        streams.Driver(processor).send(codes, 200, key="a")


def test_a_plain_value_is_not_decoded() -> None:
    fields = [("at", datetime), ("price", float), ("tip", float | None), ("tags", dict[str, list[int]])]
    given = {"at": datetime.now(UTC), "price": 1.5, "tip": None, "tags": {"a": [1]}}
    for kind, writer in (
        (msgspec.defstruct("Plain", fields), "json"),
        (dataclasses.make_dataclass("Plain", fields, frozen=True, slots=True), "msgpack"),
        (create_model("Plain", __base__=Stats, **dict(fields)), "pydantic"),
    ):
        for each in (writer, "avro"):
            coding = Coding(lambda value: b"written", lambda data: pytest.fail("decoded"), each)
            assert build_round_trip_encoder(kind, coding, converts=False)(kind(**given)) == b"written"


@pytest.mark.parametrize("codec", ["json", "msgpack"])
@pytest.mark.parametrize(
    ("kind", "item"), [(int, 1), (float, 0.5), (str, "a"), (list[int], [1]), (Reading, Reading(0.5)), (Any, 1)]
)
def test_each_key_and_value_of_a_dict_is_checked(codec: Any, kind: Any, item: Any) -> None:
    _, encode, decode = Topic("t", value=dict[str, kind], codec=codec).coders
    for size in (0, 1, 30):
        right: dict[Any, Any] = {f"key{number}": item for number in range(size)}
        mended = right | {1: item}
        with pytest.raises(TypeError):
            encode(mended)
        del mended[1]  # CPython keeps the layout for keys of any type
        for entries in (right, mended):
            assert decode(encode(entries)) == entries
            if kind is not Any:
                entries["last"] = None
                with pytest.raises(TypeError):
                    encode(entries)


def holders(kind, codec="json"):
    yield dataclasses.make_dataclass("Flight", [("field", kind)], frozen=True, slots=True)
    yield msgspec.defstruct("Flight", [("field", kind)], frozen=True)
    if codec != "avro":
        yield NamedTuple("Flight", [("field", kind)])


@pytest.mark.second_tier
@pytest.mark.parametrize("codec", ["json", "msgpack", "avro"])
def test_scalars_of_pandas_and_numpy_come_back_equal(codec):
    import pandas as pd

    noon = datetime(2013, 1, 1, 12, tzinfo=UTC)
    for kind, given, plain in (
        (float, np.float64(2.5), 2.5),
        (float, np.float32(0.5), 0.5),
        (int, np.int64(2**62 + 1), 2**62 + 1),
        (bool, np.True_, True),
        (str, np.str_("ada\0"), "ada\0"),
        (list[bytes], [np.bytes_(b"\1\0")], [b"\1\0"]),
        (datetime, pd.Timestamp(noon).tz_convert("America/New_York"), noon),
        (list[int], [1, np.uint8(2)], [1, 2]),
        (dict[str, float], {np.str_("a"): np.float64(1)}, {"a": 1.0}),
    ):
        assert back(kind, given, codec) == plain
        for holder in holders(kind, codec):
            sent = holder(given)
            assert back(holder, sent, codec) == holder(plain) and sent.field is given


@pytest.mark.second_tier
def test_other_values_of_pandas_and_numpy_are_refused_by_their_field():
    import pandas as pd

    assert back(datetime, np.datetime64("2013-01-01T12", "ns")) == datetime(2013, 1, 1, 12)
    assert back(timedelta, pd.Timedelta(days=-1, microseconds=1)) == timedelta(days=-1, microseconds=1)
    assert back(Stats, Stats.model_construct(order_count=np.int64(3))).order_count == 3
    for kind, given, advice in (
        (int | None, pd.NA, "None"),
        (datetime | None, pd.NaT, "None"),
        (datetime, pd.Timestamp("2013-01-01T12:00:00.000000001"), "floor"),
        (datetime, np.datetime64("2013-01-01T12:00:00.000000001"), "microseconds"),
        (datetime, np.datetime64("NaT", "ns"), "None"),
        (datetime, pd.Timestamp(np.datetime64("20000-01-01")), "Timestamp cannot"),
        (timedelta, np.timedelta64(5, "Y"), "timedelta64 cannot"),
        (timedelta, np.timedelta64(1, "M"), "timedelta64 cannot"),
        (list[float], np.zeros(2), "tolist"),
        (float, np.float64("nan"), "NaN"),
        (float, np.int64(2**53 + 1), "would come back"),
        (int, object(), "declared type"),
    ):
        for holder in holders(kind):
            with pytest.raises(TypeError, match=advice) as refused:
                back(holder, holder(given))
            assert "field" in str(refused.value) or "$[0]" in str(refused.value)


@pytest.mark.second_tier
@pytest.mark.parametrize("codec", ["json", "msgpack", "avro"])
def test_a_missing_value_of_pandas_gets_the_same_advice_in_each_codec(codec: str) -> None:
    import pandas as pd

    for kind, given in ((str | None, math.nan), (int | None, np.float64("nan")), (datetime | None, pd.NaT)):
        holder = dataclasses.make_dataclass("Holder", [("field", kind)])
        with pytest.raises(TypeError, match=r"Holder\.field: .*; use None for a missing value$"):
            back(holder, holder(given), codec)


def test_a_deep_value_that_is_refused_still_raises_a_type_error():
    deep = []
    for _ in range(600):
        deep = [deep]
    with pytest.raises(TypeError, match="the object cannot be encoded"):
        back(list[Any], [object(), deep])

"""State under changed classes: it is read rightly, or the processor refuses at its start."""

from __future__ import annotations

import dataclasses
import enum
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import msgspec
import pydantic
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

import logeion
from logeion import Acl, Topic, aio, streams
from logeion.client.blocking.background import get_background_loop
from logeion.streams import Driver, StreamsError
from logeion.streams.cluster import runtime
from logeion.streams.deploys import checks
from logeion.streams.state.stored_schemas import MARK
from logeion.streams.task.checkpoint import CHECKPOINT_KEY
from logeion.testing import Registry
from logeion.testing.secured import secured_broker
from tests.streams import class_changes
from tests.streams.class_changes import Version
from tests.streams.scene import Scene

A, B, C = ("a", int), ("b", int, 0), ("c", int, 0)


def struct(*fields: Any, name: str = "Row", **options: Any) -> Any:
    return msgspec.defstruct(name, fields, kw_only=True, **options)


def model(name: str = "Row", **fields: Any) -> Any:
    return pydantic.create_model(name, **fields)


def started(place: str, kind: Any, *values: Any) -> Driver:
    version = Version(place, kind)
    driver = Driver(version.processor)
    for number, value in enumerate(values):
        version.write(driver, number, value)
    return driver


def deploy(driver: Driver, place: str, kind: Any) -> Any:
    """Returns the first row."""
    version = Version(place, kind)
    driver.processor = version.processor
    driver.crash()
    return version.read(driver).get(0)


def refusal(driver: Driver, place: str, kind: Any) -> str:
    driver.processor = Version(place, kind).processor
    with pytest.raises(StreamsError) as raised:
        driver.crash()
    return str(raised.value)


def made(kind: Any, data: str) -> Any:
    return Topic("t", value=kind).decode_value(data.encode())


@pytest.mark.second_tier
@pytest.mark.parametrize("changes", [200, pytest.param(10_000, marks=[pytest.mark.release, pytest.mark.timeout(900)])])
def test_generated_changes_give_no_silent_difference(changes: int) -> None:
    counts = class_changes.run(changes)
    assert min(counts["read"], counts["refused"]) > changes / 3


def test_the_judge_of_generated_changes_sees_a_missing_comparison(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(checks.Comparison, "find_mismatch", lambda *_: None)
    with pytest.raises(AssertionError, match="seed"):
        class_changes.run(1000)


@pytest.mark.parametrize("place", ["table", "window", "session", "json", "msgpack", "avro", "json-schema"])
def test_fields_may_be_added_reordered_widened_and_removed_and_all_may_be_rolled_back(place: str) -> None:
    first = struct(A, B)
    driver = started(place, list[first], [first(a=7, b=5000)])
    for fields in ((B, A), (B, C, A), (B, C, ("a", float | None)), (C, ("a", float))):
        kind = struct(*fields)
        assert deploy(driver, place, list[kind]) == [msgspec.convert({"a": 7, "b": 5000}, kind)]
    assert deploy(driver, place, list[first]) == [first(a=7, b=5000)]


class Tree(msgspec.Struct):
    a: list[Tree]


class Bush(msgspec.Struct):
    a: list[Bush]
    b: int = 0


class Packed(pydantic.BaseModel):
    a: int

    @pydantic.model_serializer
    def packed(self) -> dict[str, int]:
        return {"a": self.a}


class PackedMore(Packed):
    b: int = 0


CAT, DOG = (model(name, a=int) for name in ("Cat", "Dog"))
PAID, SENT = (model(name, a=Literal[name]) for name in ("Paid", "Sent"))
LOWER = Annotated[str, pydantic.AfterValidator(lambda text: text.lower())]
NEGATED = Annotated[int, pydantic.PlainSerializer(lambda n: -n), pydantic.AfterValidator(lambda n: -n)]


@pytest.mark.parametrize(
    ("old", "new", "data"),
    [
        (struct(A), struct(("b", int, msgspec.field(name="a"))), '{"a":1}'),
        (model(a=int), model(b=(int, pydantic.Field(alias="a"))), '{"a":1}'),
        (struct(A), dataclasses.make_dataclass("Other", [A, B]), '{"a":1}'),
        (struct(("a", Decimal)), model(a=Decimal), '{"a":"1.5"}'),
        (model(a=pydantic.HttpUrl), model(a=pydantic.HttpUrl | None, b=(int, 0)), '{"a":"https://example.org/"}'),
        (PAID | SENT, DOG | SENT | PAID, '{"a":"Sent"}'),
        (pydantic.RootModel[list[int]], pydantic.RootModel[list[float]], "[1]"),
        (TypedDict("Row", {"a": int}), TypedDict("Row", {"a": int, "b": int}, total=False), '{"a":1}'),
        (enum.Enum("E", "X Y"), enum.Enum("E", "X Y Z"), "2"),
        (dict[int, int], dict[int, float], '{"1":2}'),
        (dict, dict[str, int], '{"a":1}'),
        (model(a=timedelta), model(a=timedelta | None), '{"a":"-P400DT1S"}'),
        (model(a=timedelta, __config__={"ser_json_timedelta": "float"}), model(a=timedelta), '{"a":1.5}'),
        (tuple[int, struct(A)], list[int | struct(A, B)], '[1,{"a":1}]'),
        (Tree, Bush, '{"a":[{"a":[]}]}'),
        (Packed, PackedMore, '{"a":1}'),
    ],
)
def test_a_harmless_change_is_taken(old: Any, new: Any, data: str) -> None:
    assert deploy(started("table", old, made(old, data)), "table", new) == made(new, data)


@pytest.mark.parametrize(
    ("old", "new", "data", "said"),
    [
        (struct(A), struct(B), '{"a":1}', "Row.a is gone and Row.b is new"),
        (tuple[int, struct(A)], list[int | struct(B)], '[1,{"a":1}]', "Row.a is gone and Row.b is new"),
        (struct(B), struct(A, B), "{}", "missing required field"),
        (struct(B), struct(B, rename="upper"), '{"b":5}', "value.b: 5 would be read as 0"),
        (NamedTuple("Row", [A, B[:2]]), NamedTuple("Row", [B[:2], A]), "[1,2]", "2 would be read as 1"),
        (struct(B, omit_defaults=True), struct(("b", int, 1)), "{}", "0 would be read as 1"),
        (enum.Enum("E", "X Y"), enum.Enum("E", "W X Y"), "2", "'Y' would be read as <E.X"),
        (enum.Flag("E", "X Y"), enum.Flag("E", "W X Y"), "3", "'X|Y' would be read"),
        (int, float, str(2**53 + 1), "would be read as"),
        (struct(("b", bytes, b"")), struct(("b", bytes, b""), rename="upper"), '{"b":"YWJj"}', "was stored as 'b'"),
        (struct(B, omit_defaults=True), struct(B), "{}", "must still omit it"),
        (int, str, "1", "stored as json"),
        (list[date], list[str], '["2026-01-01"]', "would be read as"),
        (dict[int, int], dict[str, int], '{"1":2}', "1 would be read as '1'"),
        (CAT | DOG, DOG | CAT, '{"a":1}', "Cat would be read as Dog"),
        (model(a=str), model(a=LOWER), '{"a":"A"}', "'A' would be read as 'a'"),
        (model(a=NEGATED), model(a=int), '{"a":1}', "own encoding"),
        (struct(("a", bytes)), model(a=bytes), '{"a":"YWJj"}', "own encoding"),
        (Packed, model(a=int), '{"a":1}', "own serializer"),
    ],
)
def test_a_change_of_meaning_is_refused_and_the_earlier_class_goes_on(old: Any, new: Any, data: str, said: str) -> None:
    driver = started("table", old, made(old, data))
    assert said in refusal(driver, "table", new)
    assert deploy(driver, "table", old) == made(old, data)
    assert deploy(started("table", old), "table", new) is None


def test_a_new_field_never_gets_the_value_of_one_that_was_removed_earlier() -> None:
    first, second, third = (struct(*fields, array_like=True) for fields in ((A, B), (A,), (A, C)))
    for place in ("table", "json"):
        driver = started(place, first, first(a=1, b=2))
        deploy(driver, place, second)
        assert "the value of another field" in refusal(driver, place, third)


@pytest.mark.parametrize("place", ["key", "timer", "avro key"])
def test_a_key_must_keep_its_bytes_at_any_depth(place: str) -> None:
    inner = struct(A, B)
    key = struct(("of", inner), name="Key")
    driver = started(place, key, key(of=inner(a=1, b=2)))
    for fields in ((B, A), (A, B, C), (("a", float), B)):
        assert "would not be found" in refusal(driver, place, struct(("of", struct(*fields)), name="Key"))


@pytest.mark.parametrize("place", ["key", "timer"])
@pytest.mark.parametrize("depth", ["base class", "field", "tuple", "struct"])
def test_a_key_may_not_get_a_field_in_a_dataclass_whose_default_is_not_encoded(place: str, depth: str) -> None:
    def key(*more: Any) -> Any:
        inner = dataclasses.make_dataclass("Inner", [A, *more], frozen=True, kw_only=True)
        if depth == "base class":
            return dataclasses.make_dataclass("Key", [("user", str)], bases=(inner,), frozen=True)("ada", a=1)
        if depth == "struct":
            return struct(("of", inner), name="Key")(of=inner(a=1))
        kind, value = (inner, inner(a=1)) if depth == "field" else (tuple[inner, ...], (inner(a=1),))
        return dataclasses.make_dataclass("Key", [("of", kind)], frozen=True)(value)

    first = key()
    driver = started(place, type(first), first)
    assert "would not be found" in refusal(driver, place, type(key(B)))


def test_a_key_may_not_get_a_default_for_a_field_that_was_unset() -> None:
    first = dataclasses.make_dataclass("Key", [A, ("b", int | msgspec.UnsetType, msgspec.UNSET)])
    driver = started("key", first, first(1))
    assert "would not be found" in refusal(driver, "key", dataclasses.make_dataclass("Key", [A, B]))


@pytest.mark.parametrize("place", ["key", "protobuf key"])
def test_a_key_may_not_lose_a_field_that_its_class_would_keep_as_unknown(place: str) -> None:
    def key(names: str) -> Any:
        if place == "key":
            return model("Key", of=model(__config__={"extra": "allow"}, **dict.fromkeys(names, int)))
        file = descriptor_pb2.FileDescriptorProto(name="key.proto", syntax="proto3")
        file.message_type.add(name="Key").field.add(name="of", number=1, type="TYPE_MESSAGE", type_name=".Inner")
        inner = file.message_type.add(name="Inner")
        for number, name in enumerate(names, 1):
            inner.field.add(name=name, number=number, type="TYPE_INT64")
        (pool := descriptor_pool.DescriptorPool()).Add(file)
        return message_factory.GetMessageClass(pool.FindMessageTypeByName("Key"))

    def processor(kind: Any) -> streams.Processor:
        made = streams.Processor("p", idle=None, check_keys=False)
        made.on(class_changes.IN)(lambda record, task: None)
        made.table_of(topic(kind))
        return made

    def topic(kind: Any) -> Topic[Any, str]:
        return Topic("source", key=kind, value=str, codec="json" if place == "key" else "protobuf")

    first = key("abc")
    driver = Driver(processor(first))
    driver.send(topic(first), "row", first(of={"a": 1, "b": 2, "c": 0}))
    if place != "key":  # no stored key has the field
        driver.processor = processor(key("ab"))
        driver.crash()
    driver.processor = processor(key("a"))
    with pytest.raises(StreamsError, match="would not be found"):
        driver.crash()


def test_a_key_may_get_a_field_in_a_class_that_no_stored_key_has() -> None:
    def key(*more: Any) -> Any:
        inner = dataclasses.make_dataclass("Inner", [A, *more], frozen=True)
        return dataclasses.make_dataclass("Key", [("of", inner | None)], frozen=True)

    first, second = key(), key(B)
    driver = started("key", first, first(None))
    assert deploy(driver, "key", second) == second(None)


@pytest.mark.parametrize("codec", ["json", "avro"])
@pytest.mark.parametrize("how", ["plain", "history", "repartitioned"])
def test_a_table_of_has_the_fields_that_only_the_producer_knew(codec: Any, how: str) -> None:
    older, newer, found = struct(A), struct(B, A), []

    def version(kind: Any) -> streams.Processor:
        processor, topic = streams.Processor("p"), Topic("t", key=str, value=kind, codec=codec)
        source = processor.repartition(topic) if how == "repartitioned" else topic
        table = processor.table_of(source, history=10 if how == "history" else None)
        processor.on(class_changes.IN)(lambda record, task: found.append(table["k"]))
        return processor

    driver = Driver(version(older))
    driver.send(Topic("t", key=str, value=newer, codec=codec), newer(a=1, b=2), "k")
    for driver.processor in (version(older), version(newer)):
        driver.crash()
        driver.send(class_changes.IN, 0, "k")
    assert found == [older(a=1), newer(a=1, b=2)]


def test_a_table_of_applies_a_new_validator_as_a_consumer_does() -> None:
    old = model(a=str)
    assert deploy(started("json", old, old(a="A")), "json", model(a=LOWER)).a == "a"


def test_avro_must_not_round_an_int() -> None:
    assert "may be rounded" in refusal(started("avro", list[int], [2**53 + 1]), "avro", list[float])


def test_json_schema_reads_a_field_only_by_its_new_alias() -> None:
    old, new = model(a=(int, 0)), model(a=(int, pydantic.Field(0, alias="A")))
    assert "5 would be read as 0" in refusal(started("json-schema", old, old(a=5)), "json-schema", new)


def test_a_protobuf_field_must_keep_its_number_and_type() -> None:
    def message(type: str = "TYPE_INT32", **numbers: int) -> Any:
        fields = [{"name": name, "number": number, "type": type} for name, number in numbers.items()]
        pool = descriptor_pool.DescriptorPool()
        pool.Add(descriptor_pb2.FileDescriptorProto(name="row.proto", message_type=[{"name": "Row", "field": fields}]))
        return message_factory.GetMessageClass(pool.FindMessageTypeByName("Row"))

    first = message(a=1, b=2)
    driver = started("protobuf", first, first(a=7, b=5))
    assert "was stored as 1" in refusal(driver, "protobuf", message(a=2, b=1))
    assert "was int32" in refusal(driver, "protobuf", message("TYPE_SINT32", a=1, b=2))
    assert deploy(driver, "protobuf", message("TYPE_INT64", renamed=1, b=2, c=3)).renamed == 7


@pytest.mark.parametrize("place", ["table", "json", "avro", "key"])
def test_state_without_a_schema_takes_the_first_class_that_decodes_it(place: str) -> None:
    first = struct(A, B)
    driver = started(place, first, first(a=7, b=5))
    log = driver._logs["p-checkpoints", 0]
    log[:] = [raw for raw in log if raw.key == CHECKPOINT_KEY]
    assert "cannot be decoded" in refusal(driver, place, struct(("a", str), B))
    assert deploy(driver, place, first) == first(a=7, b=5)
    if place != "key":
        assert deploy(driver, place, struct(B, A)).a == 7


@pytest.mark.second_tier
def test_files_new_hosts_and_views_read_the_avro_of_all_versions(logeion_registry: Registry, tmp_path: Path) -> None:
    older, newer, found = struct(A, B), struct(C, B, A), []
    with (
        logeion.connect(logeion_registry.bootstrap) as client,
        Scene(logeion_registry.bootstrap, client, tmp_path) as scene,
    ):
        asks = Topic(f"{scene.name}-asks", key=str, value=str)

        def topics(kind: Any) -> list[Topic[str, Any]]:
            return [Topic(f"{scene.name}-{name}", key=str, value=kind, codec="avro") for name in "xy"]

        def run(kind: Any, host: str) -> streams.Lookup[str, Any]:
            processor, (x, y) = streams.Processor(scene.name), topics(kind)
            tables = processor.table_of(x), processor.table_of(y, everywhere=True)
            processor.on(asks)(lambda record, task: found.append([list(table.values()) for table in tables]))
            scene.send(asks, "k")
            scene.run(processor, host)
            return tables[0]

        scene.create(asks, *topics(older))
        for topic, later in zip(topics(older), topics(newer), strict=True):
            scene.send(topic, "k", older(a=1, b=2))
            scene.send(later, "l", newer(a=3, b=4, c=5))
        table = run(older, "a")
        assert [row.startswith(MARK) for row in scene.values(Topic(table.topic.name), 2)] == [False, True]
        run(newer, "b")
        for topic in topics(older):
            scene.admin.delete_records(topic.name, 0, 2)
        run(newer, "a")
        old, new = [older(a=1, b=2), older(a=3, b=4)], [newer(a=1, b=2), newer(a=3, b=4, c=5)]
        assert found == [[old] * 2, [new] * 2, [new] * 2]
        with streams.view(client, table) as view:
            assert list(view.values()) == old
        with pytest.raises(StreamsError, match=r"everywhere\.sqlite"):
            run(struct(A, B, C[:2]), "a")


def keeper(scene: Scene, value: Any, key: Any = str) -> tuple[streams.Processor, streams.Table[Any, Any]]:
    """Keeps the JSON of each record in a table."""
    processor = streams.Processor(scene.name)
    table = processor.table("t", key=key, value=value)

    @processor.on(Topic(scene.name, key=str, value=str))
    def keep(record: streams.Record[str, str], task: streams.Task) -> None:
        table[record.key] = made(value, record.value)

    return processor, table


@pytest.mark.second_tier
def test_no_task_writes_while_another_may_refuse_and_a_view_never_misreads(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(runtime, "COMMIT_S", 0)  # a check takes one row in each turn
    source = Topic(scene.name, key=str, value=str)
    scene.create(source, partitions=2)
    processor, table = keeper(scene, list[int | str])
    scene.send(source, "abc", "[1]", partition=1)
    scene.send(source, "d", f"[{2**53 + 1}]", partition=1)
    scene.run(processor)
    scene.send(source, "e", '["2026-01-01"]', partition=0)
    with pytest.raises(StreamsError, match="would be read as"):
        scene.run(keeper(scene, list[float | date])[0])
    with streams.view(scene.client, table) as view:
        assert list(view) == list("abcd")
        scene.run(keeper(scene, list[int | date])[0])
        view.catch_up()
        assert view["a"] == [1]
        with pytest.raises(StreamsError, match="would be read as '2026-01-01'"):
            view.get("e")
    with pytest.raises(StreamsError, match="keys has changed"), streams.view(scene.client, keeper(scene, int, int)[1]):
        pass


@pytest.mark.second_tier
def test_two_versions_share_the_tasks_and_take_over_each_others_rows(scene: Scene) -> None:
    source, older, newer = Topic(scene.name, key=str, value=str), struct(A, B), struct(C, B, A)
    scene.create(source, partitions=2)
    (old, old_table), (new, new_table) = keeper(scene, older), keeper(scene, newer)

    def write(step: int, *shares: int) -> None:
        scene.shares(*shares)
        for task in range(2):
            scene.send(source, [f"{step}{task}"], '{"a":1,"b":2,"c":3}', partition=task)
        scene.read(old_table.topic, 2 * step)

    scene.start(old, "a")
    write(1, 2)
    with streams.view(scene.client, old_table) as old_view, streams.view(scene.client, new_table) as new_view:
        process = scene.start(new, "b")
        write(2, 1, 1)
        process.stop()
        write(3, 2)
        old_view.catch_up()
        new_view.catch_up()
        assert list(old_view.values()) == [older(a=1, b=2)] * 6
        assert sorted((row.a, row.b, row.c) for row in new_view.values()) == [(1, 2, 0)] * 5 + [(1, 2, 3)]


@pytest.mark.second_tier
def test_missing_rights_on_the_checkpoints_are_named(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with secured_broker() as broker, logeion.connect(**broker.admin) as client, Scene("", client, tmp_path) as scene:
        source, (processor, table) = Topic(scene.name, key=str, value=str), keeper(scene, int)
        user = broker.user("ada")
        client.admin.create_acls(
            [Acl("ada", "read", "topic", name) for name in (table.topic.name, source.name, "q-checkpoints")]
        )
        scene.create(source)
        scene.send(source, "a", "1")
        streams.run(processor, until="end", state_dir=tmp_path, **broker.admin)
        with logeion.connect(**user) as reader, streams.view(reader, table) as view:
            assert view["a"] == 1 and "cannot notice a changed class" in caplog.text
        client.admin.grow_topic(source.name, 2)
        client.admin.create_topic("q-checkpoints", partitions=1)
        stateless = streams.Processor("q")
        stateless.on(source)(lambda record, task: None)
        with pytest.raises(StreamsError, match="topic grow q-checkpoints 2"):
            streams.run(stateless, until="end", state_dir=tmp_path, **user)


@pytest.mark.second_tier
def test_a_view_refuses_an_asyncio_client(scene: Scene) -> None:
    async def view() -> None:
        async with aio.connect(scene.bootstrap) as client:
            streams.view(client, keeper(scene, int)[1])

    with pytest.raises(logeion.errors.ConfigError, match=r"logeion\.connect"):
        get_background_loop().run_and_wait(view())

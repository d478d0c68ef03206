"""Equal keys that do not meet are noticed, and the named repair works."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import msgspec
import pytest

from logeion import Topic
from logeion.client.partitioner import by_murmur2, partition_by_crc32
from logeion.streams import Driver, Processor, StreamsError, Tumbling
from logeion.streams.cluster.runtime import Runtime
from logeion.streams.task import keys
from tests.streams.scene import WAIT_S, Scene
from tests.streams.test_life import command

Rule = Callable[[bytes, int], int]


class Key(msgspec.Struct):
    id: int


USERS, ORDERS, OUT = (Topic(name, key=Key, value=int) for name in ("users", "orders", "out"))


def by_md5(key: bytes, partitions: int) -> int:
    return hashlib.md5(key).digest()[0] % partitions


def send(driver: Driver, topic: Topic[Any, Any], ids: range, rule: Rule = by_murmur2, space: str = "") -> None:
    for number in ids:
        key = json.dumps({"id": number}, separators=(",", f":{space}")).encode()
        driver.send(Topic(topic.name), b"%d" % number, key, partition=rule(key, 4))


def joining(*repaired: str, key_of: Callable[[Any], Key] = lambda order: order.key) -> Driver:
    processor = Processor("p", on_error="skip")
    users, orders = (processor.repartition(topic) if topic.name in repaired else topic for topic in (USERS, ORDERS))
    table = processor.table_of(users)
    processor.on(orders)(lambda order, task: task.send(OUT, table[key_of(order)]))
    return Driver(processor, 4)


@pytest.mark.parametrize(
    ("users", "orders", "named"),
    [
        ((partition_by_crc32,), (), "users"),
        ((), (by_md5,), "orders"),
        ((by_murmur2, " "), (), "users"),
        ((by_md5,), (partition_by_crc32,), "users and orders"),
    ],
)
def test_a_dozen_keys_show_a_join_that_misses_and_a_repartition_mends_it(users: Any, orders: Any, named: str) -> None:
    def found(driver: Driver) -> list[int]:
        send(driver, USERS, range(12), *users)
        send(driver, ORDERS, range(12), *orders)
        return [record.value for record in driver.output(OUT)]

    with pytest.raises(StreamsError, match=r"read orders and users through processor\.repartition"):
        found(joining())
    assert found(joining(*named.split())) == list(range(12))


@pytest.mark.parametrize("writer", [(partition_by_crc32,), (by_md5,), (by_murmur2, " ")])
def test_inputs_of_one_foreign_rule_work_unless_only_one_is_repartitioned(writer: Any, caplog: Any) -> None:
    driver, half = joining(), joining("users")
    for topic in (USERS, ORDERS):
        send(driver, topic, range(40), *writer)
    assert (len(driver.output(OUT)), caplog.messages) == (40, [])
    with pytest.raises(StreamsError, match="read orders through"):
        send(half, ORDERS, range(12), *writer)


@pytest.mark.parametrize(
    ("users", "orders"), [((), (by_md5,)), ((by_murmur2, " "), ()), ((partition_by_crc32, " "), (by_murmur2, " "))]
)
def test_a_known_rule_shows_the_fault_though_the_samples_share_no_key(users: Any, orders: Any) -> None:
    driver = joining()
    send(driver, USERS, range(30), *users)
    with pytest.raises(StreamsError, match="do not meet"):
        send(driver, ORDERS, range(100, 130), *orders)


def test_a_second_writer_is_noticed_after_the_first_calls() -> None:
    processor = Processor("p")
    processor.window("w", ORDERS, Tumbling(10), start=0, to=OUT)(max)
    driver = Driver(processor, 2)
    driver.send(ORDERS, 1, Key(1), partition=0)
    for _ in range(keys.FIRST_CALLS):
        driver.send(ORDERS, 1, Key(2), partition=1)
    with pytest.raises(StreamsError, match=r"Key\(id=1\) lies in orders\[0\] and in orders\[1\]"):
        for _ in range(keys.EVERY_CALLS):
            driver.send(ORDERS, 1, Key(1), partition=1)


def test_inputs_that_share_no_state_by_key_may_lie_anywhere(caplog: pytest.LogCaptureFixture) -> None:
    processor, spread = Processor("p"), Topic("spread", key=int, value=int)
    for topic in (USERS, ORDERS):
        processor.window(topic.name, topic, Tumbling(10), start=0, to=OUT)(max)
    totals = processor.table("totals", key=int, value=int)
    processor.on(spread)(lambda record, task: totals.__setitem__(task.partition, totals.get(task.partition, 0) + 1))
    driver = Driver(processor, 4)
    send(driver, USERS, range(30), partition_by_crc32)
    send(driver, ORDERS, range(30))
    for number in range(16):
        driver.send(spread, 1, number // 4, partition=number % 4)
    assert (driver.table(totals), caplog.messages) == (dict.fromkeys(range(4), 4), [])


@pytest.mark.parametrize(
    ("kind", "forms"), [(Decimal, [b'"1.0"', b'"1.00"']), (dict, [b'{"a":1,"b":2}', b'{"b":2,"a":1}'])]
)
def test_equal_keys_that_would_be_two_rows_are_refused(kind: type, forms: list[bytes]) -> None:
    processor = Processor("p")
    processor.window("w", Topic("in", key=kind, value=int), Tumbling(10), start=0, to=print)(max)
    driver = Driver(processor)
    driver.send(Topic("in"), b"1", forms[0])
    with pytest.raises(StreamsError, match="with different bytes"):
        driver.send(Topic("in"), b"1", forms[1])


def test_a_look_up_by_another_key_stops_if_another_task_has_the_key(caplog: pytest.LogCaptureFixture) -> None:
    driver = joining(key_of=lambda order: Key(order.value + 1))
    send(driver, USERS, range(30))
    send(driver, ORDERS, range(100, 112))
    assert sum("by another key" in message for message in caplog.messages) == 1
    with pytest.raises(StreamsError, match=r"the look-up misses(.|\n)*everywhere=True"):
        send(driver, ORDERS, range(12))


@pytest.mark.parametrize("in_timer", [False, True])
def test_a_table_by_another_key_warns_once(in_timer: bool, caplog: pytest.LogCaptureFixture) -> None:
    processor = Processor("p")
    table = processor.table("t", key=str, value=int)
    timer = processor.timer("soon", key=Key)(lambda key, task: table.__setitem__("all", 1))
    processor.on(ORDERS)(lambda order, task: timer.set(order.key, 0) if in_timer else table.__setitem__("all", 1))
    send(Driver(processor, 4), ORDERS, range(12))
    (warning,) = caplog.messages
    assert "each have their own key 'all'" in warning


def test_a_sample_is_bounded_and_keeps_early_and_recent_keys() -> None:
    sample = keys.Sample(Topic("in", key=int), 4)
    for number in range(3 * keys.KEYS_MAX):
        sample.add_key(number, keys.Seen(number, 0, b"%d" % number))
    assert len(sample.keys) <= keys.KEYS_MAX and {0, number} <= sample.keys.keys()


@pytest.mark.second_tier
@pytest.mark.parametrize("running", [False, True])
def test_a_process_sees_the_keys_of_the_tasks_of_others(scene: Scene, monkeypatch: Any, running: bool) -> None:
    counter, follow = scene.counter(partitions=2), Runtime._apply_assignment
    monkeypatch.setattr(
        Runtime, "_apply_assignment", lambda self, claims: follow(self, {0: claims[0]} if claims else {})
    )
    scene.send(counter.source, "a", partition=0)
    if running:
        process = scene.start(counter.processor)
        scene.read(counter.sink, 1)
    scene.send(Topic(counter.source.name), [b"\xff", b"a"], b"", partition=1)
    with pytest.raises(StreamsError, match="the key 'a' lies in"):
        (process if running else scene.start(counter.processor)).ended.result(WAIT_S)
    assert scene.values(counter.sink) == [1] * running


@pytest.mark.second_tier
def test_records_from_before_the_first_start_are_no_finding_but_those_of_an_earlier_run_are(scene: Scene) -> None:
    counter = scene.counter(partitions=2)
    scene.send(counter.source, "a", partition=0)  # as before the topic grew
    command(scene, "group", "reset", scene.name, "-t", counter.source.name, "--to-latest", "--yes")
    for _ in range(2):
        scene.send(counter.source, "a", partition=1)
        scene.run(counter.processor)
    scene.send(counter.source, "a", partition=0)
    with pytest.raises(StreamsError, match="the key 'a' lies in"):
        scene.run(counter.processor)
    command(scene, "group", "reset", scene.name, "-t", counter.source.name, "--to-latest", "--yes")
    scene.send(counter.source, "a", partition=1)
    scene.run(counter.processor)
    assert scene.values(counter.sink, 3) == [1, 2, 3]


@pytest.mark.second_tier
def test_a_key_that_equals_the_records_key_by_chance_makes_no_join_by_that_key(caplog: Any) -> None:
    driver, users = joining(key_of=lambda order: Key(order.value)), [number * number % 11 for number in range(1, 40)]
    send(driver, USERS, range(11))
    for number, user in enumerate(users, 1):  # the writer places each order beside its user
        driver.send(ORDERS, user, Key(number), partition=by_murmur2(msgspec.json.encode(Key(user)), 4))
    assert ([record.value for record in driver.output(OUT)], caplog.messages) == (users, [])

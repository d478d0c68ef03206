"""Look-ups at the time of the record."""

from __future__ import annotations

import random
from typing import Any

import pytest

from logeion import ConfigError, Topic
from logeion.streams import DAY, Driver, ProcessingError, Processor, StreamsError
from logeion.streams.task.inputs import Fetched
from logeion.wire.records import Record as RawRecord
from tests.streams.scene import Scene
from tests.streams.test_machine import machine_of, work

PRICES, ORDERS = Topic("prices"), Topic("orders")
KEYS = [b"", b"a", b"a\0", b"a\0\0", b"a\0\xff", b"ab"]


def pricing(seen: list[Any], prices: Topic[Any, Any] = PRICES, **options: Any) -> Processor:
    processor = Processor("p", idle=None)
    table = processor.table_of(prices, **options)
    processor.on(ORDERS)(lambda order, task: seen.append((table.get(order.key), list(table.items()))))
    return processor


@pytest.mark.second_tier
@pytest.mark.parametrize("commits", [False, True])
@pytest.mark.parametrize("seed", range(4))
def test_look_ups_equal_a_model_though_both_inputs_are_disordered(seed: int, commits: bool) -> None:
    dice, seen, versions = random.Random(seed), [], {}
    processor = pricing(seen, history=20)
    driver, machine = Driver(processor), machine_of(processor)

    def send(topic: Topic[Any, Any], value: bytes | None, key: bytes, at_ms: int) -> None:
        if commits:
            return driver.send(topic, value, key, timestamp_ms=at_ms)
        for name in processor.sources:
            machine.on_fetched(name, Fetched([RawRecord(0, at_ms, key, value)] * (name == topic.name), 1, 0, True))
        return work(machine)

    for now_ms in range(20, 170):
        key, at_ms = dice.choice(KEYS), now_ms + dice.randint(-19, 30)
        versions[at_ms, key] = dice.choice([None, b"", b"%d" % now_ms, b"%d" % now_ms])
        send(PRICES, versions[at_ms, key], key, at_ms)
        key, at_ms = dice.choice(KEYS), now_ms - dice.randint(0, 20)
        send(ORDERS, b"", key, at_ms)
        then = {key: value for (from_ms, key), value in sorted(versions.items()) if from_ms <= at_ms}
        assert seen.pop() == (then.get(key), sorted(item for item in then.items() if item[1] is not None))
        if now_ms % 50 == 0:
            driver.crash()


@pytest.mark.parametrize(
    ("options", "price"),
    [({}, b"9"), ({"history": 1}, b"1"), ({"history": 1, "time": lambda price: 10 - int(price.value)}, b"9")],
)
def test_only_a_plain_look_up_sees_a_later_value(options: dict[str, Any], price: bytes) -> None:
    driver = Driver(pricing(seen := [], **options))
    for value, key, at_ms in ((b"1", b"a", 1), (b"9", b"a", 9), (None, b"b", 9)):
        driver.send(PRICES, value, key, timestamp_ms=at_ms)
    driver.send(ORDERS, b"", b"a", timestamp_ms=5)
    assert seen[0][0] == price


def test_old_versions_are_deleted_and_a_changed_history_gives_no_wrong_answer() -> None:
    driver = Driver(pricing(seen := [], history=DAY))
    for history, value, at_ms in ((DAY, b"1", 0), (DAY, b"2", 10), (5, None, 20)):
        driver.processor = pricing(seen, history=history)
        driver.crash()
        driver.send(PRICES, value, b"a", timestamp_ms=at_ms)
    driver.send(ORDERS, b"", b"a", timestamp_ms=25)
    rows = {record.key: record.value for record in driver.output(Topic("p-history-of-prices-changelog"))}
    assert (seen, list(rows.values())) == ([(None, [])], [None] * 3)
    driver.processor = pricing(seen, history=DAY)
    driver.crash()
    with pytest.raises(ProcessingError, match="goes back to the time 20, but the look-up is for 19"):
        driver.send(ORDERS, b"", b"a", timestamp_ms=19)


@pytest.mark.parametrize("options", [{"history": 0.5}, {"history": DAY, "everywhere": True}])
def test_a_wrong_history_is_refused(options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="history"):
        pricing([], **options)


@pytest.mark.second_tier
def test_a_table_is_read_again_when_it_gets_a_history_or_a_repartition(scene: Scene) -> None:
    prices, orders = (Topic(f"{scene.name}-{name}", key=str, value=int) for name in ("prices", "orders"))
    scene.create(prices, orders, partitions=2)
    for at_ms in (9, 1, 7):
        scene.send(prices, "abcd", at_ms, timestamp_ms=at_ms)

    def prices_seen(*repartitions: str, **options: Any) -> list[Any]:
        processor, seen = Processor(scene.name), []
        for topic in [processor.repartition(prices, name=name) for name in repartitions] or [prices]:
            table = processor.table_of(topic, **options)
        processor.on(orders)(lambda order, task: seen.append(table.get(order.key)))
        scene.send(orders, "abcd", 0, timestamp_ms=5)
        scene.run(processor)
        return seen

    assert prices_seen() == [None] * 4
    assert prices_seen(history=DAY) == prices_seen("moved", history=DAY) == [1] * 4
    with pytest.raises(StreamsError, match="cannot fill a new table"):
        prices_seen("moved", "more", history=DAY)

"""A processor's handler rejects its record, or asks for it again later. Both override ``on_error``."""

from __future__ import annotations

from typing import Any

import pytest

from logeion import RejectError, RetryLaterError, Topic, streams
from logeion.streams import Driver, Processor, Record, Task, Tumbling
from logeion.wire.letter_topics import LETTER_BYTES
from tests.harness import in_process
from tests.harness.polling import until
from tests.streams.scene import Scene

with_each_policy = pytest.mark.parametrize("on_error", ["stop", "skip", "dead-letter:dead"])


class Till:
    """Adds each value to its key's total, and sets a timer. Then it raises what ``errors`` has for the value."""

    def __init__(self, name: str = "p", **options: Any) -> None:
        self.processor = Processor(name, idle=None, **options)
        self.source, self.sink = (Topic(f"{name}-{part}", key=str, value=int) for part in ("in", "out"))
        self.errors: dict[object, Exception] = {}
        self.calls: list[int] = []
        self.totals = self.processor.table("totals", key=str, value=int)
        self.timer = self.processor.timer("timer", key=str)(self.on_timer)
        self.processor.on(self.source)(self.on_record)

    def on_record(self, record: Record[str, int], task: Task) -> None:
        self.calls.append(record.value)
        self.totals[record.key] = total = self.totals.get(record.key, 0) + record.value
        task.send(self.sink, total, record.key)
        if record.value < 0:
            self.timer.set(record.key, 0)
        if record.value in self.errors:
            raise self.errors[record.value]

    def on_timer(self, key: str, task: Task) -> None:
        task.send(self.sink, 0, key)
        if "timer" in self.errors:
            raise self.errors["timer"]

    def drive(self, driver: Driver, *values: int) -> list[int]:
        for value in values:
            driver.send(self.source, value, "a")
        return [record.value for record in driver.output(self.sink)]


@with_each_policy
def test_a_rejected_record_or_timer_leaves_only_a_letter(on_error: str) -> None:
    driver = Driver((till := Till(on_error=on_error)).processor)
    till.errors[-2] = RejectError("no stock")
    assert till.drive(driver, 1, -2, 4) == [1, 5]
    till.errors["timer"] = RejectError()
    assert till.drive(driver, -1, 8) == [1, 5, 4, 12]
    driver.crash()
    letters = driver.output(Topic(on_error.partition(":")[2] or "dlq.p"))
    assert [(letter.value, dict(letter.headers)["logeion.dead-letter.error"]) for letter in letters] == [
        (b"-2", b"p-in[0] offset 1: no stock"),
        (None, b"p-timer-changelog[0] key b'a': RejectError"),
    ]
    assert (driver.table(till.totals), driver.counts.failed) == ({"a": 12}, 2)


def test_a_reader_of_its_own_letters_makes_no_further_ones() -> None:
    processor, letters, calls = Processor("p"), Topic("dlq.p"), []

    @processor.on(letters)
    def reject(record: Record[bytes, bytes], task: Task) -> None:
        calls.append(record.offset)
        if len(calls) < 10:
            raise RejectError

    with pytest.raises(streams.ProcessingError):
        Driver(processor).send(letters, b"letter")
    assert calls == [0]


@with_each_policy
@pytest.mark.parametrize(("failing", "before"), [(-2, [1]), ("timer", [1, -1])])
def test_after_later_the_task_waits_and_repeats_the_call(
    on_error: str, failing: object, before: list[int], caplog: pytest.LogCaptureFixture
) -> None:
    driver = Driver((till := Till(on_error=on_error)).processor)
    till.errors[failing] = RetryLaterError("429", after=10)
    assert till.drive(driver, 1, -2, 4) == before
    driver.advance(10_000)
    driver.crash()
    till.errors.clear()
    driver.advance(9_999)
    assert till.drive(driver) == before and caplog.text.count("waits for 10 s at p-") == 1
    driver.advance(1)
    assert till.drive(driver) == [1, -1, 0, 3]
    assert (driver.counts.failed, driver.output(Topic("dead")), driver.output(Topic("dlq.p"))) == (0, [], [])


@pytest.mark.parametrize("place", ["time", "by", "window"])
def test_later_may_come_from_any_function_of_the_program(place: str) -> None:
    def ask(name: str, result: Any) -> Any:
        if name in down:
            raise RetryLaterError(after=1)
        return result

    processor, source, down, totals = Processor("p", on_error="skip"), Topic("in", key=str, value=int), {place}, []
    processor.window(
        "sum",
        processor.repartition(source, by=lambda record: ask("by", "all")),
        Tumbling(10, grace=0),
        start=0,
        time=lambda record: ask("time", record.value),
        to=lambda window, task: totals.append(ask("window", window.value)),
    )(int.__add__)
    driver = Driver(processor)
    for value in (1, 2, 30):
        driver.send(source, value, "a")
    assert totals == []
    down.clear()
    driver.advance(1000)
    assert (totals, driver.counts.failed) == ([3], 0)


@pytest.mark.second_tier
def test_the_commands_show_and_redrive_a_rejected_record(scene: Scene) -> None:
    till = Till(scene.name)
    scene.create(till.source, till.sink)
    till.errors[-2] = RejectError("no stock")
    for value in (1, -2, 4):
        scene.send(till.source, "a", value)
    assert (scene.run(till.processor).failed, scene.values(till.sink, 2)) == (1, [1, 5])
    assert [(its.offset, its.reason, its.exception) for its in scene.admin.dead_letters(scene.name)] == [
        (1, "no stock", "")
    ]
    assert "no stock" in in_process.run("group", "letters", scene.name, "-b", scene.bootstrap)
    till.errors.clear()
    assert scene.admin.redrive(scene.name).sent == {till.source.name: 1}
    scene.run(till.processor)
    assert scene.values(till.sink, 4) == [1, 5, 3, 0]


@pytest.mark.second_tier
def test_a_topic_of_letters_that_was_deleted_is_made_again(scene: Scene) -> None:
    till, letters = Till(scene.name), Topic(f"dlq.{scene.name}")
    scene.create(till.source, till.sink)
    till.errors[2] = RejectError()
    process = scene.start(till.processor)
    for count in (1, 2):
        for value in (2, 1):
            scene.send(till.source, "a", value)
        scene.read(till.sink, count)
        assert scene.values(letters, 1) == [b"2"]
        configs = {its.name: its.value for its in scene.admin.topic_configs(letters.name)}
        assert configs["max.message.bytes"] == str(LETTER_BYTES)
        scene.admin.delete_topic(letters.name)
    assert process.stop().failed == 2


@pytest.mark.second_tier
def test_the_offset_stays_before_a_record_whose_letter_is_refused(scene: Scene) -> None:
    till = Till(scene.name)
    scene.create(till.source, till.sink, letters := Topic(f"dlq.{scene.name}"))
    scene.admin.alter_topic(letters.name, set_values={"max.message.bytes": "100"})
    till.errors[1] = RejectError()
    scene.send(till.source, "a", 1)
    with pytest.raises(streams.StreamsError, match="cannot commit"):
        scene.run(till.processor)
    assert not any(scene.admin.group_offsets(scene.name).values())


@pytest.mark.second_tier
def test_later_stops_only_its_task_and_a_run_to_the_end_raises_it(scene: Scene) -> None:
    till = Till(scene.name, on_error="skip", check_keys=False)
    scene.create(till.source, till.sink, partitions=2)
    till.errors[2] = RetryLaterError(after=0.1)
    for value in (1, 2, 4):
        scene.send(till.source, "a", value, partition=0)
    with pytest.raises(streams.ProcessingError, match=r"offset 1: RetryLaterError.*again later"):
        scene.run(till.processor)
    process = scene.start(till.processor)
    until(lambda: till.calls.count(2) >= 3, 60)
    scene.send(till.source, "b", 10, partition=1)
    assert sorted(scene.values(till.sink, 2)) == [1, 10]
    till.errors.clear()
    assert sorted(scene.values(till.sink, 4)) == [1, 3, 7, 10]
    assert process.stop().failed == 0

"""Windows, tables and marks under a wall clock that is ahead or behind for a while."""

from __future__ import annotations

from itertools import count
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion import Topic
from logeion.streams import DAY, HOUR, MINUTE, SECOND, Driver, Hopping, Processor, Session, Tumbling
from logeion.streams.state.clock_steps import SETTLE_S, ClockSteps
from logeion.streams.state.emitted import RANGES_MAX, Emitted
from logeion.streams.state.stream_time import MARK_HEADER, Mark, StreamTime, Times
from logeion.streams.task.inputs import Fetched
from logeion.wire.records import Record as RawRecord
from tests.streams.test_machine import machine_of, work

IN, OUT = (Topic(name, key=str, value=int) for name in ("in", "out"))
YEAR = 365 * DAY
KINDS = [
    Tumbling(MINUTE, grace=0),
    Hopping(2 * MINUTE, MINUTE, grace=0),
    Session(MINUTE, grace=0),
    Tumbling(DAY, grace=0, zone="Europe/Berlin"),
]


def make_processor(kind: Any, *, repartition: bool = False) -> Processor:
    processor = Processor("p")
    merge = {"merge": int.__add__} if isinstance(kind, Session) else {}
    processor.window("w", processor.repartition(IN) if repartition else IN, kind, start=0, to=OUT, **merge)(int.__add__)
    return processor


@pytest.mark.second_tier
@pytest.mark.parametrize("kind", KINDS, ids=repr)
@pytest.mark.parametrize("step_ms", [YEAR, -YEAR])
@pytest.mark.parametrize("records_meanwhile", [0, 10])
@pytest.mark.parametrize("restart", [False, True])
def test_windows_go_on_after_a_wrong_clock(kind: Any, step_ms: int, records_meanwhile: int, restart: bool) -> None:
    driver = Driver(make_processor(kind, repartition=restart))
    for _ in range(2 * RANGES_MAX):
        driver.advance(3 * DAY)
        driver.send(IN, 1, "before")
    driver.advance(step_ms)
    for _ in range(records_meanwhile):
        driver.send(IN, 1, "meanwhile")
        driver.advance(5 * MINUTE)
    driver.advance(DAY - step_ms)
    if restart:
        driver.crash()
    for _ in range(3):
        driver.send(IN, 1, "after")
    driver.advance(2 * DAY)
    totals = [record.value for record in driver.output(OUT) if record.key == "after"]
    assert totals == [3] * (2 if isinstance(kind, Hopping) else 1)


@pytest.mark.second_tier
@settings(max_examples=60)
@given(
    st.sampled_from(KINDS),
    st.lists(st.tuples(st.integers(-6, 6), st.sampled_from([MINUTE, DAY]), st.booleans()), min_size=15, max_size=30),
)
def test_no_window_is_emitted_twice_however_the_clock_jumps(kind: Any, steps: list[tuple[int, int, bool]]) -> None:
    driver = Driver(make_processor(kind))
    first_ms = driver.now_ms
    for number, unit_ms, crashes in steps:
        driver.advance(first_ms + 3 * number * unit_ms - driver.now_ms)
        driver.send(IN, 1, "a")
        if crashes:
            driver.crash()
    driver.advance(YEAR)
    windows = [tuple(record.headers) for record in driver.output(OUT)]
    assert len(set(windows)) == len(windows)
    if not isinstance(kind, Hopping):
        assert sum(record.value for record in driver.output(OUT)) + driver.counts.late == len(steps)


def test_the_backlog_after_a_wrong_clock_counts_and_one_warning_names_the_clock(caplog: Any) -> None:
    driver = Driver(make_processor(Tumbling(MINUTE, grace=0)))
    driver.send(IN, 1, "a")
    driver.advance(YEAR)
    driver.advance(HOUR - YEAR)
    for minutes in (50, 30, 0):
        driver.send(IN, minutes, "a", timestamp_ms=driver.now_ms - minutes * MINUTE)
    assert [record.value for record in driver.output(OUT)] == [1, 50, 30]
    assert ["ahead of the clock by 364 days" in text for text in caplog.messages] == [True]


def test_a_row_that_is_written_under_a_clock_behind_gets_its_whole_ttl() -> None:
    processor = Processor("p")
    table = processor.table("t", key=str, value=int, ttl=DAY)
    processor.on(IN)(lambda record, task: table.__setitem__(record.key, record.value))
    driver = Driver(processor)
    for key, step_ms in (("a", -YEAR), ("b", YEAR), ("c", HOUR)):
        driver.send(IN, 1, key)
        driver.advance(step_ms)
    assert sorted(driver.table(table)) == ["a", "b", "c"]
    driver.advance(DAY)
    assert not driver.table(table)


@pytest.mark.parametrize(("lasts_s", "closed"), [(int(SETTLE_S) - 1, 0), (int(SETTLE_S) + 1, 1)])
def test_idle_follows_a_step_of_the_clock_only_once_it_has_lasted(lasts_s: int, closed: int) -> None:
    machine, steps = machine_of(make_processor(Tumbling(DAY, grace=0))), ClockSteps(0, 0)
    machine.on_fetched("in", Fetched([RawRecord(0, 0, b"a", b"1")], 1, 0, True))
    for second in range(100):
        wall_ms = second * SECOND + (YEAR if 0 <= second - 30 < lasts_s else 0)
        machine.doubts_clock = steps.check_for_clock_jump(wall_ms, second)
        work(machine, wall_ms)
    assert len(machine.uncommitted_outputs) == closed


def test_other_processors_are_not_told_a_time_that_is_ahead_of_the_clock() -> None:
    time = StreamTime(Times(YEAR, YEAR, record_ms=HOUR), None, [])
    assert [time.time_for_downstream(wall_ms) for wall_ms in (YEAR, DAY, 0)] == [YEAR, HOUR, -1]


@pytest.mark.parametrize("idle", [False, True])
def test_a_mark_from_a_wrong_clock_does_not_make_the_backlog_behind_it_late(idle: bool) -> None:
    driver = Driver(make_processor(Tumbling(MINUTE, grace=0)))
    old_ms = driver.now_ms - HOUR
    for mark in (Mark("feeder", 0, 1, old_ms + YEAR, idle), Mark("feeder", 0, 1, driver.now_ms, idle)):
        driver.send(IN, 1, "a", timestamp_ms=old_ms)
        driver.send(IN, headers=[(MARK_HEADER, msgspec.json.encode(mark))])
    assert [record.value for record in driver.output(OUT)] == [2]


@pytest.mark.parametrize("idle", [False, True])
@pytest.mark.parametrize("ahead_ms", [10 * MINUTE, YEAR])
def test_a_mark_from_a_wrong_clock_lets_no_input_overtake_another(ahead_ms: int, idle: bool) -> None:
    processor, seen = make_processor(Tumbling(MINUTE, grace=0)), []
    for topic in (IN, Topic("other", key=str, value=int)):
        processor.on(topic)(lambda record, task: seen.append(record.offset))
    machine = machine_of(processor)
    headers = [(MARK_HEADER, msgspec.json.encode(Mark("feeder", 0, 1, DAY + ahead_ms, idle)))]
    for name, marks, minutes in (("in", [RawRecord(0, 0, None, None, headers)], (10, 30)), ("other", [], (20, 40))):
        backlog = [RawRecord(minute, minute * MINUTE, b"a", b"1") for minute in minutes]
        machine.on_fetched(name, Fetched(marks + backlog, 50, 0, True))
    work(machine, DAY)
    assert (seen, machine.late_record_stats[0]) == ([10, 20, 30, 40], 0)


@pytest.mark.parametrize("fetches", [[[10, YEAR, YEAR, 30]], [[YEAR, 10, YEAR, 30]], [[10, YEAR], [30]]], ids=str)
@pytest.mark.parametrize("time", [None, lambda record: record.value], ids=["timestamp", "function"])
def test_a_future_event_time_lets_no_input_overtake_another(fetches: list[list[int]], time: Any) -> None:
    processor, seen, offsets = Processor("p"), [], count()
    for topic in (IN, OUT):
        processor.on(topic, time=time)(lambda record, task: seen.append(record.value))
    machine = machine_of(processor)
    for name, times in [("out", [20, 40]), *(("in", times) for times in fetches)]:
        records = [RawRecord(next(offsets), 0 if time else at, b"a", b"%d" % at) for at in times]
        machine.on_fetched(name, Fetched(records, records[-1].offset + 1, int(times in fetches[:-1]), True))
        work(machine, DAY)
    assert [at for at in seen if at != YEAR] == [10, 20, 30, 40]
    assert len(seen) == next(offsets)


def test_a_run_of_future_event_times_waits_for_a_table_and_is_decoded_at_most_twice() -> None:
    processor, seen, decoded = Processor("p"), [], []
    table = processor.table_of(OUT)
    on_record = processor.on(IN, time=lambda record: decoded.append(record.offset) or YEAR)
    on_record(lambda record, task: seen.append(table["a"]))
    machine = machine_of(processor)
    machine.on_fetched("out", Fetched([RawRecord(0, HOUR, b"a", b"7")], 1, 0, True))
    machine.on_fetched("in", Fetched([RawRecord(offset, 0, b"a", b"1") for offset in range(250)], 250, 1, True))
    work(machine, DAY)
    assert seen == [7] * 250
    assert len(decoded) <= 500


def test_marks_count_once_they_have_been_a_little_ahead_for_a_minute() -> None:
    time, reached = StreamTime(Times(), None, ["in"]), []
    for wall_ms in (DAY, DAY + 59 * SECOND, DAY + MINUTE):
        time.on_upstream_watermark("in", Mark("feeder", 0, 1, wall_ms + 10 * MINUTE, False), wall_ms)
        reached.append(time.now_ms)
    assert reached == [-1, -1, DAY + MINUTE]


def test_all_windows_before_a_checkpoint_of_an_earlier_release_count_as_emitted() -> None:
    time = StreamTime(msgspec.convert({"stream_ms": YEAR, "highest_ms": YEAR}, Times), None, [])
    time.init_emitted_ranges("w")
    time.observe_event_time(DAY, DAY)
    assert [time.emitted["w"].may_have_been_emitted(at_ms) for at_ms in (DAY, YEAR, YEAR + 1)] == [True, True, False]


def test_the_emitted_windows_take_bounded_room() -> None:
    emitted = Emitted()
    for hour in range(1000):
        emitted.add_window(hour * HOUR, hour * HOUR)
    assert len(emitted.ranges) == RANGES_MAX

"""Tables, timers, look-ups, errors and time, without a broker."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion import ConfigError, Topic, streams
from logeion.streams import MINUTE, SECOND, Driver, Processor, Record, Task, Tumbling
from logeion.streams.machine import Machine
from logeion.streams.state import rows, store
from logeion.streams.state.stored_schemas import Schemas
from logeion.streams.state.stream_time import MARK_HEADER, Mark, StreamTime, Times
from logeion.streams.task.changelogs import load_checkpoint
from logeion.streams.task.inputs import Fetched
from logeion.wire.records import Record as RawRecord
from tests.streams.programs import PAY_MS, Counter, Order, Shop

IN, OUT = Topic("in", key=str, value=int), Topic("out", key=str, value=int)


def values(driver: Driver, topic: Topic[Any, Any]) -> list[Any]:
    return [record.value for record in driver.output(topic)]


def with_table(handler: Callable[[Any, Record[str, int], Task], object], value: Any = int, **options: Any) -> Any:
    processor = Processor("p")
    table = processor.table("t", key=str, value=value, **options)
    processor.on(IN)(lambda record, task: handler(table, record, task))
    return Driver(processor), table


def machine_of(processor: Processor, partition: int = 0, partitions: int = 1) -> Machine:
    file = store.Store(":memory:", processor.changelogs)
    starts = {name: (0, source.topic.read) for name, source in processor.sources.items()}
    return Machine(
        processor,
        partition,
        partitions,
        (Schemas(file, processor.checkpoints),) * 2,
        load_checkpoint(processor, file),
        starts,
    )


def work(machine: Machine, wall_ms: int = 10**12) -> None:
    machine.process_records_and_timers(wall_ms, rows.NEVER, lambda: False)


# Tables


def test_a_table_survives_a_crash_and_its_changelog_is_a_typed_topic() -> None:
    counter = Counter()
    driver = Driver(counter.processor, partitions=2)
    for key in "abca":
        driver.send(counter.source, "", key)
        driver.crash()
    assert driver.table(counter.counts) == {"a": 2, "b": 1, "c": 1}
    assert values(driver, counter.sink) == values(driver, counter.counts.topic) == [1, 1, 1, 2]


def test_only_an_assignment_changes_a_table() -> None:
    def handle(table: Any, record: Record[str, int], task: Task) -> None:
        if record.key not in table:
            table[record.key] = mine = [1]
            mine.append(2)
        table[record.key].append(3)

    driver, table = with_table(handle, list[int])
    driver.send(IN, 0, "a")
    assert driver.table(table) == {"a": [1]}


def test_items_show_the_store_and_the_changes_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "PAGE_ROWS", 2)

    def handle(table: Any, record: Record[str, int], task: Task) -> None:
        table[record.key] = record.value
        if record.key == "b":
            del table["c"]
            table["d"] = 9
            seen.extend(table.items())
            assert list(table) == [key for key, _ in seen]

    seen: list[tuple[str, int]] = []
    driver, _ = with_table(handle)
    for key in ("e", "", "c", "d", "a", "b"):
        driver.send(IN, 1, key)
    assert seen == [("", 1), ("a", 1), ("b", 1), ("d", 9), ("e", 1)]


def test_ttl_writes_tombstones() -> None:
    driver, table = with_table(lambda table, record, task: table.__setitem__(record.key, 1), ttl=100)
    for key, at_ms in (("a", 0), ("b", 10), ("a", 50), ("c", 110)):
        driver.send(IN, 0, key, timestamp_ms=at_ms)
        driver.crash()
    assert driver.table(table) == {"a": 1, "c": 1}
    assert [record.key for record in driver.output(table.topic.with_tombstones()) if record.value is None] == ["b"]


@pytest.mark.parametrize(
    ("kind", "value", "said"),
    [
        (float, math.nan, "cannot hold nan"),
        (Order, Order("x"), "cannot hold Order"),
        (int, None, "cannot hold None"),
        pytest.param(bytes, bytes(1 << 20), "may have at most", id="large"),
    ],
)
def test_a_value_that_could_not_be_read_again_fails_its_own_call(kind: type, value: object, said: str) -> None:
    driver, _ = with_table(lambda table, record, task: table.__setitem__(record.key, value), kind)
    with pytest.raises(streams.ProcessingError, match=said):
        driver.send(IN, 0, "a")


def test_a_key_that_two_tasks_have_is_not_shown_as_one() -> None:
    counter = Counter(check_keys=False)
    driver = Driver(counter.processor, partitions=2)
    for partition in (0, 1):
        driver.send(counter.source, "", "all", partition=partition)
    with pytest.raises(streams.StreamsError, match="several tasks"):
        driver.table(counter.counts)


def test_a_table_outside_a_handler_names_the_view() -> None:
    with pytest.raises(streams.StreamsError, match=r"streams\.view"):
        Counter().counts.get("a")


# Timers, look-ups and joins


@pytest.mark.parametrize("everywhere", [False, True])
def test_two_streams_meet_by_a_table_and_a_timer(everywhere: bool) -> None:
    shop = Shop(everywhere=everywhere)
    driver = Driver(shop.processor)
    for key in "abc":
        driver.send(shop.users, key.upper(), key, timestamp_ms=0)
        driver.send(shop.orders, Order(2.5), key, timestamp_ms=1)
    driver.send(shop.users, None, "c", timestamp_ms=2)
    driver.send(shop.payments, 2.5, "a", timestamp_ms=PAY_MS)
    driver.crash()
    driver.send(shop.payments, 2.5, "b", timestamp_ms=PAY_MS + 1)  # the timer comes before this record
    assert [(record.value, record.timestamp_ms) for record in driver.output(shop.reminders)] == [
        ("B owes 2.5", PAY_MS + 1),
        ("nobody owes 2.5", PAY_MS + 1),
    ]
    assert driver.table(shop.unpaid) == {}


def test_a_timer_by_the_wall_clock_fires_without_a_record() -> None:
    processor = Processor("p", idle=None)
    processor.on(IN)(lambda record, task: tick.set(record.key, task.wall_time_ms + 10))

    @processor.timer("tick", key=str, clock="wall")
    def tick(key: str, task: Task) -> None:
        task.send(OUT, task.time_ms, key)
        tick.set(key, task.time_ms + 10)

    driver = Driver(processor, now_ms=100)
    driver.send(IN, 0, "a", timestamp_ms=0)
    driver.advance(9)
    assert values(driver, OUT) == []
    driver.crash()
    driver.advance(21)
    assert values(driver, OUT) == [110, 120, 130]


@pytest.mark.second_tier
@settings(max_examples=40)
@given(st.lists(st.tuples(st.sampled_from("abcdefghijkl"), st.none() | st.integers(0, 9), st.booleans()), min_size=20))
def test_rows_are_due_in_order_whatever_is_saved_and_paged(steps: list[tuple[str, int | None, bool]]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store, "PAGE_ROWS", 1)
        patch.setattr(rows, "PAGE_ROWS", 1)
        file, model = store.Store(":memory:", ["t"]), {}
        kept = rows.Rows("t", file)
        for name, due, commits in steps:
            key = kept.next_due_time_and_key()[1] if due is None else name.encode()
            kept.put(key, store.ABSENT if due is None else (b"", due))
            model[key] = due
            if commits:
                file.write_rows_and_offsets({"t": kept.changed}, {})
                kept.on_committed()
            due_rows = [(due, key) for key, due in model.items() if due is not None]
            assert kept.next_due_time_and_key() == min(due_rows, default=(rows.NEVER, b""))
        file.close()


def test_a_task_takes_the_oldest_record_and_waits_for_an_input_that_lags() -> None:
    processor, names, seen = Processor("p"), Topic("names", key=str, value=int), []
    for topic in (IN, OUT):
        processor.on(topic)(lambda record, task: seen.append((record.timestamp_ms, table.get("k"))))
    table = processor.table_of(names)
    machine = machine_of(processor)

    def arrive(topic: str, *times: int, lag: int = 0) -> None:
        records = [RawRecord(at, at, b"k", b"%d" % at) for at in times]
        machine.on_fetched(topic, Fetched(records, times[-1] + 1, lag, True))
        work(machine)

    arrive("in", 1, 4, 6)
    arrive("names", 4)
    assert seen == []
    arrive("out", 2, lag=1)
    assert seen == [(1, None), (2, None)]
    arrive("out", 5)
    assert seen[2:] == [(4, 4), (5, 4), (6, 4)]


# Errors


def test_a_failed_record_stops_at_its_offset_after_those_before_are_committed() -> None:
    counter = Counter()
    driver = Driver(counter.processor)
    driver.send(counter.source, "", "a")
    for attempt in (lambda: driver.send(counter.source, "bad", "a"), driver.crash):
        with pytest.raises(streams.ProcessingError, match=r"count-in\[0\] offset 1: ValueError: a bad") as raised:
            attempt()
        assert (raised.value.topic, raised.value.partition, raised.value.offset) == ("count-in", 0, 1)
        assert isinstance(raised.value.__cause__, ValueError)
    assert (driver.table(counter.counts), values(driver, counter.sink)) == ({"a": 1}, [1])


@pytest.mark.parametrize("on_error", ["skip", "dead-letter:dead"])
def test_a_failed_call_leaves_no_write_timer_or_output(on_error: str) -> None:
    counter = Counter(on_error=on_error)
    again = counter.processor.timer("again", key=str)(lambda key, task: task.send(counter.sink, -1))

    @counter.processor.on(counter.source)
    def second(record: Record[str, str], task: Task) -> None:
        if record.value == "worse":
            again.set(record.key, 0)
            raise KeyError("worse")

    driver = Driver(counter.processor)
    for value in ("", "bad", "worse", None, ""):
        driver.send(counter.source, value, "a", headers=[("h", b"1")])
    assert (driver.table(counter.counts), values(driver, counter.sink)) == ({"a": 2}, [1, 2])
    assert (driver.counts.records, driver.counts.failed) == (5, 3)
    letters = [(record.value, dict(record.headers)) for record in driver.output(Topic("dead"))]
    assert [(value, headers["h"], headers["logeion.dead-letter.offset"]) for value, headers in letters] == (
        [] if on_error == "skip" else [(b"bad", b"1", b"1"), (b"worse", b"1", b"2"), (None, b"1", b"3")]
    )


def test_an_output_that_is_too_large_fails_its_own_call_and_the_letter_names_the_place() -> None:
    processor, source = Processor("p", on_error="dead-letter:dead"), Topic("in")
    processor.on(source)(lambda record, task: task.send(Topic("out"), record.value))
    driver = Driver(processor)
    driver.send(source, bytes(1 << 20))
    (letter,) = driver.output(Topic("dead"))
    assert (letter.value, dict(letter.headers)["logeion.dead-letter.offset"]) == (None, b"0")


def test_a_letter_leaves_out_the_secrets_of_an_address_in_the_error() -> None:
    processor, source = Processor("p", on_error="dead-letter:dead"), Topic("in")
    processor.on(source)(lambda record, task: int("https://shop:secret@prices.example/cup?key=secret"))
    driver = Driver(processor)
    driver.send(source, b"cup")
    (letter,) = driver.output(Topic("dead"))
    assert dict(letter.headers)["logeion.dead-letter.error"].endswith(b"'https://prices.example/cup'")


def test_a_topics_own_policy_decides_about_what_cannot_be_decoded() -> None:
    processor = Processor("p")
    processor.on(Topic("in", value=int, on_decode_error="dead-letter:dead"))(lambda record, task: None)
    driver = Driver(processor)
    driver.send(Topic("in"), b"no number")
    assert values(driver, Topic("dead")) == [b"no number"]


@pytest.mark.parametrize("on_error", ["stop", "skip"])
def test_a_failed_timer_stays_only_if_it_stops_the_processor(on_error: str) -> None:
    processor, broken = Processor("p", on_error=on_error), [True]
    timer = processor.timer("t", key=str)(lambda key, task: task.send(OUT, 1 // (not broken), key))
    processor.on(IN)(lambda record, task: timer.set(record.key, 0))
    driver = Driver(processor)
    if on_error == "stop":
        with pytest.raises(streams.ProcessingError, match=r"p-t-changelog\[0\] key b'a': ZeroDivisionError"):
            driver.send(IN, 0, "a")
    else:
        driver.send(IN, 0, "a")
    broken.clear()
    driver.crash()
    assert values(driver, OUT) == ([1] if on_error == "stop" else [])


def version(key: type = str, value: type = int, size: int = 10, source: Topic[Any, Any] = IN) -> Processor:
    processor = Processor("p", on_error="skip")
    table = processor.table("t", key=key, value=value)
    processor.on(source)(lambda record, task: table.__setitem__("a", table.get("a", 1)))
    processor.window("w", source, Tumbling(size), start=0, to=OUT)(max)
    return processor


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"key": int}, "was a table with keys of str, and is now a table with keys of int"),
        ({"size": 20}, r"was Tumbling\(size=10"),
        ({"source": OUT}, "first input"),
        ({"value": Order}, "cannot be decoded"),
    ],
)
def test_a_version_that_does_not_fit_the_state_stops_whatever_the_policy(change: dict[str, Any], said: str) -> None:
    driver = Driver(version())
    driver.send(IN, 0, "a")
    driver.processor = version(**change)
    with pytest.raises(streams.StreamsError, match=said):
        driver.crash()
        driver.send(IN, 0, "a")


def test_a_key_with_one_more_field_is_another_type() -> None:
    driver = Driver(version(key=msgspec.defstruct("Key", [("a", int)])))
    driver.processor = version(key=msgspec.defstruct("Key", [("a", int), ("b", int, 0)]))
    with pytest.raises(streams.StreamsError, match=r"Key\(a\), and is now a table with keys of Key\(a, b\)"):
        driver.crash()


def test_an_older_version_keeps_the_offset_of_an_input_that_it_does_not_know() -> None:
    older, newer, seen = version(), version(), []
    newer.on(Topic("more"))(lambda record, task: seen.append(record.offset))
    driver = Driver(newer)
    driver.send(Topic("more"), b"")
    for driver.processor in (older, newer):
        driver.crash()
        driver.send(IN, 0, "a")
    assert seen == [0]


async def waiting(record: object, task: object) -> None: ...


@pytest.mark.parametrize(
    ("define", "said"),
    [
        (lambda p: Processor("a b"), "part of a topic's name"),
        (lambda p: Processor("a", on_error="dead-letter"), "on_error"),
        (lambda p: Processor("a", idle=-1), "idle"),
        (lambda p: p.table("T", key=str, value=int), "named 'T' already"),
        (lambda p: p.table("u", key=str, value=int, ttl=1.5), "whole milliseconds"),
        (lambda p: p.on(IN)(waiting), "without async"),
        (lambda p: p.on(IN)(lambda record: None), r"function of \(record, task\)"),
        (lambda p: p.on("in")(print), r"write Topic\('in'"),
        (lambda p: p.on(Topic("in"))(print), "the same types"),
        (lambda p: p.table_of(IN), "uses topic 'in' already"),
        (lambda p: p.feeds(IN), "uses topic 'in' already"),
        (lambda p: p.timer("u", key=str, clock="sun"), "clock"),
        (lambda p: p.window("u", IN, Tumbling(1), start=[], to=OUT), "value="),
        (lambda p: p.window("u", IN, streams.Session(1), start=0, to=OUT)(max), "merge="),
        (lambda p: streams.Hopping(5, 10), "size=5"),
        (lambda p: Driver(Processor("a")), "reads nothing"),
        (lambda p: Driver(p).send(OUT, 1), "does not read"),
    ],
)
def test_a_wrong_definition_is_refused_at_once(define: Callable[[Processor], object], said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        define(version())


# Time


@pytest.mark.parametrize(("idle", "closed"), [(10.0, [1.0]), (None, [])])
def test_the_last_window_of_a_silent_input_closes_by_the_clock(idle: float | None, closed: list[float]) -> None:
    shop = Shop(idle=idle)
    driver = Driver(shop.processor)
    driver.send(shop.orders, Order(1), "a", timestamp_ms=0)
    driver.advance(10 * SECOND + 30 * SECOND)
    driver.crash()  # the time so far is kept, and the wait begins again
    driver.advance(10 * SECOND + 35 * SECOND - 1)
    assert values(driver, shop.sales) == []
    driver.advance(1)
    assert values(driver, shop.sales) == closed


def test_time_stands_while_no_broker_confirms_the_end() -> None:
    processor = Processor("p", idle=1)
    processor.window("w", IN, Tumbling(10, grace=0), start=0, to=OUT)(max)
    machine = machine_of(processor)
    machine.on_fetched("in", Fetched([RawRecord(0, 0, b"a", b"1")], 1, 0, True))
    for wall_ms, fresh in ((0, True), (5000, False), (9000, True), (10_009, True)):
        machine.on_fetched("in", Fetched([], 1, 0, fresh))
        work(machine, wall_ms)
    assert machine.uncommitted_outputs == []
    work(machine, 10_010)
    assert len(machine.uncommitted_outputs) == 1


def test_one_record_fifty_minutes_ahead_makes_no_other_late() -> None:
    shop = Shop()
    driver = Driver(shop.processor)
    driver.send(shop.orders, Order(1), "fast", timestamp_ms=driver.now_ms + 50 * MINUTE)
    driver.send(shop.orders, Order(1), "a")
    driver.advance(10 * MINUTE)
    driver.send(shop.orders, Order(1), "a", timestamp_ms=driver.now_ms - 10 * MINUTE)
    assert (driver.counts.late, values(driver, shop.sales)) == (0, [])


def test_records_from_a_fast_clock_make_no_backlog_late() -> None:
    shop = Shop()
    driver = Driver(shop.processor)
    start_ms = driver.now_ms - 30 * MINUTE
    for number in range(4):
        driver.send(shop.orders, Order(1), "fast", timestamp_ms=driver.now_ms + 20 * MINUTE)
        driver.send(shop.orders, Order(1), "a", timestamp_ms=start_ms + number * MINUTE)
        driver.advance(MINUTE)
    assert (driver.counts.late, values(driver, shop.sales), values(driver, shop.reminders)) == (0, [1.0, 1.0], [])


def test_a_record_from_a_fast_clock_does_not_let_another_input_overtake_the_backlog() -> None:
    processor, seen = Processor("p"), []
    for topic in (IN, OUT):
        processor.on(topic)(lambda record, task: seen.append(record.timestamp_ms))
    machine = machine_of(processor)
    for topic, times in (("in", [streams.DAY, streams.DAY, 20]), ("out", [10, 30])):
        machine.on_fetched(topic, Fetched([RawRecord(0, at, b"a", b"1") for at in times], 3, 0, True))
    work(machine, 1000)
    assert seen == [10, streams.DAY, streams.DAY, 20, 30]


def test_time_follows_the_clock_when_all_records_have_been_ahead_for_a_minute() -> None:
    time, reached = StreamTime(Times(), None, []), []
    for wall_ms in (0, MINUTE - 1, MINUTE, MINUTE + 1):
        time.observe_event_time(wall_ms + 10 * SECOND, wall_ms)
        reached.append(time.now_ms)
    assert reached == [-1, -1, MINUTE, MINUTE + 1]


def test_the_window_of_a_first_record_from_a_fast_clock_closes_by_the_clock() -> None:
    shop = Shop(idle=10)
    driver = Driver(shop.processor)
    driver.send(shop.orders, Order(1), "fast", timestamp_ms=driver.now_ms + MINUTE)
    driver.advance(3 * MINUTE)
    assert values(driver, shop.sales) == [1.0]


@pytest.mark.parametrize(("feeds", "late"), [(True, 0), (False, 30)])
def test_records_with_a_new_key_wait_for_the_slowest_upstream_task(feeds: bool, late: int) -> None:
    upstream, downstream = Processor("up", idle=1), Processor("down", idle=None)
    upstream.on(IN)(lambda record, task: task.send(OUT, 1, "all"))
    if feeds:
        upstream.feeds(OUT)
    downstream.window("w", OUT, Tumbling(10, grace=0), start=0, to=IN)(lambda total, value: total + value)
    fast, slow, silent = (machine_of(upstream, task, 3) for task in range(3))
    reader, counts = machine_of(downstream), streams.Counts()

    def pass_on(machine: Machine, times: range, wall_ms: int) -> None:
        machine.on_fetched("in", Fetched([RawRecord(at, at, None, b"1") for at in times], len(times), 0, True))
        work(machine, wall_ms)
        records = [
            RawRecord(0, record.timestamp_ms, record.key, record.value, list(record.headers))
            for record in machine.uncommitted_outputs
        ]
        machine.on_committed(streams.Counts())
        reader.on_fetched("out", Fetched(records, 0, 0, True))
        work(reader)

    pass_on(fast, range(35), 1000)
    pass_on(slow, range(35), 1000)
    pass_on(silent, range(0), 1000)
    assert not (feeds and reader.uncommitted_outputs)
    pass_on(silent, range(0), 2001)
    assert [record.value for record in reader.outputs_without_late_letters] == [b"20" if feeds else b"10"] * 3
    assert len(reader.late_letters) == late
    reader.on_committed(counts)
    assert counts.late == late


def mark(time_ms: int, task: int = 0, tasks: int = 1, *, idle: bool = False, processor: str = "up") -> RawRecord:
    return RawRecord(headers=[(MARK_HEADER, msgspec.json.encode(Mark(processor, task, tasks, time_ms, idle)))])


@pytest.mark.parametrize("marks", [[mark(1000)], [mark(1000, 0, 2), mark(0, 1, 2, idle=True)]])
def test_a_mark_does_not_overtake_the_older_records_of_another_input(marks: list[RawRecord]) -> None:
    processor, counts = Processor("p"), streams.Counts()
    processor.on(OUT)(lambda record, task: None)
    processor.window("w", IN, Tumbling(10, grace=0), start=0, to=OUT)(max)
    machine = machine_of(processor)
    machine.on_fetched("out", Fetched(marks, 2, 0, True))
    machine.on_fetched("in", Fetched([RawRecord(0, 5, b"a", b"1")], 1, 0, True))
    work(machine)
    assert len(machine.uncommitted_outputs) == 1
    machine.on_committed(counts)
    assert counts.late == 0


@pytest.mark.parametrize("marks", [[mark(1000, 0, 2)], [mark(0, processor="slow"), mark(1000)]])
def test_the_mark_of_a_fast_task_does_not_pull_a_table_ahead_of_the_records(marks: list[RawRecord]) -> None:
    processor, seen = Processor("p"), []
    table = processor.table_of(OUT)
    processor.on(IN)(lambda record, task: seen.append(table[record.key]))
    machine = machine_of(processor)
    machine.on_fetched("out", Fetched([RawRecord(0, at, b"a", b"%d" % at) for at in (5, 500)], 2, 0, True))
    machine.on_fetched("in", Fetched([*marks, RawRecord(2, 10, b"a", b"1")], 3, 0, True))
    work(machine)
    assert seen == [5]


def test_a_task_that_waits_for_its_upstream_names_it_and_does_not_say_that_it_is_idle() -> None:
    processor = Processor("p", idle=1)
    processor.on(IN)(lambda record, task: None)
    processor.feeds(OUT)
    machine = machine_of(processor)
    machine.on_fetched("in", Fetched([mark(streams.DAY, 0, 2), mark(5, 1, 2)], 2, 0, True))
    for wall_ms in (streams.DAY, 2 * streams.DAY):
        work(machine, wall_ms)
    assert msgspec.json.decode(machine.uncommitted_outputs[-1].headers[0][1], type=Mark) == Mark(
        "p", 0, 1, 5, idle=False
    )
    assert machine.lagging_upstream_task == "task 1 of processor 'up', which feeds in"


def test_a_new_row_of_a_table_makes_no_old_record_late() -> None:
    shop = Shop()
    driver = Driver(shop.processor)
    driver.send(shop.users, "ada", "a")
    driver.send(shop.orders, Order(1), "a", timestamp_ms=0)
    assert driver.counts.late == 0


def test_a_false_mark_is_a_bad_record() -> None:
    driver = Driver(version())
    mark = msgspec.json.encode({"processor": "p", "task": 2, "tasks": 2, "time_ms": 0, "idle": False})
    driver.send(IN, headers=[("logeion.stream-time", mark)])
    assert driver.counts.failed == 1


def test_an_older_version_keeps_the_upstream_times_of_an_input_that_it_does_not_know() -> None:
    time = StreamTime(Times(5, 5, {"new feeder": [5]}), None, ["old"])
    time.observe_event_time(100, 1_000)
    assert (time.now_ms, time.times_for_checkpoint.upstream) == (100, {"new feeder": [5]})

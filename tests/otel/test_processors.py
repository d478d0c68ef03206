"""Spans and metrics of processors."""

from __future__ import annotations

import threading
from typing import Any

import pytest
from opentelemetry import trace

from logeion import Topic, streams
from logeion.client.producer.record_bytes import record_size_upper_bound
from logeion.streams.cluster.copies import Copy
from logeion.streams.draft import RECORD_BYTES_MAX
from tests.harness.polling import until
from tests.otel.watching import Watch
from tests.streams.conftest import scene as scene
from tests.streams.programs import PAY_MS, Counter, Order, Shop
from tests.streams.scene import WAIT_S, Scene
from tests.streams.test_broker import once_before

pytestmark = pytest.mark.second_tier

CONSUMED, FAILED, LAG = "messaging.client.consumed.messages", "logeion.client.failed", "logeion.client.lag"


def in_trace(number: int) -> list[tuple[str, bytes]]:
    return [("traceparent", b"00-%032x-%016x-01" % (number, number))]


def ids_in(record: Any) -> tuple[int, int]:
    (header,) = (value for name, value in record.headers if name == "traceparent")
    return int(header[3:35], 16), int(header[36:52], 16)


def errors_of(spans: list[Any]) -> dict[int, str | None]:
    return {span.context.trace_id: span.attributes.get("error.type") for span in spans}


def test_each_output_stays_in_the_trace_of_its_repartitioned_record(watch: Watch) -> None:
    source, sink, processor = Topic("in", key=int, value=int), Topic("out", value=int), streams.Processor("p")

    @processor.on(processor.repartition(source, by=lambda record: record.value % 7))
    def forward(record: Any, task: streams.Task) -> None:
        with watch.span("own"):
            task.send(sink, record.value, headers=record.headers if record.value % 2 else ())

    driver = streams.Driver(processor, 3)
    for number in range(1, 21):
        driver.send(source, number, number, headers=in_trace(number))
    parents = {(number, number) for number in range(1, 21)}
    for name in "process in", "own", "send out":
        spans = watch.ended(name, 20)
        assert {(span.parent.trace_id, span.parent.span_id) for span in spans} == parents
        parents = {(span.context.trace_id, span.context.span_id) for span in spans}
    assert {(record.value, ids_in(record)[1]) for record in driver.output(sink)} == parents
    assert {len(record.headers) for record in driver.output(Topic(processor.exchange))} == {0}
    assert trace.get_current_span() is trace.INVALID_SPAN


def test_a_failure_shows_only_its_type_and_its_dead_letter_stays_in_the_trace(watch: Watch) -> None:
    counter = Counter(on_error="dead-letter:dead")
    driver, raw = streams.Driver(counter.processor), Topic("count-in")
    for number, value in enumerate([b"bad", b"fine", b"\xff" * RECORD_BYTES_MAX], 1):
        driver.send(raw, value, b"private", headers=in_trace(number))
    assert errors_of(watch.ended("process count-in", 3)) == {1: "ValueError", 2: None, 3: "DecodeError"}
    assert errors_of(watch.ended("send count-out", 2)) == {1: "uncommitted", 2: None}
    assert [(letter.value, ids_in(letter)[0]) for letter in driver.output(Topic("dead"))] == [(b"bad", 1), (None, 3)]
    assert "private" not in watch.text() and "a bad record" not in watch.text()
    assert {len(row.headers) for name in counter.processor.changelogs for row in driver.output(Topic(name))} == {0}


def test_a_record_that_cannot_be_repartitioned_has_a_failed_span(watch: Watch) -> None:
    source, processor = Topic("in", key=int, value=int), streams.Processor("p", on_error="skip")
    processor.on(processor.repartition(source, by=lambda record: 1 // record.value))(lambda record, task: None)
    streams.Driver(processor).send(source, 0, headers=in_trace(1))
    assert errors_of(watch.ended("process in", 1)) == {1: "ZeroDivisionError"}


def test_timers_and_windows_begin_their_own_traces(watch: Watch) -> None:
    shop = Shop()
    driver = streams.Driver(shop.processor)
    driver.send(shop.orders, Order(1), "ada", timestamp_ms=0, headers=in_trace(1))
    driver.send(shop.payments, 1.0, "bob", timestamp_ms=2 * PAY_MS, headers=in_trace(2))
    for state, sink in ("overdue", shop.reminders), ("sales", shop.sales):
        (span,) = watch.ended(f"process shop-{state}-changelog", 1)
        assert span.parent is None and "messaging.kafka.offset" not in span.attributes
        assert [ids_in(record)[0] for record in driver.output(sink)] == [span.context.trace_id]


def test_neither_a_malformed_header_nor_a_full_output_fails_a_call(watch: Watch) -> None:
    source, sink, processor = Topic("in", value=int), Topic("out"), streams.Processor("p")
    processor.on(source)(lambda record, task: task.send(sink, bytes(record.value)))
    driver = streams.Driver(processor)
    for size in 1, RECORD_BYTES_MAX - record_size_upper_bound(None, None, ()):
        driver.send(source, size, headers=[("traceparent", b"00-\xff")])
    assert [len(record.headers) for record in driver.output(sink)] == [1, 0]


def test_aborted_work_is_repeated_in_its_trace_and_counts_once(
    watch: Watch, scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    counter = scene.counter()
    once_before(monkeypatch, "send_offsets", lambda: counter.calls, lambda _: scene.expel())
    scene.send(counter.source, "a", headers=in_trace(1))
    scene.run(counter.processor)
    *aborted, committed = watch.ended(f"send {counter.sink.name}", counter.calls)
    assert (errors_of(aborted), errors_of([committed])) == ({1: "uncommitted"}, {1: None})
    assert [ids_in(record) for record in scene.read(counter.sink, 1)] == [(1, committed.context.span_id)]
    assert watch.total(CONSUMED, scene.name) == 1
    commits = watch.points("logeion.streams.commits", scene.name)
    assert {"error.type" in point.attributes for point in commits} == {False, True}


def test_a_running_processor_tells_its_lag_and_its_late_and_failed_records(watch: Watch, scene: Scene) -> None:
    counter, go = scene.counter(on_error="skip", idle=None), threading.Event()
    counter.processor.on(counter.source)(lambda record, task: go.wait(WAIT_S))
    counter.processor.window("w", counter.source, streams.Tumbling(10, grace=0), start=0, to=counter.sink)(
        lambda n, _: n + 1
    )
    scene.send(counter.source, "a", timestamp_ms=100)
    scene.send(counter.source, "bc", timestamp_ms=1)
    scene.send(counter.source, "d", "bad", timestamp_ms=100)
    process = scene.start(counter.processor)
    scene.callback(go.set)
    until(lambda: counter.calls, WAIT_S)
    assert watch.total(LAG, scene.name, counter.source.name) == 4
    go.set()
    until(lambda: [point.value for point in watch.points(LAG, scene.name)] == [0], WAIT_S)
    process.stop()
    assert watch.total(CONSUMED, scene.name, counter.source.name) == 4
    assert watch.total("logeion.streams.late", scene.name) == 2
    assert watch.total(FAILED, scene.name, counter.source.name, "ValueError") == 1
    in_spans = sum(point.sum for point in watch.points("messaging.process.duration", scene.name))
    assert watch.total("logeion.client.handler.time", scene.name) >= in_spans > 0
    assert list(errors_of(watch.ended(f"send {counter.sink.name}", 4)).values()).count(None) == 3


def test_the_failure_that_stops_a_processor_counts_and_its_gauges_go(watch: Watch, scene: Scene) -> None:
    counter = scene.counter()
    scene.send(counter.source, "a", "bad", headers=in_trace(1))
    with pytest.raises(streams.ProcessingError):
        scene.run(counter.processor)
    assert errors_of(watch.ended(f"process {counter.source.name}", 1)) == {1: "ValueError"}
    assert watch.total(FAILED, scene.name, "ValueError") == 1
    assert not watch.points(LAG, scene.name)


def test_a_restore_tells_its_progress(watch: Watch, scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    counter, left, seen, take = scene.counter(), "logeion.streams.restore.left", [], Copy.write_fetched_rows
    scene.send(counter.source, "abcde")
    scene.run(counter.processor)
    scene.send(counter.source, "ab")

    def watched(*arguments: Any) -> None:
        seen.append((watch.total(left, scene.name), watch.total(LAG, scene.name)))
        take(*arguments)

    monkeypatch.setattr(Copy, "write_fetched_rows", watched)
    process = scene.start(counter.processor, "b")
    scene.read(counter.sink, 7)
    assert seen[0][0] > 5 and seen[0][1] == 2
    assert {point.value for point in watch.points(left, scene.name)} == {0}
    assert watch.total("logeion.streams.restored", scene.name) == process.stop().restored > 5

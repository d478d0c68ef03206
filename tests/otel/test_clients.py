"""Spans and metrics of producers, consumers and queues."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import confluent_kafka
import pytest
from opentelemetry import propagate, trace
from opentelemetry.instrumentation.confluent_kafka import ConfluentKafkaInstrumentor
from opentelemetry.instrumentation.utils import suppress_instrumentation
from opentelemetry.propagators.composite import CompositePropagator
from opentelemetry.sdk.trace import SpanProcessor

import logeion
from logeion import Client, aio
from logeion.client import telemetry
from logeion.client.blocking.producer import SendFuture
from logeion.client.errors import ClosedError
from logeion.compat.kafka import KafkaConsumer
from logeion.wire.errors import LogeionError
from tests.client.queues import PATIENCE_S, jobs, keep_dead_letters, next_job, records
from tests.harness.polling import until
from tests.otel.watching import Watch

EARLIEST: dict[str, Any] = {"auto_offset_reset": "earliest"}
PARENT = b"00-%032x-%016x-01" % (7, 8)
SENT, FAILED = "messaging.client.sent.messages", "logeion.client.failed"


def current() -> int:
    return trace.get_current_span().get_span_context().span_id


def ids(spans: list[Any]) -> list[int]:
    return [span.context.span_id for span in spans]


def parents(spans: list[Any]) -> list[int | None]:
    return [span.parent and span.parent.span_id for span in spans]


def test_a_trace_runs_from_the_senders_thread_into_the_loop(client: Client, topic: str, watch: Watch) -> None:
    with client.producer() as producer, watch.span("request") as request:
        for _ in range(2):
            producer.send(topic, b"secret", b"secret", headers={"own": b"secret"})
    inside = []
    with client.consume(topic, group=topic, **EARLIEST) as consumer, watch.span("outer") as outer:
        for record in consumer:
            inside.append(current())
            if record.offset:
                break
        assert trace.get_current_span() is outer
    sends, handled = watch.ended(f"send {topic}", 2), watch.ended(f"process {topic}", 2)
    assert (parents(sends), parents(handled), inside) == (ids([request] * 2), ids(sends), ids(handled))
    assert (sends[1].kind.name, handled[1].kind.name) == ("PRODUCER", "CONSUMER")
    assert sends[1].attributes["messaging.kafka.offset"] == 1
    assert dict(handled[1].attributes) == {
        "messaging.system": "kafka",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": topic,
        "messaging.destination.partition.id": "0",
        "messaging.consumer.group.name": topic,
        "messaging.kafka.offset": 1,
    }
    assert watch.total(SENT, topic) == watch.total("messaging.client.consumed.messages", topic) == 2
    for name in ("messaging.process.duration", "messaging.client.operation.duration"):
        assert [point.count for point in watch.points(name, topic)] == [2]
    assert "secret" not in watch.text()


def test_asyncio_leaves_no_span_behind_after_a_break(bootstrap: str, topic: str, watch: Watch) -> None:
    inside = []

    async def program() -> None:
        outer = current()
        async with aio.connect(bootstrap) as client, client.producer() as producer:
            for send in (producer.send, producer.send_nowait) * 2:
                await send(topic, b"x")
            async with client.consume(topic, **EARLIEST) as consumer:
                async for record in consumer:
                    inside.append(current())
                    if record.offset:
                        break
                assert current() == outer
                async with contextlib.aclosing(consumer.batches(max_records=1)) as batches:
                    await anext(batches)
                    inside.append(current())
                assert current() == outer
                await consumer.batch(1)
                inside.append(current())
            assert current() == outer

    with watch.span("request") as request:
        asyncio.run(program())
    sends, handled = watch.ended(f"send {topic}", 4), watch.ended(f"process {topic}", 4)
    assert (parents(sends), inside) == (ids([request] * 4), ids(handled))
    assert parents(handled) == [*ids(sends[:2]), None, None]
    assert ids([link for span in handled for link in span.links]) == ids(sends)


@pytest.mark.parametrize(
    ("compat", "read"),
    [
        (False, lambda consumer: iter(lambda: consumer.poll(PATIENCE_S), None)),
        (False, lambda consumer: consumer.batches(max_records=1)),
        (True, iter),
        (True, lambda consumer: iter(lambda: consumer.poll(PATIENCE_S * 1000, 1), None)),
    ],
)
def test_a_span_lasts_until_the_next_read(
    client: Client, bootstrap: str, watch: Watch, compat: bool, read: Callable[[Any], Any]
) -> None:
    name = jobs(client, [b"a", b"b"])
    consumer = (KafkaConsumer if compat else logeion.Consumer)(name, bootstrap_servers=bootstrap, **EARLIEST)
    with contextlib.closing(consumer):
        inside = [current() for _ in zip(range(2), read(consumer), strict=False)]
    handled = watch.ended(f"process {name}", 2)
    assert (inside, current()) == (ids(handled), 0)
    assert ids([link for span in handled for link in span.links]) == ids(watch.ended(f"send {name}", 2))


def test_two_consumers_in_one_thread_leave_no_span_behind(client: Client, watch: Watch) -> None:
    name = jobs(client, [b"x"] * 3)
    with watch.span("outer") as outer:
        with client.consume(name, **EARLIEST) as first, client.consume(name, **EARLIEST) as other:
            inside = [consumer.poll(PATIENCE_S) and current() for consumer in (first, other) * 3]
        assert trace.get_current_span() is outer
    assert {*inside} == {*ids(watch.ended(f"process {name}", 6))}


def test_ever_new_names_do_not_grow_a_counter(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(telemetry, "METRICS", [])
    counter = telemetry.Counter("failed", "", "", *telemetry.FAILED.labels)
    for number in (*range(10_005), 0):
        counter.add(1, f"group-{number}", "topic", "KeyError")
    totals = counter.read_samples()
    assert len(totals) == 10_001
    assert (totals["group-0", "topic", "KeyError"], totals["", "", "KeyError"]) == (2, 5)


def test_a_send_that_fails_ends_its_span(client: Client, bootstrap: str, watch: Watch) -> None:
    name = jobs(client, [], configs={"max.message.bytes": "1000"})
    with client.producer() as producer:
        errors = [producer.send(name, bytes(2000)).exception(), producer.send(name, b"", partition=9).exception()]
    assert [watch.total(SENT, name, type(error).__name__) for error in errors] == [1, 1]
    with pytest.raises(ClosedError) as closed:
        producer.send(name, b"")
    errors.append(closed.value.with_traceback(None))
    del closed
    gc.collect()
    assert not [it for it in gc.get_objects() if type(it) is SendFuture and it._producer is producer and it._waiting]

    async def program() -> None:
        async with aio.Producer(bootstrap_servers=bootstrap) as producer:
            for send in (producer.send, producer.send_nowait):
                with pytest.raises(LogeionError) as refused:
                    await send(name, b"", partition=9)
                errors.append(refused.value)

    asyncio.run(program())
    found = [(span.status.is_ok, span.attributes["error.type"]) for span in watch.ended(f"send {name}", 5)]
    assert found == [(False, type(error).__name__) for error in errors]


@pytest.mark.parametrize("copies", [True, False])
def test_a_job_keeps_its_trace_through_retries_and_a_redrive(client: Client, watch: Watch, copies: bool) -> None:
    name = jobs(client, [b"secret"])
    letters = keep_dead_letters(client, name, copies=copies)
    with client.queue(name, group=name) as queue:
        with pytest.raises(ValueError, match="secret"), next_job(queue):
            raise ValueError("secret")
        next_job(queue).release()
        with next_job(queue) as job:
            job.reject().result()
        records(client, letters, 1)
        with watch.span("operator"):
            client.admin.redrive(name)
        with next_job(queue):
            inside = current()
    attempts = watch.ended(f"process {name}", 4)
    assert (inside, current()) == (ids(attempts)[3], 0)
    sent = ids(watch.ended(f"send {name}", 1))
    assert parents(attempts) == sent * 4
    assert parents(watch.ended(f"process {letters}", 1)) == (sent if copies else [None])
    found = [(span.attributes["logeion.attempt"], span.attributes.get("error.type")) for span in attempts]
    assert found == [(1, "ValueError"), (2, "released"), (3, "rejected"), (1, None)]
    assert [watch.total("logeion.client.jobs", name, end) for end in ("accepted", "released", "rejected")] == [1, 2, 1]
    assert (watch.total(FAILED, name), watch.total(FAILED, name, "ValueError")) == (3, 1)
    assert watch.total("messaging.client.consumed.messages", name) == 4
    assert watch.total("logeion.client.handler.time", name) > 0
    assert "secret" not in watch.text()


def test_jobs_that_run_at_once_have_their_own_spans(client: Client, bootstrap: str, watch: Watch) -> None:
    name, inside = jobs(client, [b"a", b"b"]), {}

    async def program() -> None:
        both = asyncio.Barrier(2)

        async def handle(job: Any) -> None:
            await both.wait()
            inside[job.offset] = trace.get_current_span()
            queue.stop()

        async with aio.connect(bootstrap) as client, client.queue(name, group=name, max_jobs=2) as queue:
            await queue.run(handle)

    asyncio.run(program())
    assert parents([inside[0], inside[1]]) == ids(watch.ended(f"send {name}", 2))


@pytest.mark.parametrize("reader", [Client.consume, Client.queue])
def test_an_undecodable_record_is_counted_and_keeps_its_trace(client: Client, watch: Watch, reader: Any) -> None:
    name, letters = jobs(client, [b"secret", b"[1]"]), jobs(client, [])
    typed = logeion.Topic(name, value=list[int], on_decode_error=f"dead-letter:{letters}")
    with reader(client, typed, group=name, **EARLIEST) as reading:
        assert reading.poll(PATIENCE_S).value == [1]
    records(client, letters, 1)
    assert parents(watch.ended(f"process {letters}", 1)) == ids(watch.ended(f"send {name}", 2))[:1]
    assert watch.total(FAILED, name, "DecodeError") == 1


def test_lag_counts_fetched_records_and_ends_with_the_consumer(client: Client, watch: Watch) -> None:
    name = jobs(client, [b"x"] * 3)
    with client.consume(name, **EARLIEST) as consumer:
        for left in (2, 1, 0):
            consumer.poll(PATIENCE_S)
            assert [point.value for point in watch.points("logeion.client.lag", name)] == [left]
    assert not watch.points("logeion.client.lag", name)


def test_an_error_of_reading_is_counted(client: Client, topic: str, watch: Watch) -> None:
    with client.consume(topic, group=topic, auto_offset_reset="none") as consumer, pytest.raises(LogeionError) as error:
        consumer.poll(PATIENCE_S)
    assert watch.total("logeion.client.read.errors", topic, error.typename) == 1


def test_a_malformed_header_is_ignored(client: Client, topic: str, watch: Watch) -> None:
    bad = [None, b"", b"\xff\xfe", b"00-x", PARENT.replace(b"7", b"0"), PARENT * 1000]
    sent = [[("traceparent", value)] for value in bad]
    sent += [[("traceparent", PARENT), ("tracestate", value), ("baggage", value)] for value in bad]
    with client.producer() as producer, suppress_instrumentation():
        for headers in sent:
            producer.send(topic, b"x", headers=headers)
    assert [record.headers for record in records(client, topic, 12)] == sent
    assert parents(watch.ended(f"process {topic}", 12)) == [None] * 6 + [8] * 6


def test_forwarded_headers_keep_their_trace_and_are_not_repeated(client: Client, topic: str, watch: Watch) -> None:
    given = [("traceparent", PARENT), ("tracestate", b"a=b"), ("baggage", b"bags = 2")]
    with client.producer() as producer, watch.span("another trace"):
        producer.send(topic, b"x", headers=given)
    (span,) = watch.ended(f"send {topic}", 1)
    replaced = ("traceparent", b"00-%032x-%016x-01" % (7, span.context.span_id))
    assert sorted(records(client, topic, 1)[0].headers) == sorted([replaced, *given[1:]])


@pytest.mark.parametrize("step", ["on_start", "on_end", "inject", "extract"])
def test_a_failure_of_opentelemetry_stops_no_record(
    client: Client, watch: Watch, step: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    watch.traces.add_span_processor(processor := SpanProcessor())
    propagator = CompositePropagator([])  # the program's own: a lone traceparent does not need the default ones
    monkeypatch.setattr(propagate, "get_global_textmap", lambda: propagator)
    broken = processor if step.startswith("on_") else propagator
    monkeypatch.setattr(broken, step, lambda *_, **__: 1 / 0)
    name = jobs(client, [b"a", b"b"])
    assert [record.headers[0] for record in records(client, name, 2)] == [("own", b"a"), ("own", b"b")]
    assert (caplog.text.count("OpenTelemetry has failed"), current()) == (1, 0)


def test_a_failing_histogram_costs_no_span(client: Client, watch: Watch, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("opentelemetry.sdk.metrics.Histogram.record", lambda *_, **__: 1 / 0)
    name = jobs(client, [b"a"])
    watch.ended(f"send {name}", 1)
    assert not watch.points("messaging.client.operation.duration", name)


def test_traces_cross_to_and_from_confluent_kafka(client: Client, bootstrap: str, topic: str, watch: Watch) -> None:
    settings = {"bootstrap.servers": bootstrap}
    theirs = ConfluentKafkaInstrumentor.instrument_producer(confluent_kafka.Producer(settings), watch.traces)
    theirs.produce(topic, b"x")
    assert theirs.flush(PATIENCE_S) == 0
    records(client, topic, 1)
    assert parents(watch.ended(f"process {topic}", 1)) == ids(watch.ended(f"{topic} send", 1))

    name = jobs(client, [b"x"])
    plain = confluent_kafka.Consumer(settings | {"group.id": name})
    plain.assign([confluent_kafka.TopicPartition(name, 0, 0)])
    with contextlib.closing(ConfluentKafkaInstrumentor.instrument_consumer(plain, watch.traces)) as consumer:
        until(lambda: consumer.poll(1), PATIENCE_S, "a record")
    # That instrumentation continues every trace by a link, also its own producer's.
    assert ids(watch.ended(f"{name} process", 1)[0].links) == ids(watch.ended(f"send {name}", 1))


OFF = """
import os, sys
import logeion, logeion.aio, logeion.compat.kafka, logeion.streams
from logeion.client.telemetry import SENT
_, bootstrap, topic = sys.argv
with logeion.connect(bootstrap) as client:
    client.producer().send(topic, b"x").result()
    assert client.consume(topic, auto_offset_reset="earliest").poll(60).headers == []
    client.queue(topic, group=topic).poll(60).accept()
assert "opentelemetry" not in sys.modules
assert SENT.read_samples() == {(topic, ""): 1}
if not os.fork():
    os._exit(len(SENT.read_samples()))
assert os.wait()[1] == 0, "a forked child counts from zero"
"""


@pytest.mark.second_tier
def test_while_it_is_off_opentelemetry_is_not_imported(bootstrap: str, topic: str) -> None:
    subprocess.run([sys.executable, "-c", OFF, bootstrap, topic], check=True, timeout=PATIENCE_S)

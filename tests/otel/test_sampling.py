"""Records outside a trace's sample, and the quick handling of a lone ``traceparent``."""

from __future__ import annotations

import random
from collections.abc import Sequence

import pytest
from opentelemetry import baggage, context, propagate, trace
from opentelemetry.context import Context
from opentelemetry.instrumentation.utils import suppress_instrumentation
from opentelemetry.sdk.trace import TracerProvider, sampling
from opentelemetry.sdk.trace.id_generator import IdGenerator

from logeion.client.telemetry import Headers
from logeion.otel.headers import extract_context, inject_context
from logeion.otel.spans import Tracer
from tests.otel.watching import Watch

IDS = b"00-%032x-%016x-" % (7, 8)
SAMPLED, UNSAMPLED = [("traceparent", IDS + b"01")], [("traceparent", IDS + b"00")]


def relay(watch: Watch, headers: Headers, source: trace.Tracer | None = None) -> Headers:
    """The headers of a record that is sent while one with ``headers`` is handled."""
    tracer = Tracer(source or watch.traces.get_tracer("logeion"), watch.meters.get_meter("logeion"))
    handling = tracer.process("g", "in", 0, 0, headers)
    handling.enter()
    sending, sent = tracer.send("out", ())
    sending.stored(0, 0)
    sending.end()
    handling.end()
    return sent


@pytest.mark.parametrize(("durations", "timed"), [("", 3), ("sampled", 1)])
def test_an_unsampled_record_passes_its_context_on(durations: str, timed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LOGEION_OTEL_DURATIONS", durations)
    watch = Watch()
    for headers in (UNSAMPLED, [*UNSAMPLED, ("tracestate", b"a=1"), ("baggage", b"b=2")]):
        assert relay(watch, headers) == headers
    relay(watch, SAMPLED)
    watch.ended("send out", 1)
    for name in ("messaging.process.duration", "messaging.client.operation.duration"):
        assert [point.count for point in watch.points(name)] == [timed]


def test_a_send_below_an_unsampled_root_counts_its_error_once_and_can_be_suppressed() -> None:
    watch = Watch()
    watch.traces.sampler = sampling.ParentBasedTraceIdRatio(0)
    tracer = Tracer(watch.traces.get_tracer("logeion"), watch.meters.get_meter("logeion"))
    handling, expected = tracer.process("g", "in", 0, 0, ()), {}
    handling.enter()
    propagate.inject(expected)
    sending, sent = tracer.send("out", [("own", b"1")])
    with suppress_instrumentation():
        suppressed = tracer.send("out", ())[1]
    handling.end()
    sending.end(TimeoutError())
    sending.end()
    assert (sent, suppressed) == ([("own", b"1"), ("traceparent", expected["traceparent"].encode())], ())
    (point,) = watch.points("messaging.client.operation.duration")
    assert (point.count, point.attributes["error.type"]) == (1, "TimeoutError")


def test_the_sampler_of_a_provider_that_is_set_later_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    watch, proxy = Watch(), trace.ProxyTracer("logeion")
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", watch.traces)
    assert relay(watch, UNSAMPLED, proxy) == UNSAMPLED


@pytest.mark.parametrize(
    "sampler",
    [sampling.ALWAYS_ON, sampling.ParentBased(sampling.ALWAYS_OFF, remote_parent_not_sampled=sampling.ALWAYS_ON)],
)
def test_a_sampler_may_overrule_the_parent(sampler: sampling.Sampler) -> None:
    watch = Watch()
    watch.traces.sampler = sampler
    relay(watch, UNSAMPLED)
    watch.ended("process in", 1)


@pytest.mark.parametrize("more", [(), [("own", b"1")], [("baggage", b"b=2")], [("tracestate", b"a=1")], SAMPLED])
def test_headers_are_read_and_written_as_by_the_propagators(more: Sequence[tuple[str, bytes]]) -> None:
    for value in (IDS + b"00", IDS + b"03", IDS + b"01 ", IDS + b"0G", IDS.replace(b"8", b"0") + b"01", b""):
        headers = [("traceparent", value), *more]
        ours = extract_context(headers)
        theirs = propagate.extract({name: text.decode() for name, text in headers}, Context())
        assert trace.get_current_span(ours).get_span_context() == trace.get_current_span(theirs).get_span_context()
        assert baggage.get_all(ours) == baggage.get_all(theirs)
        written: dict[str, str] = {}
        propagate.inject(written, theirs)
        assert inject_context((), ours) == [(name, text.encode()) for name, text in written.items()]


class SeededIds(IdGenerator):
    """Trace ids and span ids from streams of their own."""

    def __init__(self, is_random: bool) -> None:
        self._traces, self._spans, self._is_random = random.Random(1), random.Random(2), is_random

    def generate_trace_id(self) -> int:
        return self._traces.getrandbits(128)

    def generate_span_id(self) -> int:
        return self._spans.getrandbits(64)

    def is_trace_id_random(self) -> bool:
        return self._is_random


@pytest.mark.parametrize("is_random", [False, True])
@pytest.mark.parametrize("operation", ["send", "process"])
@pytest.mark.parametrize("sampler", [sampling.ParentBasedTraceIdRatio(0.3), sampling.TraceIdRatioBased(0.3)])
def test_new_traces_get_the_ids_and_the_decisions_of_the_sdk(
    sampler: sampling.Sampler, operation: str, is_random: bool
) -> None:
    watch, theirs = Watch(), TracerProvider(sampler, shutdown_on_exit=False, id_generator=SeededIds(is_random))
    watch.traces.sampler, watch.traces.id_generator = sampler, SeededIds(is_random)
    tracer, sampled = Tracer(watch.traces.get_tracer("logeion"), watch.meters.get_meter("logeion")), 0
    for _ in range(100):
        expected = theirs.get_tracer("plain").start_span("root")
        sampled += expected.is_recording()
        if operation == "send":
            span, headers = tracer.send("out", ())
            written: dict[str, str] = {}
            propagate.inject(written, trace.set_span_in_context(expected))
            assert headers == [("traceparent", written["traceparent"].encode())]
        else:
            (span := tracer.process("g", "out", 0, 0, ())).enter()
            assert trace.get_current_span().get_span_context() == expected.get_span_context()
        span.end()
    assert 0 < sampled < 100
    watch.ended(f"{operation} out", sampled)


def test_a_send_outside_the_sample_keeps_the_programs_baggage_and_a_forwarded_records_trace() -> None:
    watch, other = Watch(), ("traceparent", b"00-%032x-%016x-00" % (9, 9))
    tracer = Tracer(watch.traces.get_tracer("logeion"), watch.meters.get_meter("logeion"))
    (handling := tracer.process("g", "in", 0, 0, UNSAMPLED)).enter()
    sent = [tracer.send("out", headers)[1] for headers in ([*UNSAMPLED, ("own", None)], [other])]
    token = context.attach(baggage.set_baggage("b", "2"))
    sent.append(tracer.send("out", ())[1])
    context.detach(token)
    handling.end()
    assert sent == [[("own", None), *UNSAMPLED], [other], [*UNSAMPLED, ("baggage", b"b=2")]]

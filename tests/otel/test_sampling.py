"""Records outside a trace's sample, and the quick handling of a lone ``traceparent``."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from opentelemetry import baggage, propagate, trace
from opentelemetry.context import Context
from opentelemetry.instrumentation.utils import suppress_instrumentation
from opentelemetry.sdk.trace import sampling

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

"""The client's ``Tracer``, by OpenTelemetry's conventions for messaging.

Samplers, span processors and propagators are the program's code. What they raise must not reach a record.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Any, ClassVar

import msgspec
from opentelemetry import context, metrics, trace
from opentelemetry.context import Context
from opentelemetry.instrumentation.utils import is_instrumentation_enabled

from logeion.client import telemetry
from logeion.client.telemetry import ERROR, GROUP, PARTITION, TOPIC, Headers, error_type_label

from .headers import extract_context, inject_context
from .histograms import Attributes, Series

log: logging.Logger = logging.getLogger("logeion.otel")

SYSTEM = {"messaging.system": "kafka"}
OFFSET = "messaging.kafka.offset"
BUCKETS_S = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)
LINKS_MAX = 128  # by default the SDK keeps no more
SERIES_MAX = 1024

# A context holds its span under this key. With it, a scope takes one copy of its parent instead of three.
[_SPAN_KEY] = trace.set_span_in_context(trace.INVALID_SPAN, Context())


class Tracer:
    """Begins spans, and records their durations."""

    def __init__(self, tracer: trace.Tracer, meter: metrics.Meter) -> None:
        self._tracer = tracer
        self._guard = _Guard()
        self._sampler: tuple[object, bool] = None, False  # the last one seen, and whether it follows parents
        self._times_all = os.environ.get("LOGEION_OTEL_DURATIONS") != "sampled"
        sending = _create_histogram(meter, "messaging.client.operation.duration", "Time to send a record.")
        processing = _create_histogram(meter, "messaging.process.duration", "Time to handle a record or a batch.")
        self._sending = lru_cache(SERIES_MAX)(partial(_create_series, sending, "send"))
        self._processing = lru_cache(SERIES_MAX)(partial(_create_series, processing, "process"))

    def send(self, topic: str, headers: Headers) -> tuple[telemetry.Span, Headers]:
        if _is_enabled(current := context.get_current()):
            with self._guard:
                parent, series = _choose_parent_context(current, headers), self._sending(topic)
                if self._sampler_drops_children(ids := _span_context(parent)):
                    return self._start_timer(series, False), inject_context(headers, parent, ids)
                begun = self._tracer.start_span(f"send {topic}", parent, trace.SpanKind.PRODUCER, series.labels.copy())
                span = self._wrap_span(begun, parent, series)
                return span, inject_context(headers, span.context, span.context.ids)
        return _NoSpan(), headers

    def inject_trace_context(self, headers: Headers) -> Headers:
        if is_instrumentation_enabled():
            with self._guard:
                return inject_context(headers, _choose_parent_context(context.get_current(), headers))
        return headers

    def process(
        self, group: str, topic: str, partition: int, offset: int, headers: Headers, attempt: int = 0
    ) -> telemetry.Span:
        if _is_enabled(context.get_current()):
            with self._guard:
                parent = extract_context(headers)
                if parent and self._sampler_drops_children(ids := _span_context(parent)):
                    return self._wrap_span(trace.NonRecordingSpan(ids), parent, self._processing(topic, group))
                details: Attributes = {PARTITION: str(partition)}
                if offset >= 0:  # a processor's timer has none
                    details[OFFSET] = offset
                if attempt:
                    details["logeion.attempt"] = attempt
                return self._start_process_span(group, topic, parent, [parent] if parent else [], details)
        return _NoSpan()

    def start_batch_span(self, group: str, records: Sequence[tuple[str, Headers]]) -> telemetry.Span:
        if is_instrumentation_enabled():
            with self._guard:
                topics = {topic for topic, _ in records}
                origins = [extract_context(headers) for _, headers in records[:LINKS_MAX]]
                details: Attributes = {"messaging.batch.message_count": len(records)}
                return self._start_process_span(
                    group, topics.pop() if len(topics) == 1 else "", Context(), origins, details
                )
        return _NoSpan()

    def _start_process_span(
        self, group: str, topic: str, parent: Context, origins: list[Context], details: Attributes
    ) -> _Span:
        series = self._processing(topic, group)
        links = (
            [trace.Link(ids) for ids in map(_span_context, filter(None, origins)) if ids.is_valid] if origins else []
        )
        name = f"process {topic}".rstrip()
        begun = self._tracer.start_span(name, parent, trace.SpanKind.CONSUMER, series.labels | details, links)
        return self._wrap_span(begun, parent, series)

    def _wrap_span(self, begun: trace.Span, parent: Context, series: Series) -> _Span:
        scope = _Scope({**parent, _SPAN_KEY: begun})
        scope.ids, scope.outer, scope.ended = begun.get_span_context(), None, False
        kept = None if type(begun) is trace.NonRecordingSpan else begun
        return _Span(kept, scope, self._start_timer(series, begun.is_recording()), self._guard)

    def _start_timer(self, series: Series, is_recording: bool) -> _NoSpan:
        return _Timer(series, self._guard, time.perf_counter()) if self._times_all or is_recording else _NoSpan()

    def _sampler_drops_children(self, ids: trace.SpanContext) -> bool:
        """Whether the sampler is sure to drop a child of this span. Such a child keeps its parent's ids."""
        if ids.trace_flags.sampled or not ids.is_valid:
            return False
        # A proxy stands for the tracer of a global provider that was set after ``instrument``.
        owner = trace.get_tracer_provider() if type(self._tracer) is trace.ProxyTracer else self._tracer
        sampler = getattr(owner, "sampler", None)
        if sampler is not self._sampler[0]:
            self._sampler = sampler, _is_parent_based_sampler(sampler)
        return self._sampler[1]


def _is_enabled(current: Context) -> bool:
    """Suppressing the instrumentation makes a new context, which is neither empty nor a ``_Scope``."""
    return not current or type(current) is _Scope or is_instrumentation_enabled()


def _choose_parent_context(current: Context, headers: Headers) -> Context:
    """The current context, except that a forwarded record stays in its own trace."""
    if headers and (given := extract_context(headers)):
        ids = _span_context(given)
        if ids.is_valid and ids.trace_id != _span_context(current).trace_id:
            return given
    return current


def _is_parent_based_sampler(sampler: Any) -> bool:
    """Whether this is a sampler of the SDK itself that drops each span whose parent is not sampled."""
    return type(sampler).__module__ == "opentelemetry.sdk.trace.sampling" and bool(
        sampler.get_description().endswith(
            "remoteParentNotSampled:AlwaysOffSampler,localParentSampled:AlwaysOnSampler,"
            "localParentNotSampled:AlwaysOffSampler}"
        )
    )


class _Scope(Context):
    """The context of a span. ``outer`` is the one to go back to, once the span is entered."""

    __slots__ = ("ended", "ids", "outer")

    ids: trace.SpanContext
    outer: Context | None
    ended: bool


class _Span(msgspec.Struct, eq=False):
    # A Struct, because each record makes one, and an ``__init__`` in Python is slow.
    _span: trace.Span | None  # None: nothing is left to record
    context: _Scope
    _timer: _NoSpan
    _guard: _Guard

    @property
    def keeps_place(self) -> bool:
        return self._span is not None

    def enter(self) -> None:
        if self.context.outer is None:
            self.context.outer = context.get_current()
            context.attach(self.context)

    def stored(self, partition: int, offset: int) -> None:
        if self._span is None:
            return
        with self._guard:
            self._span.set_attribute(PARTITION, str(partition))
            if offset >= 0:
                self._span.set_attribute(OFFSET, offset)

    def end(self, error: BaseException | str | None = None) -> None:
        scope = self.context
        scope.ended = True
        # The spans of two consumers in one thread overlap, so the outer one may have ended first.
        while isinstance(scope.outer, _Scope) and scope.outer.ended:
            scope.outer = scope.outer.outer
        # Not ``detach``: another task or thread may end the span, and a token is valid only where it was made.
        if scope.outer is not None and context.get_current() is scope:
            context.attach(scope.outer)
        self._timer.end(error)
        span, self._span = self._span, None
        if span is None:
            return
        if kind := error_type_label(error):
            with self._guard:
                span.set_attribute(ERROR, kind)
                span.set_status(trace.StatusCode.ERROR)
        with self._guard:
            span.end()


class _NoSpan(msgspec.Struct, eq=False, gc=False):
    """Stands for a span that is suppressed, or could not begin."""

    keeps_place: ClassVar[bool] = False

    def enter(self) -> None: ...

    def stored(self, partition: int, offset: int) -> None: ...

    def end(self, error: BaseException | str | None = None) -> None: ...


class _Timer(_NoSpan):
    """Records a duration, once. Alone, it stands for an unsampled ``send`` span."""

    _series: Series
    _guard: _Guard
    _began: float | None

    def end(self, error: BaseException | str | None = None) -> None:
        began, self._began = self._began, None
        if began is not None:
            with self._guard:
                series, seconds = self._series, time.perf_counter() - began
                if error is not None and (kind := error_type_label(error)):
                    series.histogram.record(seconds, series.labels | {ERROR: kind})
                else:
                    series.record(seconds)


class _Guard:
    """Swallows the exceptions of its block. It logs only the first, because each record would repeat it."""

    _logged = False

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        if not isinstance(error, Exception):
            return False
        if not self._logged:
            self._logged = True
            log.error("OpenTelemetry has failed, so spans are missing. Records are not affected", exc_info=error)
        return True


def _create_histogram(meter: metrics.Meter, name: str, description: str) -> metrics.Histogram:
    try:
        return meter.create_histogram(name, "s", description, explicit_bucket_boundaries_advisory=BUCKETS_S)
    except TypeError:  # without our extra, ``opentelemetry-instrument`` may be older than 1.30
        return meter.create_histogram(name, "s", description)


def _create_series(histogram: metrics.Histogram, operation: str, topic: str, group: str = "") -> Series:
    labels: Attributes = {**SYSTEM, "messaging.operation.name": operation, "messaging.operation.type": operation}
    if topic:
        labels[TOPIC] = topic
    if group:
        labels[GROUP] = group
    return Series(histogram, labels)


def _span_context(of: Context) -> trace.SpanContext:
    return of.ids if type(of) is _Scope else trace.get_current_span(of).get_span_context()

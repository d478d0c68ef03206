"""The client's ``Tracer``, by OpenTelemetry's conventions for messaging.

Samplers, span processors and propagators are the program's code. What they raise must not reach a record.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from opentelemetry import context, metrics, trace
from opentelemetry.context import Context
from opentelemetry.instrumentation.utils import is_instrumentation_enabled

from logeion.client import telemetry
from logeion.client.telemetry import ERROR, GROUP, PARTITION, TOPIC, Headers, error_type_label

from .headers import extract_context, inject_context

log: logging.Logger = logging.getLogger("logeion.otel")

SYSTEM = {"messaging.system": "kafka"}
OFFSET = "messaging.kafka.offset"
BUCKETS_S = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)
LINKS_MAX = 128  # by default the SDK keeps no more

Attributes = dict[str, str | int]


class Tracer:
    """Begins spans, and records their durations."""

    def __init__(self, tracer: trace.Tracer, meter: metrics.Meter) -> None:
        self._tracer = tracer
        self._guard = _Guard()
        self._sampler: tuple[object, bool] = None, False  # the last one seen, and whether it follows parents
        self._times_all = os.environ.get("LOGEION_OTEL_DURATIONS") != "sampled"
        self._sending = _create_histogram(meter, "messaging.client.operation.duration", "Time to send a record.")
        self._processing = _create_histogram(meter, "messaging.process.duration", "Time to handle a record or a batch.")

    def send(self, topic: str, headers: Headers) -> tuple[telemetry.Span, Headers]:
        current = context.get_current()
        # Suppressing the instrumentation makes a new context, which is no ``_Scope``.
        if type(current) is _Scope or is_instrumentation_enabled():
            with self._guard:
                parent, labels = _choose_parent_context(current, headers), _messaging_attributes("send", topic, "")
                if self._sampler_drops_children(ids := _span_context(parent)):
                    timer = _Timer(self._sending, labels, self._guard) if self._times_all else _NoSpan()
                    return timer, inject_context(headers, parent, ids)
                begun = self._tracer.start_span(f"send {topic}", parent, trace.SpanKind.PRODUCER, labels.copy())
                span = self._wrap_span(begun, parent, self._sending, labels)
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
        if is_instrumentation_enabled():
            with self._guard:
                parent = extract_context(headers)
                if parent and self._sampler_drops_children(ids := _span_context(parent)):
                    begun = trace.NonRecordingSpan(ids)
                    return self._wrap_span(
                        begun, parent, self._processing, _messaging_attributes("process", topic, group)
                    )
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
        labels = _messaging_attributes("process", topic, group)
        links = (
            [trace.Link(ids) for ids in map(_span_context, filter(None, origins)) if ids.is_valid] if origins else []
        )
        name = f"process {topic}".rstrip()
        begun = self._tracer.start_span(name, parent, trace.SpanKind.CONSUMER, labels | details, links)
        return self._wrap_span(begun, parent, self._processing, labels)

    def _wrap_span(self, begun: trace.Span, parent: Context, durations: metrics.Histogram, labels: Attributes) -> _Span:
        return _Span(begun, parent, durations, labels, self._guard, self._times_all)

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

    ids: trace.SpanContext
    outer: Context | None = None
    ended = False


class _Span:
    def __init__(
        self,
        span: trace.Span,
        parent: Context,
        durations: metrics.Histogram,
        labels: Attributes,
        guard: _Guard,
        times_all: bool,
    ) -> None:
        self._guard = guard
        self._span = None if type(span) is trace.NonRecordingSpan else span  # None: nothing is left to record
        self.context = _Scope(trace.set_span_in_context(span, parent))
        self.context.ids = span.get_span_context()
        self._timer = _Timer(durations, labels, guard) if times_all or span.is_recording() else _NoSpan()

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


class _NoSpan:
    """Stands for a span that is suppressed, or could not begin."""

    def enter(self) -> None: ...

    def stored(self, partition: int, offset: int) -> None: ...

    def end(self, error: BaseException | str | None = None) -> None: ...


class _Timer(_NoSpan):
    """Records a duration, once. Alone, it stands for an unsampled ``send`` span."""

    def __init__(self, durations: metrics.Histogram, labels: Attributes, guard: _Guard) -> None:
        self._durations, self._labels, self._guard = durations, labels, guard
        self._began: float | None = time.perf_counter()

    def end(self, error: BaseException | str | None = None) -> None:
        began, self._began = self._began, None
        if began is not None:
            with self._guard:
                kind = "" if error is None else error_type_label(error)
                self._durations.record(
                    time.perf_counter() - began, self._labels | {ERROR: kind} if kind else self._labels
                )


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


@lru_cache(maxsize=1024)
def _messaging_attributes(operation: str, topic: str, group: str) -> Attributes:
    labels: Attributes = {**SYSTEM, "messaging.operation.name": operation, "messaging.operation.type": operation}
    if topic:
        labels[TOPIC] = topic
    if group:
        labels[GROUP] = group
    return labels


def _span_context(of: Context) -> trace.SpanContext:
    return of.ids if type(of) is _Scope else trace.get_current_span(of).get_span_context()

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
from logeion.client.telemetry import ERROR, GROUP, PARTITION, TOPIC, Headers, error_type

from .headers import extracted, injected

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
        self._sending = _histogram(meter, "messaging.client.operation.duration", "Time to send a record.")
        self._processing = _histogram(meter, "messaging.process.duration", "Time to handle a record or a batch.")

    def send(self, topic: str, headers: Headers) -> tuple[telemetry.Span, Headers]:
        if is_instrumentation_enabled():
            with self._guard:
                parent = _choose_parent(headers)
                labels = _labels("send", topic, "")
                begun = self._unsampled_child(parent) or self._tracer.start_span(
                    f"send {topic}", parent, trace.SpanKind.PRODUCER, labels.copy()
                )
                span = self._span(begun, parent, self._sending, labels)
                return span, injected(headers, span.context)
        return _NoSpan(), headers

    def add_context(self, headers: Headers) -> Headers:
        if is_instrumentation_enabled():
            with self._guard:
                return injected(headers, _choose_parent(headers))
        return headers

    def process(
        self, group: str, topic: str, partition: int, offset: int, headers: Headers, attempt: int = 0
    ) -> telemetry.Span:
        if is_instrumentation_enabled():
            with self._guard:
                parent = extracted(headers)
                if (begun := self._unsampled_child(parent)) is not None:
                    return self._span(begun, parent, self._processing, _labels("process", topic, group))
                details: Attributes = {PARTITION: str(partition)}
                if offset >= 0:  # a processor's timer has none
                    details[OFFSET] = offset
                if attempt:
                    details["logeion.attempt"] = attempt
                return self._process(group, topic, parent, [parent], details)
        return _NoSpan()

    def process_batch(self, group: str, records: Sequence[tuple[str, Headers]]) -> telemetry.Span:
        if is_instrumentation_enabled():
            with self._guard:
                topics = {topic for topic, _ in records}
                origins = [extracted(headers) for _, headers in records[:LINKS_MAX]]
                details: Attributes = {"messaging.batch.message_count": len(records)}
                return self._process(group, topics.pop() if len(topics) == 1 else "", Context(), origins, details)
        return _NoSpan()

    def _process(self, group: str, topic: str, parent: Context, origins: list[Context], details: Attributes) -> _Span:
        labels = _labels("process", topic, group)
        links = [trace.Link(ids) for ids in map(_ids, filter(None, origins)) if ids.is_valid]
        name = f"process {topic}".rstrip()
        begun = self._tracer.start_span(name, parent, trace.SpanKind.CONSUMER, labels | details, links)
        return self._span(begun, parent, self._processing, labels)

    def _span(self, begun: trace.Span, parent: Context, durations: metrics.Histogram, labels: Attributes) -> _Span:
        return _Span(begun, parent, durations, labels, self._guard, timed=self._times_all or begun.is_recording())

    def _unsampled_child(self, parent: Context) -> trace.Span | None:
        """A span with its parent's ids, if the sampler is sure to drop it. None: the SDK must decide."""
        if not parent or (ids := _ids(parent)).trace_flags.sampled or not ids.is_valid:
            return None
        # A proxy stands for the tracer of a global provider that was set after ``instrument``.
        owner = trace.get_tracer_provider() if type(self._tracer) is trace.ProxyTracer else self._tracer
        sampler = getattr(owner, "sampler", None)
        if sampler is not self._sampler[0]:
            self._sampler = sampler, _follows_parents(sampler)
        return trace.NonRecordingSpan(ids) if self._sampler[1] else None


def _choose_parent(headers: Headers) -> Context:
    """The current context, except that a forwarded record stays in its own trace."""
    current = context.get_current()
    if headers:
        given = extracted(headers)
        if _ids(given).is_valid and _ids(given).trace_id != _ids(current).trace_id:
            return given
    return current


def _follows_parents(sampler: Any) -> bool:
    """Whether this is a sampler of the SDK itself that drops each span whose parent is not sampled."""
    return type(sampler).__module__ == "opentelemetry.sdk.trace.sampling" and bool(
        sampler.get_description().endswith(
            "remoteParentNotSampled:AlwaysOffSampler,localParentSampled:AlwaysOnSampler,"
            "localParentNotSampled:AlwaysOffSampler}"
        )
    )


class _Scope(Context):
    """The context of a span. ``outer`` is the one to go back to, once the span is entered."""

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
        *,
        timed: bool,
    ) -> None:
        self._span, self._durations, self._labels, self._guard = span, durations, labels, guard
        self.context = _Scope(trace.set_span_in_context(span, parent))
        self._began: float | None = time.perf_counter() if timed else None  # None: nothing is left to record

    def enter(self) -> None:
        if self.context.outer is None:
            self.context.outer = context.get_current()
            context.attach(self.context)

    def stored(self, partition: int, offset: int) -> None:
        if type(self._span) is trace.NonRecordingSpan:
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
        began, self._began = self._began, None
        if began is None:
            return
        with self._guard:
            labels = self._labels
            if kind := error_type(error):
                labels = labels | {ERROR: kind}
                self._span.set_attribute(ERROR, kind)
                self._span.set_status(trace.StatusCode.ERROR)
            self._durations.record(time.perf_counter() - began, labels)
        with self._guard:
            self._span.end()


class _NoSpan:
    """Stands for a span that is suppressed, or could not begin."""

    def enter(self) -> None: ...

    def stored(self, partition: int, offset: int) -> None: ...

    def end(self, error: BaseException | str | None = None) -> None: ...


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


def _histogram(meter: metrics.Meter, name: str, description: str) -> metrics.Histogram:
    try:
        return meter.create_histogram(name, "s", description, explicit_bucket_boundaries_advisory=BUCKETS_S)
    except TypeError:  # without our extra, ``opentelemetry-instrument`` may be older than 1.30
        return meter.create_histogram(name, "s", description)


@lru_cache(maxsize=1024)
def _labels(operation: str, topic: str, group: str) -> Attributes:
    labels: Attributes = {**SYSTEM, "messaging.operation.name": operation, "messaging.operation.type": operation}
    if topic:
        labels[TOPIC] = topic
    if group:
        labels[GROUP] = group
    return labels


def _ids(of: Context) -> trace.SpanContext:
    return trace.get_current_span(of).get_span_context()

"""What clients and processors tell about themselves: metrics, which are always kept, and spans, if a tracer is set.

This module knows nothing of OpenTelemetry. ``logeion.otel`` sets ``tracer``, and reads ``METRICS``.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

Headers = Sequence[tuple[str, bytes | None]]
Labels = tuple[str, ...]
Samples = Mapping[Labels, float]

# The names of labels, from OpenTelemetry's conventions for messaging. An empty label is left out of an export.
GROUP = "messaging.consumer.group.name"
TOPIC = "messaging.destination.name"
PARTITION = "messaging.destination.partition.id"
ERROR = "error.type"
# A program may make up a group or a topic for each request.
# Beyond ``TOTALS_MAX`` totals, a counter leaves those names out.
TOTALS_MAX = 10_000


class Span(Protocol):
    """An operation that has begun. No method raises."""

    @property
    def keeps_place(self) -> bool:
        """Whether ``stored`` has an effect. Outside a trace's sample it has none."""

    def enter(self) -> None:
        """Makes this the current span of the calling thread or task."""

    def stored(self, partition: int, offset: int) -> None:
        """Notes the place of a record that was sent."""

    def end(self, error: BaseException | str | None = None) -> None:
        """Undoes ``enter``, and ends the span unless it has ended. Of an exception only the type is kept."""


class Tracer(Protocol):
    """Begins spans. No method raises."""

    def send(self, topic: str, headers: Headers) -> tuple[Span, Headers]:
        """The span of sending a record, and the record's headers with the context of that span."""

    def inject_trace_context(self, headers: Headers) -> Headers:
        """The headers with the current context, for a record that another process will send."""

    def process(self, group: str, topic: str, partition: int, offset: int, headers: Headers, attempt: int = 0) -> Span:
        """The span of handling a record, in the trace that its headers name. ``attempt`` counts from 1; 0: unknown."""

    def start_batch_span(self, group: str, records: Sequence[tuple[str, Headers]]) -> Span:
        """The span of handling several records, given as (topic, headers). It has links to their traces."""


tracer: Tracer | None = None
METRICS: list[Counter | Gauge] = []


class Counter:
    """Totals since the start of this process, by labels. Any thread may add and read."""

    def __init__(self, name: str, unit: str, description: str, *labels: str) -> None:
        self.name: str = name
        self.unit: str = unit
        self.description: str = description
        self.labels: Labels = labels
        self.reset()
        METRICS.append(self)

    def reset(self) -> None:
        """Forgets all totals."""
        self._totals: dict[Labels, float] = {}
        self._lock = threading.RLock()  # reentrant, because a signal handler may end a job

    def add(self, amount: float, *labels: str) -> None:
        """Adds to one total. Call it once for a batch where that is possible."""
        with self._lock:
            if len(self._totals) >= TOTALS_MAX and labels not in self._totals:
                named = zip(self.labels, labels, strict=True)
                labels = tuple("" if name in (GROUP, TOPIC) else label for name, label in named)
            self._totals[labels] = self._totals.get(labels, 0) + amount

    def read_samples(self) -> Samples:
        """The totals now."""
        return self._totals.copy()


class Gauge:
    """Values that their sources compute when somebody reads them."""

    def __init__(self, name: str, unit: str, description: str, *labels: str) -> None:
        self.name: str = name
        self.unit: str = unit
        self.description: str = description
        self.labels: Labels = labels
        self.reset()
        METRICS.append(self)

    def reset(self) -> None:
        """Forgets all sources."""
        self._sources: dict[object, weakref.WeakMethod[Callable[[], Samples]]] = {}

    def add_source(self, source: Callable[[], Samples]) -> None:
        """Adds a bound method as a source, for as long as its object lives. Any thread may call that method."""
        key = object()
        self._sources[key] = weakref.WeakMethod(source, lambda _: self._sources.pop(key, None))

    def read_samples(self) -> Samples:
        """The values now. Of several with the same labels, the highest counts."""
        found: dict[Labels, float] = {}
        for reference in self._sources.copy().values():
            if (source := reference()) is not None:
                for labels, value in source().items():
                    found[labels] = max(value, found.get(labels, value))
        return found


SENT = Counter("messaging.client.sent.messages", "{message}", "Records acknowledged, or failed.", TOPIC, ERROR)
CONSUMED = Counter("messaging.client.consumed.messages", "{message}", "Records and jobs received.", GROUP, TOPIC)
FAILED = Counter("logeion.client.failed", "{message}", "Failures to decode or handle a record.", GROUP, TOPIC, ERROR)
RETRIES = Counter("logeion.client.retries", "{call}", "Calls of a handler that retry a failed record.", GROUP, TOPIC)
DEAD_LETTERS = Counter("logeion.client.dead_letters", "{message}", "Dead letters that consumers stored.", GROUP, TOPIC)
OUTAGE_TIME = Gauge("logeion.client.outage.time", "s", "How long run() has waited for an outage to end, or 0.", GROUP)
READ_ERRORS = Counter("logeion.client.read.errors", "{error}", "Errors that reading has raised.", GROUP, ERROR)
JOBS = Counter("logeion.client.jobs", "{job}", "Jobs that the program has ended.", GROUP, TOPIC, "logeion.outcome")
HANDLER_TIME = Counter("logeion.client.handler.time", "s", "Time in jobs and in processors' handlers.", GROUP)
LAG = Gauge("logeion.client.lag", "{message}", "Offsets left to handle, at the last fetch.", GROUP, TOPIC, PARTITION)
LATE = Counter("logeion.streams.late", "{message}", "Records that came too late for their windows.", GROUP)
COMMITS = Counter("logeion.streams.commits", "{commit}", "A processor's commits; with an error: aborts.", GROUP, ERROR)
RESTORED = Counter("logeion.streams.restored", "{message}", "Changelog records read to restore state.", GROUP)
RESTORE_LEFT = Gauge("logeion.streams.restore.left", "{message}", "Offsets left to restore.", GROUP, TOPIC, PARTITION)


def error_type_label(error: BaseException | str | None) -> str:
    """The label ``ERROR``. An exception's message may hold a record's data, so it is left out."""
    return type(error).__qualname__ if isinstance(error, BaseException) else error or ""


def _reset_metrics_after_fork() -> None:
    for metric in METRICS:
        metric.reset()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_metrics_after_fork)

"""The span of what a consumer has handed out. It is the program's current span until the program asks for more."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Sequence
from typing import Any

from .. import telemetry


class HandedSpans:
    """The spans of one consumer, one at a time. Begin them in the program's own thread or task."""

    def __init__(self, group: str | None) -> None:
        self._group = group or ""
        self._span: telemetry.Span | None = None

    def begin_record_span(self, record: Any) -> None:
        """Begins the span of a record."""
        if (tracer := telemetry.tracer) is not None:
            self._span = tracer.process(self._group, record.topic, record.partition, record.offset, record.headers)
            self._span.enter()

    def begin_batch_span(self, records: Sequence[Any]) -> None:
        """Begins one span for all these records."""
        if records and (tracer := telemetry.tracer) is not None:
            self._span = tracer.start_batch_span(self._group, [(record.topic, record.headers) for record in records])
            self._span.enter()

    def end_span(self) -> None:
        """Ends the last span. It is kept: after a ``close`` in another thread, the reading thread must leave it too."""
        if self._span is not None:
            self._span.end()

    def iter_in_spans[T](self, items: Iterable[T], begin: Callable[[T], None]) -> Iterator[T]:
        """Yields each item within its span."""
        for item in items:
            begin(item)
            try:
                yield item
            finally:
                self.end_span()


class TracedLoop[T](AsyncGenerator[T]):
    """``HandedSpans.iter_in_spans`` for ``async for``.

    After a ``break``, asyncio closes a real generator later and in another task. The last span would then stay the
    current one of the program's task. This object is deleted at once, in that task.
    """

    def __init__(self, items: AsyncGenerator[T], spans: HandedSpans, begin: Callable[[T], None]) -> None:
        self._items, self._spans, self._begin = items, spans, begin

    async def asend(self, value: None) -> T:
        self._spans.end_span()
        item = await anext(self._items)
        self._begin(item)
        return item

    async def athrow(self, *error: Any) -> T:
        self._spans.end_span()
        return await self._items.athrow(*error)

    def __del__(self) -> None:
        self._spans.end_span()

"""Lets a request work for a few milliseconds at a time, so that the gateway serves other clients in between.

A handler loops with ``async for item in iter_yielding(items)`` over all that grows with the request or with the
cluster. The image may change between two items, so a loop over a part of the image needs a copy of that part.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import Counter
from collections.abc import AsyncIterator, Generator, Iterable, Sequence
from contextvars import ContextVar
from typing import Any, Final

# How long one request may work in one turn of the loop.
STEP_S = 0.003
# The maximum number of array elements in a small request. A small Produce or Fetch runs in one step, without a task.
SMALL: Final = 256
SORTED_AT_ONCE = 4_096


class Pace:
    """The time that is left of a request's step. All tasks of the request share it."""

    __slots__ = ("_ends", "_loop", "_renewing")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._renew_time_slice()

    def _renew_time_slice(self) -> None:
        self._ends, self._renewing = self._loop.time() + STEP_S, False

    def is_time_slice_over(self) -> bool:
        """Whether the request must call ``yield_to_loop``."""
        return self._loop.time() > self._ends

    async def yield_to_loop(self) -> None:
        """Wait for the next step. The first task that waits goes on in any case, the others if time is left."""
        while self._renewing:
            await asyncio.sleep(0)
            if not self.is_time_slice_over():
                return
        self._renewing = True
        self._loop.call_soon(self._renew_time_slice)
        await asyncio.sleep(0)


_current: ContextVar[Pace | None] = ContextVar("pace", default=None)


def start_time_slicing() -> Pace:
    """Give the running task a pace of its own. The tasks that it starts inherit the pace."""
    pace = Pace(asyncio.get_running_loop())
    _current.set(pace)
    return pace


class _Paced[T](AsyncIterator[T]):
    # An asynchronous generator would cost a task whenever a loop ends early.
    __slots__ = ("_items", "_pace")

    def __init__(self, items: Iterable[T]) -> None:
        self._items = iter(items)
        self._pace = _current.get() or start_time_slicing()

    async def __anext__(self) -> T:
        for item in self._items:
            if self._pace.is_time_slice_over():
                await self._pace.yield_to_loop()
            return item
        raise StopAsyncIteration


def iter_yielding[T](items: Iterable[T]) -> AsyncIterator[T]:
    """The items, with a rest whenever the request's step is used up. Several tasks may share the iterator."""
    return _Paced(items)


def iter_pieces[T](items: Sequence[T]) -> AsyncIterator[Sequence[T]]:
    """``iter_yielding`` in pieces of ``SMALL`` items, for items that take less time than a look at the clock."""
    if len(items) <= SMALL:
        return _Paced((items,))
    return _Paced(items[at : at + SMALL] for at in range(0, len(items), SMALL))


async def run_generator_time_sliced[T](steps: Generator[object, None, T]) -> T:
    """The result of a generator that yields wherever it can rest."""
    pace = _current.get() or start_time_slicing()
    try:
        while True:
            next(steps)
            if pace.is_time_slice_over():
                await pace.yield_to_loop()
    except StopIteration as end:
        result: T = end.value
        return result


async def count_in_steps[T](items: Iterable[T]) -> Counter[T]:
    """``Counter`` in steps."""
    counts: Counter[T] = Counter()
    async for item in iter_yielding(items):
        counts[item] += 1
    return counts


async def sort_in_steps[Ordered: Any](items: Iterable[Ordered]) -> list[Ordered]:
    """``sorted`` in steps."""
    given = list(items)
    runs = [sorted(given[at : at + SORTED_AT_ONCE]) async for at in iter_yielding(range(0, len(given), SORTED_AT_ONCE))]
    return [item async for item in iter_yielding(heapq.merge(*runs))]

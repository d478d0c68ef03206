"""Tasks that wait for a condition. Each names a *subject*, such as a partition, and is checked when that changes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterable
from itertools import count

ANYTHING = "anything"
"""The subject of waiters that are checked after every change."""

Lacks = Callable[[], Hashable | None]
"""Returns the subject that blocks a waiter; None if its condition holds."""


class _Waiter:
    __slots__ = ("future", "lacks", "number", "subject")

    def __init__(self, number: int, lacks: Lacks, subject: Hashable, future: asyncio.Future[None]) -> None:
        self.number, self.lacks, self.subject, self.future = number, lacks, subject, future


class Waiters:
    """The waiters, indexed by subject, so that a change checks only those that it affects."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._numbers = count()
        self._by_subject: dict[Hashable, set[_Waiter]] = {}

    async def wait(self, lacks: Lacks, timeout_s: float) -> bool:
        """Wait until ``lacks`` returns None; False if that takes longer than ``timeout_s``."""
        subject = lacks()
        if subject is None:
            return True
        waiter = _Waiter(next(self._numbers), lacks, subject, self._loop.create_future())
        self._add(waiter)
        try:
            async with asyncio.timeout(timeout_s):
                await waiter.future
        except TimeoutError:
            return lacks() is None
        finally:
            self._remove(waiter)
        return True

    def notify_changed(self, subjects: Iterable[Hashable] = ()) -> None:
        """Check the waiters of these subjects, and wake those whose condition holds."""
        known = self._by_subject
        if not known:
            return
        affected = [waiter for subject in {ANYTHING, *subjects} if subject in known for waiter in known[subject]]
        for waiter in sorted(affected, key=lambda waiter: waiter.number):
            subject = waiter.lacks()
            if subject == waiter.subject:
                continue
            self._remove(waiter)
            if subject is not None:
                waiter.subject = subject
                self._add(waiter)
            elif not waiter.future.done():
                waiter.future.set_result(None)

    def _add(self, waiter: _Waiter) -> None:
        self._by_subject.setdefault(waiter.subject, set()).add(waiter)

    def _remove(self, waiter: _Waiter) -> None:
        waiting = self._by_subject.get(waiter.subject)
        if waiting is not None:
            waiting.discard(waiter)
            if not waiting:
                del self._by_subject[waiter.subject]

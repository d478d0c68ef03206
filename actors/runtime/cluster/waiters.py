"""Tasks that wait for something to become true, and what must change before it can."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Iterable
from itertools import count

ANYTHING = "anything"
"""The subject of those that have to be looked at after each change."""

Lacks = Callable[[], Hashable | None]
"""The subject that has to change before one can go on; None if it can."""


class _Waiter:
    __slots__ = ("future", "lacks", "number", "subject")

    def __init__(self, number: int, lacks: Lacks, subject: Hashable, future: asyncio.Future[None]) -> None:
        self.number, self.lacks, self.subject, self.future = number, lacks, subject, future


class Waiters:
    """Each waits for one subject at a time. So a change costs nothing for those that wait for another subject."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._numbers = count()
        self._by_subject: dict[Hashable, set[_Waiter]] = {}

    async def wait(self, lacks: Lacks, timeout_s: float) -> bool:
        """Wait until nothing is lacking; False if that takes longer than ``timeout_s``."""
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

    def changed(self, subjects: Iterable[Hashable] = ()) -> None:
        """These subjects have changed: those that wait for them, and do not lack anything else, go on."""
        known = self._by_subject
        if not known:
            return
        looked_at = [waiter for subject in {ANYTHING, *subjects} if subject in known for waiter in known[subject]]
        for waiter in sorted(looked_at, key=lambda waiter: waiter.number):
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

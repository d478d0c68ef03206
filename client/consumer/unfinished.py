"""What a loop over a group's consumer has not finished: the record that it has left, and those that wait for sends."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Any

from ..errors import DeadlineError
from ..positions import Position
from ..work import Hold, LoopWork, Send, Sender, Stride, call_soon, works
from .consumer import Consumer
from .handout import Ends, Handout
from .life import Life


class _Stride:
    """The records of one partition that a loop takes in a row, or one batch of several. A mark is an offset."""

    __slots__ = ("_first", "_first_mark", "_in_use", "_positions", "_progress", "_work", "_works")

    def __init__(
        self, work: Unfinished, handout: Handout[Any, Any], positions: Sequence[Position], first: Ends
    ) -> None:
        self._work, self._works, self._first = work, works.get(), first
        self._in_use, self._positions, self._progress = handout.in_use, set(positions), positions[0].progress
        self._first_mark = self._progress.finished if len(positions) > 1 else None

    def mark(self) -> int | None:
        if works.get() is not self._works or self._in_use != self._positions or not self._work.is_open:
            return None
        mark = self._progress.finished
        return mark if self._progress.handed > mark and self._first_mark in (None, mark) else None

    def offsets_at(self, mark: int) -> Ends:
        if self._first_mark is not None:
            return self._first
        return {tp: max(offset, mark) for tp, offset in self._first.items()}


class Unfinished(LoopWork):
    """Each hold has, by partition, the offset of the record or batch that the program had when it sent.

    A program that commits by itself may still work on earlier batches. So its sends count for all that is not
    committed, and their holds have no offsets.
    """

    __slots__ = ("_commits_itself", "_consumer", "_handout", "_has_looped", "_life", "_loop")

    def __init__(self, consumer: Consumer, handout: Handout[Any, Any], life: Life, *, commits_itself: bool) -> None:
        super().__init__()
        self._consumer, self._handout, self._life, self._commits_itself = consumer, handout, life, commits_itself
        self._loop = asyncio.get_running_loop()
        self._has_looped = False  # a loop has got the last records, and not ``poll`` or ``batch``

    def hold(self, sender: Sender, send: Send | None, is_own: bool) -> Hold | None:
        handout, before = self._handout, None
        if handout.is_reserved or not self._commits_itself:
            before = handout.unfinished_offsets(self._consumer.positions if handout.is_reserved else (*handout.in_use,))
            if not before:
                return None
        self.pending.add(hold := Hold(self, sender, send, is_own, before))
        return hold

    def begin_stride(self, first: Hold) -> Stride | None:
        handout, positions = self._handout, (*self._handout.in_use,)
        if works.get() != (self,) or handout.is_reserved or first.before is None:
            return None
        if first.before.keys() != {position.tp for position in positions}:
            return None
        return _Stride(self, handout, positions, first.before)

    def is_to_blame(self, hold: Hold) -> bool:
        """The handlers of ``run`` answer for their own sends, and no other send may end it."""
        return not self._handout.is_reserved and super().is_to_blame(hold)

    def enter(self) -> None:
        if self._handout.has_group:
            super().enter()

    def on_poll(self) -> None:
        """Call this in the program's thread or task. ``poll`` and ``batch`` go on after the last record."""
        self.enter()
        self._has_looped = False

    def on_loop(self) -> bool:
        """Call this in the program's thread or task, when a loop or ``run`` begins. True: first call ``restart``."""
        self.enter()
        has_looped, self._has_looped = self._has_looped, self._handout.has_group
        return has_looped and bool(self.failed or self._handout.in_use) and not self._handout.is_reserved

    async def restart(self) -> None:
        """Goes back to what the last loop has left unfinished. Raises as ``check`` does."""
        self._handout.take_back(self._handout.unfinished_offsets((*self._handout.in_use,)))
        self.check(goes_on=False)

    def on_send_failed(self, hold: Hold) -> None:
        if len(self.failed) == 1:
            call_soon(self._loop, self._interrupt)

    def _interrupt(self) -> None:
        if self.failed:
            self._life.set_interrupted(True)
            self._consumer._interrupt_read()

    async def limit_commit(self, finished: Ends, wait_s: float, *, is_step: bool) -> Ends:
        """How much of what is ``finished`` may be committed, after a wait for the sends so far.

        ``is_step``: the loop itself commits, and gets the error of a send, or DeadlineError.
        """
        earlier = self.pending.copy()
        if wait_s and not await self.wait_for_sends(wait_s) and is_step:
            self.check()
            raise DeadlineError(
                f"nothing is committed: records that the program has sent are not acknowledged after {wait_s:g} s",
                "check that the brokers take writes, and commit again",
            )
        earlier &= self.pending
        if is_step:
            self.check()
        limits = self.held_offsets(earlier)
        return {tp: min(offset, limits.get(tp, offset)) for tp, offset in finished.items()}

    def held_offsets(self, pending: Iterable[Hold]) -> Ends:
        """From where on these sends, and the failed ones, keep records unfinished."""
        return self._lowest_offsets([*pending, *(hold for hold in self.failed.copy() if not hold.is_looked_at)])

    def _lowest_offsets(self, holds: Iterable[Hold]) -> Ends:
        found: Ends = {}
        for hold in holds:
            if (offsets := hold.offsets()) is None:
                return {at.tp: at.progress.first_uncommitted for at in self._consumer.positions}
            for tp, offset in offsets.items():
                if offset < found.get(tp, offset + 1):
                    found[tp] = offset
        return found

    def check(self, *, goes_on: bool = True) -> None:
        """Raises the first error that the program has not handled. The records from there on are then the next ones.

        ``goes_on``: the program has caught what ``flush`` has raised. Else that has ended its last loop.
        """
        if not (failed := self.failed.copy()):
            return
        self._life.set_interrupted(False)
        unhandled = [hold for hold in failed if not (hold.is_looked_at or (goes_on and hold.is_raised))]
        errors = [hold.report() for hold in unhandled if not hold.is_raised]
        ends = self._handout.take_back(self._lowest_offsets(unhandled), has_send_failed=True)
        del self.failed[: len(failed)]
        if self.failed:
            self._interrupt()
        if errors:
            places = ", ".join(f"{tp.topic}[{tp.partition}] offset {offset}" for tp, offset in sorted(ends.items())[:5])
            result = f", so the consumer has gone back to {places}" if places else ""
            errors[0].add_note(f"a send of the loop has failed{result}")
            raise errors[0]

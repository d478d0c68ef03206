"""Ties each send to the work that has made it, so that a record or a job is finished only with its sends.

A send belongs to the handlers, jobs and loops in its context. A thread or task without any may be helping a loop, so
that loop waits for its sends too. The reasons are in docs/design/groups.md#the-sends-of-a-record.

The program, the producers and the consumers may each have their own thread, and a signal handler may send. So nothing
here takes a lock.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import threading
import weakref
from collections.abc import Callable, Sequence
from typing import Any, Protocol

import msgspec

from . import clock

# How long a consumer or a queue that stops, or gives up partitions, waits for the sends of its records.
SENDS_S = 5.0
# What has become of a failed record: nothing yet; the program has asked for its error; we have raised or retried it.
UNSEEN, SEEN, REPORTED = 0, 1, 2


class Failure:
    """Records of one topic that have failed with one error, and which of them the program has looked at."""

    __slots__ = ("at", "error", "holds", "logged", "merged", "names", "seen", "topic")

    def __init__(self, topic: str, error: BaseException, records: int, now: float, names: Sequence[str] = ()) -> None:
        self.topic: str = topic
        self.error: BaseException = error
        self.at: float = now
        self.names: Sequence[str] = names  # of the first records
        self.seen: bytearray = bytearray(records)  # by a record's index, set by any thread
        self.merged: int = 0  # further unseen records, which no future leads to
        self.holds: list[Hold] = []
        self.logged: bool = False

    @property
    def unseen_count(self) -> int:
        """The number of records whose error the program has not got."""
        return self.merged + self.seen.count(UNSEEN)

    def mark_all_seen(self) -> None:
        """Notes that the program has got the error of all records."""
        self.seen, self.merged = bytearray([SEEN]) * len(self.seen), 0

    def take_for_caller(self) -> Failure | None:
        """The unseen records that the caller's ``flush`` raises: all but those of other threads' and tasks' work."""
        callers = works.get()
        own = [hold for hold in self.holds if (hold.work.owner in callers if hold.is_own else not callers)]
        foreign = {hold.index for hold in self.holds if hold.is_own and hold.work.owner.answers}
        foreign -= {hold.index for hold in own}
        indexes = [index for index, state in enumerate(self.seen) if state == UNSEEN and index not in foreign]
        if not indexes and not self.merged:
            return None
        for hold in own:
            hold.is_raised |= self.seen[hold.index] == UNSEEN
        for index in indexes:
            self.seen[index] = REPORTED
        names = [self.names[index] for index in indexes[:1] if index < len(self.names)] if indexes else self.names
        taken = Failure(self.topic, self.error, len(indexes) + self.merged, self.at, names)
        self.merged = 0
        return taken


class Sender(Protocol):
    """One of the program's producers."""

    maker: int  # ``caller_id`` of the thread or task that has made it

    def hurry(self) -> None:
        """Ends the linger of its records. Any thread may call this."""


class Send(Protocol):
    """A record that a producer has taken."""

    @property
    def is_watched(self) -> bool:
        """Whether the program has asked to be told of its error."""

    def locate_failure(self) -> tuple[Failure, int] | None:
        """The record's failure, and its index there. None if it has succeeded."""


class Stride(Protocol):
    """Steps of a loop whose offsets one number tells."""

    def mark(self) -> int | None:
        """The number for a send of the caller. None if the caller is outside the stride."""

    def offsets_at(self, mark: int) -> Any:
        """``Hold.before`` of a send with this number."""


class Hold(msgspec.Struct, eq=False):
    """One send, which keeps one work from being finished. The producer calls it once the send is done."""

    work: Work
    sender: Sender
    send: Send | None  # None until the producer has taken the record
    is_own: bool  # the work is in the send's context
    before: Any = None  # for a loop: how far it had come
    failure: Failure | None = None
    index: int = 0
    is_raised: bool = False  # ``flush`` has raised the error to the code that has sent the record

    def __call__(self, batch: Any = None) -> None:
        work = self.work
        if self.send is not None and (batch is None or batch.error is not None):
            self.failure, self.index = self.send.locate_failure() or (None, 0)
            if self.failure is not None and work.is_to_blame(self):
                self.failure.holds.append(self)
                work.failed.append(self)
                work.on_send_failed(self)
        work.pending.discard(self)
        if work.waiters:
            work.tell_waiters(self)

    def offsets(self) -> Any:
        """How far a loop may commit while this hold is pending, or has failed."""
        return self.before

    @property
    def is_looked_at(self) -> bool:
        """Whether the program has asked for the error of this failed send."""
        assert self.failure is not None and self.send is not None
        return self.send.is_watched or self.failure.seen[self.index] == SEEN

    def report(self) -> BaseException:
        """The error of this failed send, which the producer then neither logs nor raises."""
        assert self.failure is not None
        self.failure.seen[self.index] = self.failure.seen[self.index] or REPORTED
        return self.failure.error


class Work:
    """The sends of one call of a handler. Subclasses have those of a loop."""

    __slots__ = ("answers", "failed", "is_dismissed", "is_open", "pending", "waiters")

    def __init__(self) -> None:
        self.pending: set[Hold] = set()
        self.failed: list[Hold] = []  # a hold comes here before it leaves ``pending``
        self.is_open: bool = True  # False: further sends in its context are not its own
        self.answers: bool = True  # it reports its failures itself
        self.is_dismissed: bool = False
        self.waiters: dict[Callable[[], object], set[Hold]] = {}

    @property
    def owner(self) -> Work:
        """The work that is in the context of its own sends."""
        return self

    def hold(self, sender: Sender, send: Send | None, is_own: bool) -> Hold | None:
        """Notes a new send. None if the work need not wait for it."""
        self.pending.add(hold := Hold(self, sender, send, is_own))
        return hold

    def begin_stride(self, first: Hold) -> Stride | None:
        """Lets the caller's sends after this one share a hold. None if each needs its own."""
        return None

    def tell_waiters(self, done: Hold) -> None:
        for callback, left in self.waiters.copy().items():
            left.discard(done)
            if not left and self.waiters.pop(callback, None) is not None:
                callback()

    def is_to_blame(self, hold: Hold) -> bool:
        """Whether the failure of this send is the failure of the work."""
        return True

    def on_send_failed(self, hold: Hold) -> None:
        if self.is_dismissed:
            hold.report()

    def when_sent(self, callback: Callable[[], object]) -> None:
        """Calls ``callback`` once the sends so far are done: now, or later in a producer's thread."""
        left = self.waiters[callback] = self.pending.copy()
        left &= self.pending  # some may have ended just now
        if not left and self.waiters.pop(callback, None) is not None:
            callback()

    def hurry(self) -> None:
        """Call this if something waits for the sends."""
        for sender in {hold.sender for hold in self.pending.copy()}:
            sender.hurry()

    async def wait_for_sends(self, timeout_s: float | None) -> bool:
        """Waits for the sends so far, but not for later ones. Returns whether they are done."""
        if not self.pending:
            return True
        loop, done = asyncio.get_running_loop(), asyncio.Event()
        self.when_sent(wake := lambda: call_soon(loop, done.set))
        self.hurry()
        try:
            with contextlib.suppress(TimeoutError):
                async with clock.timeout(timeout_s):
                    await done.wait()
        finally:
            self.waiters.pop(wake, None)
        return done.is_set()

    def take_error(self) -> BaseException | None:
        """The first error of a send that the program has not handled. Call it when the program goes on."""
        unhandled = [hold for hold in self.failed.copy() if not (hold.is_raised or hold.is_looked_at)]
        errors = [hold.report() for hold in unhandled]
        return errors[0] if errors else None

    def dismiss(self) -> None:
        """Notes that the work has failed, or is left unfinished. Its sends need no report of their own."""
        self.is_open, self.is_dismissed = False, True
        for hold in self.failed.copy():
            hold.report()


# The handlers, jobs and loops that this code runs in.
works: contextvars.ContextVar[tuple[Work, ...]] = contextvars.ContextVar("logeion_works", default=())
# The loops of this process. An event loop may end without closing its consumers, which must then be freed.
loops: dict[weakref.ref[Work], None] = {}


def hold_send(sender: Sender, send: Send | None = None) -> list[Hold]:
    """Ties the caller's next send to its works. The producer must call each hold, also if it refuses the record."""
    holds = []
    for work in works.get():
        if work.is_open and (hold := work.hold(sender, send, True)) is not None:
            holds.append(hold)
        elif not work.answers:  # a closed loop: the caller's later sends need not come here
            works.set(tuple(other for other in works.get() if other.answers))
    if not holds:
        for reference in loops.copy():
            if (loop := reference()) is not None and (hold := loop.hold(sender, send, False)) is not None:
                holds.append(hold)
    return holds


def caller_id() -> int:
    """A number for the calling task, or else the calling thread."""
    task = None if asyncio._get_running_loop() is None else asyncio.current_task()
    return threading.get_ident() if task is None else id(task)


def call_soon(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    """``loop.call_soon`` for any thread. It does nothing if the loop is closed."""
    if asyncio._get_running_loop() is loop:
        loop.call_soon(callback)
    else:
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback)


class LoopWork(Work):
    """The sends of a program that takes its records or jobs itself."""

    __slots__ = ("__weakref__", "_reader")

    def __init__(self) -> None:
        super().__init__()
        self._reader = 0

    def enter(self) -> None:
        """Call this in the program's thread or task, when it begins to read."""
        if self not in (others := works.get()) and self.is_open:
            self._reader, loops[weakref.ref(self, _forget_loop)] = caller_id(), None
            works.set((*(other for other in others if other.is_open), self))

    def is_to_blame(self, hold: Hold) -> bool:
        """Another thread's send is the loop's if the loop has made the producer. Else a web request could end it."""
        return hold.is_own or hold.sender.maker == self._reader

    def close(self) -> None:
        """Leaves the failures that the loop has not raised to their producers."""
        self.is_open = self.answers = False
        _forget_loop(weakref.ref(self))


def _forget_loop(reference: weakref.ref[Work]) -> None:
    loops.pop(reference, None)


def _forget_works_in_child() -> None:
    works.set(())
    loops.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget_works_in_child)

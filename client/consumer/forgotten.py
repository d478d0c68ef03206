"""Consumers that a program has stopped reading without ``close``. Their heartbeats keep their partitions from others.

Such a consumer is closed when it is garbage collected. While it is still referenced, the one that waits for it warns.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import weakref
from collections.abc import Callable, Coroutine
from typing import Any

from .. import clock
from .member import Member, log

# A new member warns when it has waited this long for another one that is not read.
WARN_S = 5.0
LOOK_S = 1.0
_closing: set[asyncio.Task[None]] = set()


class _Token:
    """An object that is freed together with its consumer."""


class Collectable:
    """The base of a consumer that has a ``Finalizer``. The slot is the one attribute that the stand-in lacks."""

    __slots__ = ("_finalizer_token",)
    _finalizer_token: _Token


class Finalizer[T: Collectable]:
    """Runs ``close(stand_in)`` on the loop once the program has dropped the consumer.

    ``stand_in`` shares all attributes of the consumer, but does not keep it alive. The client and the exit handler hold
    it in the consumer's place, so they still wait for a close that has begun here.
    """

    def __init__(
        self, consumer: T, close: Callable[[T], Coroutine[Any, Any, None]], loop: asyncio.AbstractEventLoop
    ) -> None:
        self.stand_in: T = object.__new__(type(consumer))
        # An object's first dict keeps its values inside that object, so both get a new one.
        self.stand_in.__dict__ = consumer.__dict__ = dict(vars(consumer).items())
        self._close, self._loop, self._pid = close, loop, os.getpid()
        self._member: Member | None = None
        self._finalize: weakref.finalize[[], _Token] | None = None

    def watch_consumer(self, consumer: T) -> None:
        """From now on, the consumer is closed when it is freed. Until then, nothing here keeps it alive."""
        if self._finalize is not None:
            return
        # In a cycle, Python calls the callbacks of weak references first. The owner's ``__del__`` or ``finally`` comes
        # later, and may still use the consumer. So the first callback only lets go of the token, which then lives
        # until the consumer is really freed.
        token = consumer._finalizer_token = _Token()
        weakref.finalize(consumer, id, token).atexit = False
        self._finalize = weakref.finalize(token, self._on_garbage_collected)
        self._finalize.atexit = False

    def watch_member(self, member: Member | None) -> None:
        """Takes the consumer's member, before that starts."""
        self._member = member
        if member is not None:
            member.on_start = _schedule_join_check

    def cancel(self) -> None:
        """Notes that the consumer is closed."""
        if self._finalize is not None:
            self._finalize.detach()

    def _on_garbage_collected(self) -> None:
        """Runs in any thread, between any two bytecodes, so it takes no lock."""
        if os.getpid() != self._pid:
            return
        if self._member is not None:
            self._member.is_forgotten = True
            self._member.leave_reason = "the consumer was garbage collected without close()"
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._begin_close)

    def _begin_close(self) -> None:
        # Once ``asyncio.run`` has cancelled all tasks, it would not wait for a new one.
        if self._member is None or not self._member.is_cancelled:
            _closing.add(task := self._loop.create_task(self._close(self.stand_in)))
            task.add_done_callback(_on_closed)


def _on_closed(task: asyncio.Task[None]) -> None:
    _closing.discard(task)
    if not task.cancelled() and (error := task.exception()) is not None:
        log.error("a consumer was garbage collected, and closing it has failed", exc_info=error)


def _schedule_join_check(member: Member) -> None:
    if member.find_local_group_peers():
        asyncio.get_running_loop().call_later(WARN_S, _warn_if_join_blocked, member)


def _warn_if_join_blocked(member: Member, has_collected: bool = False) -> None:
    """Repeats itself until the member has partitions, or has warned."""
    siblings = [other for other in member.find_local_group_peers() if not other.life.is_closing_or_closed]
    if member.life.is_closing_or_closed or member.has_partitions or not siblings:
        return
    unread = [other.life for other in siblings if other.has_partitions and _has_stopped_polling(other)]
    if unread and not _has_stopped_polling(member):
        if has_collected:
            log.warning(
                "a consumer of group %r waits for partitions. Another consumer in this process has them, and has not "
                "been read for %.0f s. It keeps them for up to max_poll_interval_ms (%.0f). If you no longer read it, "
                "close() it, or use `with`",
                member.group,
                clock.now() - unread[0].asked_at,
                unread[0].limit_s * 1000,
            )
            return
        # A traceback's cycle may be the last reference, and a process that only waits starts no collection.
        if gc.isenabled():
            gc.collect()
        has_collected = True
    asyncio.get_running_loop().call_later(LOOK_S, _warn_if_join_blocked, member, has_collected)


def _has_stopped_polling(member: Member) -> bool:
    return not member.life.waiting and clock.now() - member.life.asked_at >= WARN_S

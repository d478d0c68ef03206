"""Sends a consumer's commits one at a time. Otherwise the retry of one could overwrite a later one."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from typing import Generic, TypeVar

from .. import clock
from ..errors import DeadlineError
from ..positions import TopicPartition
from .tasks import start_unlogged_task

T = TypeVar("T")


class Commits(Generic[T]):
    """Commits in the order of the calls. ``send`` gets the offsets of one commit, and the seconds that are left."""

    def __init__(self, group: str, send: Callable[[Mapping[TopicPartition, T], float], Awaitable[None]]) -> None:
        self._group, self._send = group, send
        self._turn = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()
        self._open: tuple[dict[TopicPartition, T], asyncio.Task[None]] | None = None  # the last one, if it may grow

    def queue_commit(
        self, offsets: Mapping[TopicPartition, T], limit_s: float, *, merge: bool = False
    ) -> asyncio.Task[None]:
        """The task that commits these offsets. It raises what ``send`` raises, and DeadlineError.

        Consecutive calls with ``merge`` share a task until it sends. So the queue stays short if callers do not wait.
        """
        if merge and self._open is not None:
            self._open[0].update(offsets)
            return self._open[1]
        own = dict(offsets)
        task = start_unlogged_task(self._commit_in_order(own, limit_s))
        self._open = (own, task) if merge else None
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _commit_in_order(self, offsets: dict[TopicPartition, T], limit_s: float) -> None:
        began = clock.now()
        try:
            async with clock.timeout(limit_s):
                await self._turn.acquire()
        except TimeoutError:
            what = f"a commit of group {self._group!r} has waited {limit_s:g} s for an earlier one"
            raise DeadlineError(what, "check that the group's coordinator is running") from None
        finally:
            if self._open is not None and self._open[0] is offsets:
                self._open = None
        try:
            await self._send(offsets, max(limit_s - round(clock.now() - began, 1), 0.1))
        finally:
            self._turn.release()

    async def wait_for_pending(self, timeout_s: float | None = None) -> None:
        """Waits until the commits so far have succeeded or failed, or until the timeout."""
        if self._tasks:
            with contextlib.suppress(TimeoutError):
                async with clock.timeout(timeout_s):
                    await asyncio.wait(self._tasks)

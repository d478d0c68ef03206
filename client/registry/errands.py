"""Requests to the registry that go on when a waiting call is cancelled, and a cache of a limited size."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from functools import partial
from typing import TYPE_CHECKING, Any

from .. import clock
from ..errors import ClosedError
from ..net.cluster import Cluster

if TYPE_CHECKING:
    from .api import Registry

# How many schemas a producer or consumer keeps.
KEPT_MAX = 1000
# How long the error of a request that nobody waited for is kept for the next call.
ERROR_KEPT_S = 5.0


def put_with_eviction[K, V](cache: dict[K, V], key: K, value: V) -> None:
    """Adds an entry, and drops the oldest one of a full cache."""
    if len(cache) >= KEPT_MAX:
        del cache[next(iter(cache))]
    cache[key] = value


class Errands:
    """The tasks that talk to the registry for one producer or consumer.

    A program that polls with a short timeout cancels each of its waits. Its request must still come to an end.
    """

    def __init__(self, cluster: Cluster, deadline_s: float, *, patient: bool = True) -> None:
        self._cluster = cluster
        self._deadline_s, self._patient = deadline_s, patient
        self._registry: Registry | None = None
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}

    async def run_or_join(self, key: Hashable, work: Callable[[Registry], Coroutine[Any, Any, None]]) -> None:
        """Waits for the task of this key, which is ``work`` unless one is under way. Raises what the task raises."""
        self._cluster.check_here()
        if self._registry is None:
            from .api import Registry  # only programs with schemas load the HTTP library

            self._registry = Registry(self._cluster, self._deadline_s, patient=self._patient)
        task = self._tasks.get(key)
        if task is None:
            task = self._tasks[key] = asyncio.create_task(work(self._registry))
            task.add_done_callback(partial(self._on_task_done, key))
        if not task.done():
            await asyncio.wait([task])
        self._remove_task(key, task)
        if task.cancelled():
            raise ClosedError("the client was closed while it waited for the schema registry")
        task.result()

    def _on_task_done(self, key: Hashable, task: asyncio.Task[None]) -> None:
        if task.cancelled() or task.exception() is None:
            self._remove_task(key, task)
        else:
            clock.call_later(ERROR_KEPT_S, self._remove_task, key, task)

    def _remove_task(self, key: Hashable, task: asyncio.Task[None]) -> None:
        if self._tasks.get(key) is task:
            del self._tasks[key]

    def close(self) -> None:
        """Ends all requests."""
        for task in self._tasks.values():
            task.cancel()

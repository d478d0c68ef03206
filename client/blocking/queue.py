"""The blocking queue: it takes its jobs from an asyncio ``Queue`` on the background loop, which renews their locks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Generic, TypeVar

from .. import crashes
from ..aio.queue import Queue as Core
from ..net.cluster import Cluster
from ..queues.jobs import Job
from .background import Background, closed, log, opened
from .consumer import CLOSE_S

K = TypeVar("K")
V = TypeVar("V")


class Queue(Generic[K, V]):
    """One worker of a queue: iterate over it, and end each job, best by ``with job:``.

    The worker joins its group when it is first asked for a job. It holds at most ``max_jobs`` jobs, so the loop waits
    while so many are not ended. Several threads may iterate over one queue. Leaving its ``with``, ``close`` or the end
    of its client closes the queue.
    """

    def __init__(
        self, cluster: Cluster, background: Background, topics: Sequence[Any], group: str, settings: Mapping[str, Any]
    ) -> None:
        """Use ``Client.queue``. ``settings`` are already ``checked``. Raises ConfigError."""

        async def make() -> Core[K, V]:
            return Core(cluster, topics, group, settings, run=background.run)

        self._core = background.run(make())
        self._background = background
        self._group = group
        opened(self)

    def __enter__(self) -> Queue[K, V]:
        self._background.run(self._core.__aenter__())
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        crashes.raised(error)
        self.close()

    def __iter__(self) -> Iterator[Job[K, V]]:
        job = self.poll(None)
        while job is not None:
            yield job
            job = self._background.run(self._next())

    async def _next(self) -> Job[K, V] | None:
        return None if self._core.stopped else await self._core.poll(None)

    def poll(self, timeout: float | None = 0.0) -> Job[K, V] | None:
        """The next job; None after ``timeout`` seconds (None: no limit), or once the queue is stopped.

        Raises KafkaError, DecodeError (the job is released), RegistryError (the job is kept), and ClosedError
        after ``close``.
        """
        crashes.reading(self._group)
        return self._background.run(self._core.poll(timeout))

    def stop(self) -> None:
        """Ends the loops over this queue. Running jobs keep their locks, and can still be ended.

        Another thread or a signal handler may call ``stop``.
        """
        self._background.loop.call_soon_threadsafe(self._core.stop)

    def close(self) -> None:
        """Sends the outcomes of ended jobs, releases all other jobs, and leaves the group. Takes seconds at most."""
        closed(self)
        try:
            self._background.end(self._core.close(), CLOSE_S)
        except TimeoutError:
            log.warning("a queue is not closed yet after %g s", CLOSE_S)

    def close_at_exit(self, timeout_s: float) -> None:
        """Closes the queue at the interpreter's exit, so that the last outcomes reach the broker."""
        self.close()

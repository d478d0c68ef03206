"""The blocking queue: it takes its jobs from an asyncio ``Queue`` on the background loop, which renews their locks."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from .. import crashes
from ..aio.queue import Queue as Core
from ..arguments import with_argument_checks
from ..handlers.checks import check_handler, check_handler_result
from ..handlers.django_connections import DjangoScope
from ..net.cluster import Cluster
from ..queues.attempts import guard_job_attempt, log_failed_jobs
from ..queues.jobs import Job
from ..stop_signals import LoopSource, StoppableLoop, stop_on_sigterm
from .background import Background, log, register_open_client, unregister_client
from .consumer import CLOSE_S


class Queue[K, V]:
    """One worker of a queue: call ``run`` with a handler, or iterate and end each job by ``with job:``.

    The worker joins its group when it is first asked for a job. It holds at most ``max_jobs`` jobs, so the loop waits
    while it is at that limit. Several threads may iterate over one queue. Leaving its ``with``, ``close`` or the end
    of its client closes the queue.

    In a loop of your own, ``with job:`` releases the job on an exception, and raises it again. Unless you catch it,
    each attempt ends the process. If a worker loses a lock again on a retry, the loop raises LockLostError. In the main
    thread, SIGTERM ends a loop after its current job, as it does ``run``.

    A record that cannot be decoded follows its topic's ``on_decode_error``. "raise" releases the record and raises
    DecodeError, which ``run`` only logs. "skip" rejects the record. ``"dead-letter:<topic>"`` accepts it once it is
    copied.

    A job that is released at ``close``, or because its worker has died, has used an attempt. With Logeion's broker, a
    job that was only fetched ahead is released at ``stop`` or ``close``, and keeps its attempts.

    A larger ``max_jobs`` also fetches many short jobs in one request. Apache Kafka sends a job's whole batch, and so
    does Logeion with gzip. With ``max_jobs=1``, a small ``batch_size`` of the producer then saves traffic.
    """

    def __init__(
        self, cluster: Cluster, background: Background, topics: Sequence[Any], group: str, settings: Mapping[str, Any]
    ) -> None:
        """Use ``Client.queue``. ``settings`` are already validated. Raises ConfigError."""

        async def create_core_queue() -> Core[K, V]:
            return Core(cluster, topics, group, settings, run=background.run_and_wait)

        self._core = background.run_and_wait(create_core_queue())
        self._background, self._group = background, group
        self._stopped = False  # the core learns of it later, in the loop
        register_open_client(self)

    def __enter__(self) -> Queue[K, V]:
        self._background.run_and_wait(self._core.__aenter__())
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        crashes.on_exception_raised(error)
        self.close()

    def __iter__(self) -> Iterator[Job[K, V]]:
        with StoppableLoop(LoopSource(lambda _: self.stop(), lambda: self._core._closing.begun), self._background.loop):
            job = self.poll(None)
            while job is not None:
                yield job
                job = self._take_job_in_burst() or self._background.run_and_wait(self._next_job())

    def _take_job_in_burst(self) -> Job[K, V] | None:
        return None if self._stopped else self._core.take_in_burst()

    async def _next_job(self) -> Job[K, V] | None:
        return None if self._core.stopped else await self._core.poll(None)

    def run(self, handler: Callable[[Job[K, V]], object]) -> None:
        """Calls ``handler`` with each job, in this thread, until the queue is stopped.

        A job is accepted when the handler has returned, and its sends have succeeded. If one of those fails, or the
        record cannot be decoded, the error is logged, the job is released, and the loop goes on. A RetryLaterError of
        the handler postpones the job: it comes again after that delay, and has used no attempt.

        Raises ConfigError, KafkaError, RegistryError, ClosedError.
        With ``until="end"``, the call ends by raising the error of a job whose latest attempt has failed. Without
        one, it raises the RetryLaterError of the first job that it leaves postponed.

        In the main thread, SIGTERM means ``stop`` unless the program has a handler for it. The call then waits up to 20
        seconds for the running jobs of all threads, and raises SystemExit in each. The process dies of the signal after
        its clean-up.
        """
        check_handler(handler, may_await=False)
        crashes.register_reader(self._group)
        self.__enter__()
        django = DjangoScope(has_own_context=False)
        django.release_connections()
        with stop_on_sigterm(self.stop), log_failed_jobs(self._group, self._background.loop) as failures:
            while (
                job := self._take_job_in_burst() or self._background.run_and_wait(self._core.next_readable(failures))
            ) is not None:
                with guard_job_attempt(self._group, job, django, failures, self._core.failed_jobs):
                    check_handler_result(handler(job))
        self._core.failed_jobs.raise_first_error()

    @with_argument_checks
    def poll(self, timeout: float | None = 0.0) -> Job[K, V] | None:
        """The next job; None after ``timeout`` seconds (None: no limit), or once the queue is stopped.

        Raises KafkaError, DecodeError (the job is released), RegistryError (the job is kept), and ClosedError
        after ``close``. Raises LockLostError after a retried job has kept the client from renewing its lock.
        """
        crashes.register_reader(self._group)
        self._core._sends.enter()
        return self._take_job_in_burst() or self._background.run_and_wait(self._core.poll(timeout))

    def stop(self) -> None:
        """Ends the loops over this queue. Running jobs keep their locks, and can still be ended.

        Another thread or a signal handler may call ``stop``.
        """
        self._stopped = True
        self._background.loop.call_soon_threadsafe(self._core.stop)

    def close(self) -> None:
        """Sends the outcomes of ended jobs, releases all other jobs, and leaves the group. Takes seconds at most."""
        self._stopped = True
        unregister_client(self)
        try:
            self._background.run_close_unless_forked(self._core.close(), CLOSE_S)
        except TimeoutError:
            log.warning("a queue is not closed yet after %g s", CLOSE_S)

    def close_at_exit(self, timeout_s: float) -> None:
        """Internal: closes the queue at the interpreter's exit, so that the last outcomes reach the broker."""
        self.close()

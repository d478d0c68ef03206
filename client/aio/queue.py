"""The asyncio queue: the jobs of typed topics, shared among the workers of a share group."""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any
from weakref import WeakSet

from logeion.wire.apis import ACK_ACCEPT, ACK_REJECT, ACK_RELEASE
from logeion.wire.errors import LogeionError

from .. import clock, crashes, telemetry, troubles
from ..arguments import with_argument_checks
from ..consumer.closing import Closing
from ..errors import ClosedError, LockLostError
from ..forks import warn_close_after_fork
from ..handlers.checks import check_handler, check_handler_result
from ..handlers.context import HandlerContexts
from ..handlers.django_connections import AsyncDjangoScope
from ..handlers.failure_log import FailureLog
from ..letters.reasons import acknowledgement_reason
from ..letters.writer import LetterWriter
from ..net.cluster import Cluster
from ..queues.attempts import guard_job_attempt, log_failed_jobs
from ..queues.ending import Ending
from ..queues.failed_jobs import FailedJobs
from ..queues.job_sends import QueueSends
from ..queues.jobs import Home, Job, Run
from ..queues.locks import Lock
from ..queues.member import log
from ..queues.worker import Worker
from ..registry.readers import Readers, SchemaNeededError
from ..stop_signals import LoopSource, StoppableLoop, on_loop, stop_task_on_sigterm
from ..topics import DecodeError, Topic
from ..work import SENDS_S
from .clients import OpenClients
from .subscriber import to_topic_objects

# A loop that has waited this long for room may have forgotten to end its jobs.
FULL_S = 10.0


class Queue[K, V]:
    """One worker of a queue: call ``run`` with a handler, or iterate and end each job by ``with job:``.

    The worker joins its group when it is first asked for a job. It holds at most ``max_jobs`` jobs, so the loop waits
    while it is at that limit. Leaving its ``async with``, ``close`` or the end of its client closes the queue.

    In the main thread, SIGTERM ends a loop after its current job, and then the program, as it does ``run``.
    """

    def __init__(
        self,
        cluster: Cluster,
        topics: Sequence[Any],
        group: str,
        settings: Mapping[str, Any],
        *,
        left: OpenClients | None = None,
        run: Run | None = None,
    ) -> None:
        """Use ``Client.queue``. ``settings`` are already validated. Raises ConfigError."""
        self._cluster, self._group, self._open_clients = cluster, group, left
        self._topics: dict[str, Topic[K, V]] = {topic.name: topic for topic in to_topic_objects(topics)}
        self._worker = Worker(cluster, group, list(self._topics), settings, blocking=run is not None)
        self._source = Ending(cluster, self._worker, group, list(self._topics)) if self._worker.to_end else self._worker
        self._readers = Readers(cluster)
        self._reads = {name: self._readers.decoder_for_topic(topic) for name, topic in self._topics.items()}
        # The jobs whose schemas are being fetched keep their locks: Apache Kafka counts each release as an attempt.
        self._waiting: deque[Lock] = deque()
        self._letters = LetterWriter(cluster, self._group)
        self._closing = Closing("queue")
        self._warned = False
        self.failed_jobs: FailedJobs = FailedJobs(is_kept=self._worker.to_end)
        self._sends = QueueSends(group, self.failed_jobs)
        self._home = Home(cluster, self._worker, run, group, self._sends)
        # A burst saves changes of threads, which asyncio does not have. ``Ending`` must see each job.
        self._has_bursts = run is not None and self._worker.machine.max_jobs > 1 and not self._worker.to_end

    async def __aenter__(self) -> Queue[K, V]:
        self._start()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        await self.close()

    def _start(self) -> None:
        self._cluster.check_here()
        self._closing.raise_if_closing()
        self._worker.start()
        if self._open_clients is not None:
            self._open_clients.add(self)

    def __aiter__(self) -> AsyncIterator[Job[K, V]]:
        self._sends.enter()
        block = StoppableLoop(LoopSource(lambda home: on_loop(home, self.stop)(), lambda: self._closing.begun))
        return block.end_with(self._iter_jobs(block))

    async def _iter_jobs(self, block: StoppableLoop) -> AsyncIterator[Job[K, V]]:
        crashes.register_reader(self._group, asyncio.current_task())
        async with block:
            job = await self.poll(None)
            while job is not None:
                yield job
                job = None if self.stopped else await self.poll(None)

    async def run(self, handler: Callable[[Job[K, V]], Awaitable[object]]) -> None:
        """Calls ``handler`` with each job, in up to ``max_jobs`` tasks, until the queue is stopped.

        A job is accepted when the handler has returned, and its sends have succeeded. If one of those fails, or the
        record cannot be decoded, the error is logged, the job is released, and the loop goes on. A RetryLaterError of
        the handler postpones the job: it comes again after that delay, and has used no attempt.

        Raises ConfigError, KafkaError, RegistryError, ClosedError.
        With ``until="end"``, the call ends by raising the error of a job whose latest attempt has failed. Without
        one, it raises the RetryLaterError of the first job that it leaves postponed.

        In the main thread, SIGTERM means ``stop`` unless the program has a handler for it. The call then waits up to 20
        seconds for the running jobs, and ends the program. The process dies of the signal after its clean-up.
        """
        check_handler(handler, may_await=True)
        crashes.register_reader(self._group, asyncio.current_task())
        self._start()
        django = AsyncDjangoScope()

        async def handle_job(job: Job[K, V]) -> None:
            with guard_job_attempt(self._group, job, django, failures, self.failed_jobs):
                result = handler(job)
                check_handler_result(await result if inspect.isawaitable(result) else result)

        running: WeakSet[asyncio.Task[None]] = WeakSet()

        def cancel_jobs() -> None:
            for task in running:
                task.cancel()

        try:
            with log_failed_jobs(self._group, asyncio.get_running_loop()) as failures:
                async with stop_task_on_sigterm(self.stop, cancel_jobs), asyncio.TaskGroup() as tasks:
                    contexts = HandlerContexts(for_threads=False)  # from the context of this block
                    while (job := await self.next_readable(failures)) is not None:
                        running.add(tasks.create_task(handle_job(job), context=contexts.make_context()))
        except ExceptionGroup as group:
            first = group.exceptions[0]
            raise first from first.__cause__
        finally:
            await django.close()
        self.failed_jobs.raise_first_error()

    async def next_readable(self, failures: FailureLog) -> Job[K, V] | None:
        """Internal: like ``poll(None)``, but the errors of single jobs are only logged."""
        while not self.stopped:
            try:
                return await self._poll_job(None, failures)
            except LockLostError:
                continue  # the worker has logged it
        return None

    @with_argument_checks
    async def poll(self, timeout: float | None = 0.0) -> Job[K, V] | None:
        """The next job; None after ``timeout`` seconds (None: no limit), or once the queue is stopped.

        Raises KafkaError, DecodeError (the job is released), RegistryError (the job is kept), and ClosedError
        after ``close``. Raises LockLostError after a retried job has kept the client from renewing its lock.
        """
        if self._home.run is None:
            self._sends.enter()
        return await self._poll_job(timeout)

    async def _poll_job(self, timeout: float | None, failures: FailureLog | None = None) -> Job[K, V] | None:
        self._start()
        until = None if timeout is None else clock.now() + timeout
        while (lock := await self._next_job_lock(until)) is not None:
            try:
                job = await self._decode_or_dispose_job(lock)
            except SchemaNeededError as needed:
                self._waiting.appendleft(lock)
                if await self._fetch_schema(needed, until):
                    continue
                return None
            except BaseException as error:
                self._worker.end_job(lock, ACK_RELEASE, acknowledgement_reason(error))
                # A class's own validator may raise anything for a bad record.
                if failures is None or not isinstance(error, Exception):
                    raise
                failures.add(f"queue {self._group!r}: {lock} cannot be read in attempt {lock.delivery_count}", error)
                self.failed_jobs.add((*lock.source.tp, lock.first), error)
                continue
            if job is not None:
                if self._has_bursts and lock.delivery_count == 1:
                    self._worker.machine.begin_burst(clock.now())
                return job
        return None

    def take_in_burst(self) -> Job[K, V] | None:
        """Internal: for any thread, the next job if it needs no work of the loop."""
        if not self._has_bursts or self._waiting or self.stopped or self._cluster.elsewhere:
            return None
        if (lock := self._worker.machine.take_job_in_burst(clock.now())) is None:
            return None
        try:
            self._worker.counts.taken.append(lock.source.topic)
            self._readers.clear_unknown_schemas()
            return self._decode_job(lock)
        except BaseException as error:
            self._waiting.append(lock)  # ``_poll_job`` decodes it again, and handles the error
            if not isinstance(error, Exception):
                raise
            return None

    def _decode_job(self, lock: Lock) -> Job[K, V]:
        assert lock.record is not None
        job = Job(self._home, lock, self._reads[lock.source.topic](lock.source.tp, lock.record))
        self._sends.on_job_handed_out(lock)
        return job

    async def _fetch_schema(self, needed: SchemaNeededError, until: float | None) -> bool:
        """Whether the schema has come before ``until``, and before ``stop``."""
        try:
            return await self._readers.fetch_schema(needed, None if until is None else until - clock.now())
        except ClosedError:
            if not self.stopped:
                raise
            return False

    async def _next_job_lock(self, until: float | None) -> Lock | None:
        while self._waiting and not self.stopped:
            if (held := self._waiting.popleft()).error is None:
                return held
            self._worker.end_job(held, ACK_RELEASE)  # the lock is lost, so another worker may have the job
        lock = await self._acquire_new_job_lock(until)
        self._readers.clear_unknown_schemas()
        return lock

    async def _acquire_new_job_lock(self, until: float | None) -> Lock | None:
        machine, timer = self._worker.machine, None
        if not self._warned and machine.running_count >= machine.max_jobs:
            timer = clock.call_later(FULL_S, self._warn_of_forgotten_jobs)
        try:
            if (lock := await self._source.take_job(until)) is not None:
                telemetry.CONSUMED.add(1, self._group, lock.source.topic)
            return lock
        except LogeionError as error:
            telemetry.READ_ERRORS.add(1, self._group, telemetry.error_type_label(error))
            raise
        finally:
            if timer is not None:
                timer.cancel()

    def _warn_of_forgotten_jobs(self) -> None:
        if (lock := self._worker.machine.find_forgotten_job()) is not None and not self._warned:
            self._warned = True
            log.warning(
                "queue %r: the loop waits, because the worker has max_jobs=%d jobs that have not ended, such as %s. "
                "End each job by `with job:`, accept(), release() or reject()",
                *(self._group, self._worker.machine.max_jobs, lock),
            )

    async def _decode_or_dispose_job(self, lock: Lock) -> Job[K, V] | None:
        """The decoded job; None if the topic's ``on_decode_error`` has ended it."""
        topic, raw = self._topics[lock.source.topic], lock.record
        assert raw is not None
        try:
            return self._decode_job(lock)
        except DecodeError as error:
            telemetry.FAILED.add(1, self._group, topic.name, telemetry.error_type_label(error))
            troubles.note_error(self._group, error, is_final=topic.policy != "raise")
            if topic.policy == "raise":
                raise
            if topic.policy == "dead-letter":
                await self._letters.write(topic.dead_letters, error.where, raw, error)
                self._worker.end_job(lock, ACK_ACCEPT)
            else:
                self._worker.end_job(lock, ACK_REJECT, acknowledgement_reason(error))
        return None

    @property
    def stopped(self) -> bool:
        """Whether ``stop`` or ``close`` was called, or ``until="end"`` has stopped the queue."""
        return self._worker.stopped

    def stop(self) -> None:
        """Ends the loops over this queue. Running jobs keep their locks, and can still be ended."""
        self._worker.stop()
        self._readers.close()

    async def close(self) -> None:
        """Sends the outcomes of ended jobs, releases all other jobs, and leaves the group. Takes seconds at most."""
        if self._cluster.elsewhere:
            warn_close_after_fork()
            return
        self.stop()
        await self._closing.close(self._close)

    async def _close(self) -> None:
        while self._waiting:
            self._worker.release_undelivered_job(self._waiting.pop())
        await self._worker.wait_for_outcomes(lambda: not self._sends.awaited, SENDS_S)
        self._sends.close()
        await self._worker.close()
        await self._letters.close()
        if self._open_clients is not None:
            self._open_clients.discard(self)

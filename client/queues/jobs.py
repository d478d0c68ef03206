"""A job of a queue, and the receipt of its acknowledgement. Both serve the blocking and the asyncio client."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator
from functools import partial
from typing import Any, NamedTuple

from logeion.wire.apis import ACK_ACCEPT, ACK_REJECT, ACK_RELEASE
from logeion.wire.reasons import Reason

from .. import clock, telemetry, troubles
from ..arguments import with_argument_checks
from ..errors import ClientError, RejectError, RetryLaterError
from ..forks import not_picklable_error, used_after_fork_error
from ..letters.reasons import acknowledgement_reason
from ..net.cluster import Cluster
from ..topics import Record
from ..work import Work, works
from .job_sends import QueueSends, when_all_sent
from .locks import Lock
from .machine import DONE
from .member import log
from .worker import Worker

# Runs a coroutine in the client's loop, and waits for at most the given seconds.
Run = Callable[[Coroutine[Any, Any, None], float | None], None]


# In place of the work of a job that has nothing left to wait for.
_ENDED = Work()
_ENDED.dismiss()


class Home(NamedTuple):
    """Where the jobs of a queue report to. Only the blocking client has ``run``."""

    cluster: Cluster
    worker: Worker
    run: Run | None
    group: str
    sends: QueueSends


class Receipt:
    """An acknowledgement on its way. ``await`` the receipt, or call ``result``, to wait until it is durable.

    Both raise LockLostError if the broker does not confirm the acknowledgement. A warning is logged in any case.
    They raise the error of a send that has kept the job from being accepted.
    """

    __slots__ = ("_home", "_job", "_lock")

    def __init__(self, job: Job[Any, Any]) -> None:
        """Internal: ``accept``, ``release`` and ``reject`` of a ``Job`` make it."""
        self._job, self._home, self._lock = job, job._home, job._lock

    def __await__(self) -> Generator[Any]:
        if self._home.run is not None:
            raise ClientError("a receipt of the blocking client cannot be awaited", "call receipt.result()")
        return self._wait_for_confirmation().__await__()

    @with_argument_checks
    def result(self, timeout: float | None = None) -> None:
        """Waits for the broker's answer. Raises LockLostError, and TimeoutError after ``timeout`` seconds."""
        if self._home.run is None:
            raise ClientError("result() would block the event loop", "await the receipt")
        self._home.run(self._wait_for_confirmation(), timeout)

    async def _wait_for_confirmation(self) -> None:
        await self._home.worker.wait_for_confirmation(self._lock)
        if (error := self._job._send_error or self._lock.error) is not None:
            raise error


class Job[K, V]:
    """A record that is locked for this worker. The lock is renewed until the job is accepted, released or rejected.

    ``with job:`` (or ``async with``) accepts the job at the end of the block. An exception releases the job, and is
    raised on. Any thread may end a job, and no call waits for the broker. ``delivery_count`` is 1 at the first attempt.
    After a RetryLaterError, the job comes again after that delay, with the same ``delivery_count``.

    An accepted job first waits for the records that it has sent. If one fails and the program has not looked at its
    error, the job is released instead.

    A failed acknowledgement is logged as a warning, and the job may run again. That happens if the connection breaks,
    or if the partition's leader moves or restarts while the job runs. To be sure, wait for the receipt:
    ``job.accept().result()``, or ``await job.accept()``.
    """

    def __init__(self, home: Home, lock: Lock, record: Record[K, V]) -> None:
        """Internal: a ``Queue`` makes its jobs."""
        self._home, self._lock = home, lock
        self._ended: dict[str, int] = {}
        self.record: Record[K, V] = record
        """The job's record. Unlike the job, it can be pickled."""
        self.topic: str = record.topic
        """The topic's name."""
        self.partition: int = record.partition
        """The partition's number, from 0."""
        self.offset: int = record.offset
        """The record's position in its partition."""
        self.timestamp_ms: int = record.timestamp_ms
        """The record's timestamp, in milliseconds since 1970."""
        self.key: K | None = record.key
        """The record's key; None if it has none."""
        self.value: V = record.value
        """The record's decoded value."""
        self.headers: list[tuple[str, bytes | None]] = record.headers
        """The headers as (name, value), in order. Names may repeat."""
        self.delivery_count: int = lock.delivery_count
        """The number of this attempt, from 1."""
        self._span: telemetry.Span | None = None
        self._failure = ""  # the type of the exception that has left ``with job:``
        self._delay_s: float | None = None  # set if the job is postponed
        self._work: Work | None = None  # of its ``with``
        self._works: tuple[Work, ...] = ()  # all whose sends count for it
        self._outer_works: tuple[Work, ...] = ()
        self._send_error: BaseException | None = None
        if (tracer := telemetry.tracer) is not None:
            place = (self.topic, self.partition, self.offset)
            self._span = tracer.process(home.group, *place, self.headers, self.delivery_count)

    def __repr__(self) -> str:
        return f"Job({self._lock}, delivery {self.delivery_count})"

    def __reduce__(self) -> tuple[Any, ...]:
        raise TypeError(f"{not_picklable_error()}. Pass job.record or job.value, and end the job in this process")

    @property
    def lost(self) -> bool:
        """Whether the client knows that the lock is lost. Another worker may have the job by now."""
        return self._lock.error is not None

    def accept(self) -> Receipt:
        """Marks the job as done. Once its sends have succeeded, the queue does not deliver it again."""
        return self._acknowledge(ACK_ACCEPT)

    @with_argument_checks
    def release(self, reason: str | BaseException | None = None) -> Receipt:
        """Gives the job back for a retry by any worker, unless its attempts are used up.

        A dead letter has the job's last ``reason``, as after ``reject``. ``with job:`` gives its exception as that.
        If the reason is a RetryLaterError, the job waits for that delay, and has used no attempt.
        """
        self._note_delay(reason)
        return self._acknowledge(ACK_RELEASE, acknowledgement_reason(reason))

    @with_argument_checks
    def reject(self, reason: str | BaseException | None = None) -> Receipt:
        """Fails the job without a retry. It becomes a dead letter if the queue has a dead-letter topic.

        The letter has the class of a ``reason`` that is an exception. If it copies the record, it also has the first
        1,024 bytes of the reason's text. Apache Kafka drops the reason.
        """
        return self._acknowledge(ACK_REJECT, acknowledgement_reason(reason))

    def __enter__(self) -> Job[K, V]:
        self._lock.entered = True
        if self._work is None:
            self._work, self._outer_works = Work(), works.get()
            self._works = (*self._home.sends.take_steps(self._lock), self._work)
        works.set((self._work,))
        if self._span is not None:
            self._span.enter()
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        works.set(self._outer_works)
        if isinstance(error, BaseException):
            self._failure = telemetry.error_type_label(error)
            self._note_delay(error)
        self._end_span()
        if not self._ended and not self._home.cluster.elsewhere:
            failure = ACK_REJECT if isinstance(error, RejectError) else ACK_RELEASE
            self._acknowledge(ACK_ACCEPT if kind is None else failure, acknowledgement_reason(error))

    async def __aenter__(self) -> Job[K, V]:
        return self.__enter__()

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        self.__exit__(kind, error, traceback)

    def _note_delay(self, cause: object) -> None:
        if isinstance(cause, RetryLaterError) and not self._ended:
            self._delay_s = cause.after
            troubles.note_postponed(self._home.group, (self.topic, self.partition, self.offset), cause)

    def _acknowledge(self, outcome: int, reason: Reason | None = None) -> Receipt:
        home = self._home
        if home.cluster.elsewhere:
            raise used_after_fork_error()
        # Of several threads only one sets the outcome. A signal handler could not wait for a lock here.
        if (earlier := self._ended.setdefault("outcome", outcome)) != outcome:
            raise ClientError(f"{self._lock}: the job is already {DONE[earlier]}", "end each job once")
        if self._work is None:
            self._end_span()
            self._works += tuple(home.sends.take_steps(self._lock))
        elif outcome == ACK_ACCEPT:
            self._work.is_open = False
        else:
            self._work.dismiss()
        for work in self._works if outcome == ACK_ACCEPT else ():
            if work.pending or work.failed:
                self._call_on_loop(self._wait_for_sends)
                break
        else:
            if self._work is not None:
                self._work, self._works = _ENDED, ()  # freed now, they cause no collection of garbage
            self._call_on_loop(partial(self._report_outcome, outcome, reason, clock.now()))
        return Receipt(self)

    def _call_on_loop(self, call: Callable[[], None]) -> None:
        try:
            self._home.worker.queue_call_threadsafe(call)
        except RuntimeError:
            outcome = DONE[self._ended["outcome"]]
            log.warning("%s: a job is not %s, and may run again: its event loop has ended", self._lock, outcome)

    def _wait_for_sends(self) -> None:
        """The job still counts as running, so its lock is renewed."""
        if self._lock.running_since is not None and self._lock not in self._home.sends.awaited:
            self._lock.entered = True
            self._home.sends.awaited[self._lock] = self._end_after_sends
            when_all_sent(self._works, partial(self._call_on_loop, self._end_after_sends))

    def _end_after_sends(self, error: BaseException | None = None) -> None:
        if self._home.sends.awaited.pop(self._lock, None) is None:
            return
        for work in self._works:
            error = work.take_error() or error
        if error is None:
            return self._report_outcome(ACK_ACCEPT, None, clock.now())
        if self._work is not None:
            self._work.dismiss()
        self._send_error, self._failure = error, telemetry.error_type_label(error)
        self._home.sends.on_job_failed(self._lock, error)
        return self._report_outcome(ACK_RELEASE, acknowledgement_reason(error), clock.now())

    def _report_outcome(self, outcome: int, reason: Reason | None, ended_at: float) -> None:
        if self._lock.running_since is None:
            return
        self._record_metrics(outcome, ended_at - self._lock.running_since)
        if self._delay_s is None:
            troubles.note_job_end(self._home.group, outcome == ACK_ACCEPT, reason)
            self._home.worker.machine.end_job(self._lock, outcome, ended_at, reason)
        else:
            self._home.worker.machine.postpone_job(self._lock, self._delay_s, ended_at)

    def _end_span(self) -> None:
        if self._span is not None and not self._home.cluster.elsewhere:
            outcome = self._ended.get("outcome", ACK_ACCEPT)
            failure = self._failure or (None if outcome == ACK_ACCEPT else DONE[outcome])
            self._span.end(failure if self._delay_s is None else None)

    def _record_metrics(self, outcome: int, took_s: float) -> None:
        label = DONE[outcome] if self._delay_s is None else "postponed"
        self._home.worker.counts.on_job_ended(self.topic, label, took_s)
        if outcome != ACK_ACCEPT and self._delay_s is None:
            telemetry.FAILED.add(1, self._home.group, self.topic, self._failure or DONE[outcome])

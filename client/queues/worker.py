"""The shell around ``WorkerMachine``: sends its requests, keeps its timer, and wakes the program."""

from __future__ import annotations

import asyncio
import contextlib
import math
import threading
from collections import deque
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, cast

from logeion.wire import apis
from logeion.wire.errors import ConfigError, LogeionError, UnknownTopicOrPartitionError, UnsupportedVersionError
from logeion.wire.fields import Struct
from logeion.wire.reasons import Reason

from .. import clock, instance
from ..admin.queues import NO_QUEUES
from ..errors import ClosedError, ConnectionLostError
from ..net.backoff import Troubles
from ..net.cluster import Cluster
from ..net.connection import Connection
from ..net.retries import retry_advice
from ..permissions import name_permission_on_denial
from . import preparation
from .hangs import report_hangs
from .job_counts import JobCounts
from .locks import Lock
from .machine import QUIET_S, ROUND_MS, Answer, WorkerMachine
from .member import ShareMember, log
from .session import Flight

SHARE_FETCH, SHARE_ACKNOWLEDGE = 78, 79
# The first version that limits the number of records, and renews locks.
SHARE_FETCH_MIN = 2
# The limits on closing the sessions, and on leaving the group.
CLOSE_S, LEAVE_S = 5.0, 2.0
# How long an outcome waits for a blocking program to ask for its next job, so that both share a request.
OUTCOME_S = 0.001


class Worker:
    """A share group's member, with its locks. All methods but ``queue_call_threadsafe`` run in the client's loop."""

    def __init__(
        self,
        cluster: Cluster,
        group: str,
        topics: Sequence[str],
        settings: Mapping[str, Any],
        *,
        blocking: bool = False,
    ) -> None:
        """``settings`` are already validated. ``blocking``: the program runs in other threads. Raises ConfigError."""
        if not group or not isinstance(group, str):
            raise ConfigError(f"group={group!r}: a queue needs the name of its group")
        if not topics:
            raise ConfigError("a queue needs at least one topic")
        limits = {"max_jobs": 1, "fetch_max_bytes": 8 * 2**20, "job_timeout_ms": 12 * 3600 * 1000}
        for name, default in limits.items():
            limits[name] = value = settings.get(name, default)
            if not isinstance(value, int) or not 1 <= value < 2**31:
                raise ConfigError(f"{name}={value!r}: must be a whole number from 1 to {2**31 - 1}")
        self._safe = settings.get("safe")
        if not isinstance(self._safe, bool | None):
            raise ConfigError(f"safe={self._safe!r}: must be True or False")
        self._cluster, self._group, self._topics = cluster, group, topics
        self._from_earliest = settings.get("auto_offset_reset", "earliest") == "earliest"
        self.to_end: bool = settings.get("until") == "end"
        self._purposes = cluster.own_purpose("queue"), cluster.own_purpose("heartbeat")
        self._member = ShareMember(cluster, group, topics, self._purposes[1])
        self.machine: WorkerMachine = WorkerMachine(
            group,
            self._member.member_id,
            max_jobs=limits["max_jobs"],
            max_bytes=limits["fetch_max_bytes"],
            job_timeout_s=limits["job_timeout_ms"] / 1000,
            to_end=self.to_end,
        )
        self._connections: dict[int, Connection] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._heartbeats: asyncio.Task[None] | None = None
        self._refreshing: asyncio.Task[None] | None = None
        self._troubles = Troubles()
        self._timer: clock.Timer | None = None
        self._step_due = False
        self._blocking = blocking
        self._outcome_timer: asyncio.TimerHandle | None = None
        self._reports: deque[Callable[[], None]] = deque()  # of the jobs that run, so ``max_jobs`` limits them
        self._reports_due = False  # the loop will take them without a further wake-up
        self.counts: JobCounts = JobCounts(group)
        self._changed = asyncio.Event()
        self._crash: BaseException | None = None
        self._loop = asyncio.get_running_loop()
        self._abandoned = False
        self._closed = threading.Event()
        self.stopped: bool = False
        self.joined: bool = False

    def start(self) -> None:
        """Joins the group in the background. ``take_job`` raises the errors."""
        if self._heartbeats is None:
            self._heartbeats = self._spawn(self._heartbeat_loop())
            if instance.name():
                report = partial(report_hangs, self.machine, self._group, self._closed)
                threading.Thread(target=report, name="logeion-hangs", daemon=True).start()

    async def take_job(self, until: float | None) -> Lock | None:
        """Waits for the lock of the next job; None at the time ``until``, and after ``stop``. Raises LogeionError."""
        machine = self.machine
        machine.add_job_waiter(math.inf if until is None else until)
        try:
            self._run_queued_calls()
            if machine.is_idle and not self.stopped and self._crash is None:
                self._step()  # no further outcome can come for this request, and the wait below gives the loop a turn
            else:
                self._step_soon()
                # Acknowledgements and renewals leave even if the program's loop never has to wait.
                await asyncio.sleep(0)
            if until is None:
                return await self._wait_for_job(lambda: True)
            with contextlib.suppress(TimeoutError):
                async with clock.timeout_at(until):
                    return await self._wait_for_job(lambda: True)
        finally:
            machine.remove_job_waiter(clock.now())
            if machine.askers:
                self._step_soon()
        # The fetch waits no longer than the program. A job in its answer must not stay here unseen.
        return await self._wait_for_job(lambda: not machine.askers and machine.is_fetching(clock.now()))

    async def _wait_for_job(self, may_come: Callable[[], bool]) -> Lock | None:
        while not self.stopped:
            if self._crash is not None:
                raise ClosedError(f"the queue has stopped: {self._crash!r}") from self._crash
            if self.machine.error is not None:
                error, self.machine.error = self.machine.error, None
                raise error
            if (lock := self.machine.take_job(clock.now())) is not None or not may_come():
                return lock
            await self._changed.wait()
        return None

    def queue_call_threadsafe(self, call: Callable[[], None]) -> None:
        """Runs ``call`` in the loop, with one wake-up for many calls. Raises RuntimeError if the loop is closed."""
        self._reports.append(call)
        if not self._reports_due or self._loop.is_closed():
            self._reports_due = True
            self._loop.call_soon_threadsafe(self._on_calls_queued)

    def _on_calls_queued(self) -> None:
        self._run_queued_calls()
        if self.machine.askers or not self._blocking:
            self._step_soon()
        elif self._outcome_timer is None:
            self._outcome_timer = self._loop.call_later(OUTCOME_S, self._step)

    def _run_queued_calls(self) -> None:
        self._reports_due = False
        for _ in range(len(self._reports)):
            self._reports.popleft()()
        self.counts.flush()

    async def wait_for_confirmation(self, lock: Lock) -> None:
        """Waits until the broker has confirmed an ended job's outcome, or never will."""
        if not lock.settled:
            self.machine.end_burst()
            self._step_soon()
            await self.wait_until(lambda: lock.settled)

    def end_job(self, lock: Lock, outcome: int, reason: Reason | None = None) -> None:
        """Acknowledges a running job in the background."""
        self.machine.end_job(lock, outcome, clock.now(), reason)
        self._step_soon()

    def release_undelivered_job(self, lock: Lock) -> None:
        """Releases a job of ``take_job`` that has not reached the program."""
        self.machine.release_undelivered_job(lock)
        self._step_soon()

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition on the machine or its locks."""
        while not condition():
            await self._changed.wait()

    async def wait_for_outcomes(self, condition: Callable[[], bool], timeout_s: float) -> None:
        """Waits, for a limited time, for a condition on the outcomes that the program has given so far."""
        self._run_queued_calls()
        with contextlib.suppress(TimeoutError):
            async with clock.timeout(timeout_s):
                await self.wait_until(condition)

    def stop(self) -> None:
        """Hands out no more jobs, and releases those that were fetched ahead."""
        if not self.stopped and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._step)  # a signal handler may have interrupted the machine
        self.stopped = True
        self._wake_waiters()

    async def close(self) -> None:
        """Sends the remaining acknowledgements, releases all other jobs and leaves the group."""
        self.stop()
        self._closed.set()
        self.machine.close()
        self._step_soon()
        with contextlib.suppress(TimeoutError):
            async with clock.timeout(CLOSE_S):
                await self.wait_until(lambda: self.machine.all_sessions_closed)
        self.machine.abandon_sessions()
        self._abandoned = True
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._step()
        with contextlib.suppress(LogeionError, TimeoutError):  # the coordinator drops a silent member by itself
            async with clock.timeout(LEAVE_S):
                await self._member.leave_group()
        for purpose in self._purposes:
            self._cluster.release(purpose)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_crash(error)

    def _on_crash(self, error: BaseException) -> None:
        self._crash = error
        self._wake_waiters()

    def _wake_waiters(self) -> None:
        self._changed.set()
        self._changed.clear()

    def _step_soon(self) -> None:
        """Steps after this turn of the loop, so that an acknowledgement and the next fetch share a request."""
        if not self._step_due:
            self._step_due = True
            self._loop.call_soon(self._step)

    def _step(self) -> None:
        self._run_queued_calls()
        self._step_due, now = False, clock.now()
        if self._outcome_timer is not None:
            self._outcome_timer.cancel()
            self._outcome_timer = None
        if self.stopped:
            self.machine.stop_fetching()
        flights, news = self.machine.build_due_requests(now), self.machine.drain_events()
        for error in news.errors:
            log.error("queue %r: %s", self._group, error)
        for warning in news.warnings:
            log.warning("queue %r: %s", self._group, warning)
        for node in news.disconnect:
            if (connection := self._connections.pop(node, None)) is not None:
                connection.close()
        for flight in flights:
            self._send_request(flight)
        if news.refresh:
            self._start_leader_refresh()
        wake_at = self.machine.next_wakeup_time(now)
        if self._timer is None or wake_at < self._timer.when or wake_at == math.inf:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = None if wake_at == math.inf else clock.Timer(wake_at, self._on_timer)
        if self.machine.in_burst(now):
            self._reports_due = True  # by the timer
        self._wake_waiters()

    def _on_timer(self) -> None:
        self._timer = None
        self._step()

    def _send_request(self, flight: Flight) -> None:
        """No task waits for the answer: ``asyncio.run`` cancels all tasks before the queue can close."""
        # A session must not continue on a new connection: its locks were released with the old one.
        if (connection := self._connections.get(flight.node)) is None:
            self._spawn(self._connect_and_send(flight)).add_done_callback(partial(self._on_connect_done, flight))
            return
        api_key = SHARE_FETCH if isinstance(flight.request, apis.ShareFetchRequest) else SHARE_ACKNOWLEDGE
        timeout_s = self._cluster.request_timeout_s + ROUND_MS / 1000
        try:
            if connection.versions.get(SHARE_FETCH, 0) < SHARE_FETCH_MIN:
                raise UnsupportedVersionError(NO_QUEUES)
            answer = connection.send(api_key, flight.request, timeout_s=timeout_s)
        except LogeionError as error:
            self._on_request_failed(flight, error)
        else:
            answer.add_done_callback(partial(self._on_response, flight))

    async def _connect_and_send(self, flight: Flight) -> None:
        try:
            connection = self._connections[flight.node] = await self._cluster.connection(flight.node, self._purposes[0])
        except LogeionError as error:
            self._on_request_failed(flight, error)
        else:
            self.machine.on_connected(flight.node, postpones_jobs=connection.postpones_jobs)
            self._send_request(flight)

    def _on_connect_done(self, flight: Flight, connecting: asyncio.Task[None]) -> None:
        if connecting.cancelled():
            self._on_request_failed(flight, ConnectionLostError("connecting was cancelled"))

    def _on_response(self, flight: Flight, answer: asyncio.Future[Struct]) -> None:
        try:
            body = cast(Answer, answer.result())
            if not self._abandoned:
                self.machine.on_response(flight, body, clock.now())
                self._step()
        except LogeionError as error:
            self._on_request_failed(flight, error)
        except Exception as error:
            self._on_crash(error)
            raise

    def _on_request_failed(self, flight: Flight, error: LogeionError) -> None:
        if not self._abandoned:
            self.machine.on_request_failed(flight, error, clock.now())
            self._step_soon()

    async def _heartbeat_loop(self) -> None:
        prepared = False
        while True:
            try:
                if not prepared:
                    await self._prepare_topics_and_group()
                    prepared = True
                assigned = self._member.assigned
                wait_s = await self._member.send_heartbeat()
                self.joined = True
                if self._member.assigned != assigned and not self._update_partition_leaders():
                    self._start_leader_refresh()
            except LogeionError as error:
                wait_s = QUIET_S
                self._report_error(error)
            await clock.sleep(wait_s)

    async def _prepare_topics_and_group(self) -> None:
        for topic in self._topics:
            try:
                with name_permission_on_denial("READ"):
                    await self._cluster.topic(topic, fresh=True)
            except UnknownTopicOrPartitionError:
                waits = "" if self.to_end else "; the worker waits for it"
                log.warning("queue %r: there is no topic %r yet%s", self._group, topic, waits)
        await preparation.prepare_queue(
            self._cluster, self._group, self._topics, earliest=self._from_earliest, safe=self._safe
        )

    def _report_error(self, error: LogeionError) -> None:
        if retry_advice(error).retry:
            log.warning("queue %r: trying again after: %s", self._group, error)
        else:
            self.machine.error = error
            self._wake_waiters()

    def _update_partition_leaders(self) -> bool:
        """Tells the machine the known leaders. Returns whether each assigned partition has one."""
        leaders, complete = self._member.assigned_leaders()
        self.machine.set_partition_leaders(leaders)
        self._step_soon()
        return complete

    def _start_leader_refresh(self) -> None:
        if not self.stopped and (self._refreshing is None or self._refreshing.done()):
            self._refreshing = self._spawn(self._refresh_leaders())

    async def _refresh_leaders(self) -> None:
        while True:
            try:
                await self._cluster.refresh(self._topics)
                if self._update_partition_leaders():
                    return
            except LogeionError as error:
                if not retry_advice(error).retry:
                    self._report_error(error)
            await clock.sleep(self._troubles.retry_delay_s("leaders", clock.now()))

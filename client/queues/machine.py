"""What a queue's worker decides: whom to ask for jobs, when to renew locks, and what an answer means. Pure.

A worker fetches only while its program asks for a job, and from one broker at a time. So it never holds more than
``max_jobs`` jobs. Giving a surplus job back would not do: Apache Kafka counts that as one of the job's attempts. For
the same reason, a worker there holds its postponed jobs beyond that number.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from logeion.wire import apis
from logeion.wire.errors import InvalidRecordStateError, KafkaError, LogeionError
from logeion.wire.reasons import Reason

from ..errors import LockLostError, error_from_code, said
from ..net.backoff import Troubles
from ..net.retries import retry_advice
from ..permissions import add_missing_permission
from .held import HeldJobs
from .locks import Lock, LockReader, QueuePartition
from .running import RunningJobs
from .session import BrokerSession, Flight
from .waiting import WaitingJobs

Answer = apis.ShareFetchResponse | apis.ShareAcknowledgeResponse

# An idle worker asks each of its brokers once in this time, and lets each wait for its share of the time.
ROUND_MS, WAIT_MIN_MS = 500, 50
# The longest wait of a fetch while jobs run: their acknowledgements stand behind the fetch.
BUSY_WAIT_MS = 100
# A broker whose answer is this late may hang. The other brokers are asked meanwhile.
OVERDUE_S = 1.0 + ROUND_MS / 1000
# After a final error a broker is asked again, and its error raised again, only after this time.
QUIET_S = 1.0
# Brokers and firewalls close idle connections, so even a long lock is renewed often.
RENEWALS_PER_LOCK, RENEWAL_MAX_S = 3, 60.0
# A program that has not asked for a job for this long has left its loop. It must not keep the jobs fetched ahead.
LEFT_S = 300.0
# A burst lasts at most this long: docs/design/queues.md#the-client.
BURST_S = 0.005
LOCK_DURATION, LOCK_MAX_MS = "share.record.lock.duration.ms", 12 * 3600 * 1000
DONE = {apis.ACK_ACCEPT: "accepted", apis.ACK_RELEASE: "released", apis.ACK_REJECT: "rejected"}


@dataclass(slots=True)
class News:
    """What the shell must do after a step of the machine."""

    errors: list[LockLostError] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    disconnect: list[int] = field(default_factory=list)
    refresh: bool = False


class WorkerMachine:
    """The sessions and locks of one worker. Times are in seconds of the caller's clock."""

    def __init__(
        self, group: str, member_id: str, *, max_jobs: int, max_bytes: int, job_timeout_s: float, to_end: bool = False
    ) -> None:
        """With ``to_end``, the jobs that the worker holds are left for the next run."""
        self._to_end = to_end
        self._group, self._member_id = group, member_id
        self.max_jobs = max_jobs
        self._max_bytes, self._job_timeout_s = max_bytes, job_timeout_s
        self._sessions: dict[int, BrokerSession] = {}  # the session whose turn it is to fetch comes first
        self._reader = LockReader()
        self._troubles = Troubles()
        self._waiting = WaitingJobs(max_jobs)
        self._running = RunningJobs(max_jobs, job_timeout_s)
        self.held: HeldJobs = HeldJobs()
        self._has_held = False
        self._burst_until = -math.inf
        self._empty_fetches = 0
        self._active_at = 0.0  # when the program last asked for a job, or ended one
        self._first_stall_at = math.inf  # when a running job first lost its lock because the loop stood still
        self._closing = False
        self._stopped = False
        self._news = News()
        self.askers: int = 0
        self._asked_until = math.inf
        self.error: LogeionError | None = None  # to be raised to the program, once

    def drain_events(self) -> News:
        """What has happened since the last call."""
        news, self._news = self._news, News()
        return news

    def set_partition_leaders(self, leaders: Mapping[QueuePartition, int]) -> None:
        """Sets the assigned partitions that have a leader."""
        for session in self._sessions.values():
            session.wanted = set()
        for source, node in leaders.items():
            if node not in self._sessions:
                self._sessions[node] = BrokerSession(node, self._group, self._member_id)
            self._sessions[node].wanted.add(source)

    def on_connected(self, node: int, *, postpones_jobs: bool) -> None:
        """Notes what this broker can do. It may have been upgraded or rolled back since the last connection."""
        self._sessions[node].postpones_jobs = postpones_jobs

    # The program's side

    @property
    def running_count(self) -> int:
        """The number of jobs that the program has, and that count towards ``max_jobs``."""
        return self._waiting.running_count

    @property
    def is_idle(self) -> bool:
        """Whether no job runs or waits here."""
        return self._waiting.room == self.max_jobs

    def find_oldest_start(self) -> float | None:
        """For any thread: when the oldest running job began."""
        return self._running.find_oldest_start()

    def find_hanging_job(self, now: float) -> tuple[Lock | None, bool]:
        """For any thread: the oldest job that hangs, and whether such jobs keep the worker from running others."""
        is_blocked = any(now > session.renew_at + OVERDUE_S for session in self._sessions.copy().values())
        hanging = [lock for lock in self._running.jobs_past_timeout(now) if is_blocked or lock.error is not None]
        if not hanging:
            return None, False
        takes_jobs = self.askers > 0 and self.running_count < self.max_jobs
        return hanging[0], is_blocked or (len(hanging) == len(self._running) and not takes_jobs)

    def add_job_waiter(self, until: float) -> None:
        """Notes that the program waits for a job until this time, or until ``remove_job_waiter``."""
        self._asked_until = max(self._asked_until, until) if self.askers else until
        self.askers += 1
        self.end_burst()

    def remove_job_waiter(self, now: float) -> None:
        """Notes the end of one ``add_job_waiter``."""
        self.askers -= 1
        self._active_at = now

    def is_fetching(self, now: float) -> bool:
        """Whether the answer to a fetch is expected soon."""
        flights = (session.flight for session in self._sessions.values())
        return any(
            flight and isinstance(flight.request, apis.ShareFetchRequest) and now < flight.sent_at + OVERDUE_S
            for flight in flights
        )

    @property
    def expects_jobs(self) -> bool:
        """Whether a fetched job waits here, or a fetch has no answer yet."""
        requests = (session.flight.request for session in self._sessions.values() if session.flight)
        return bool(self._waiting) or any(isinstance(request, apis.ShareFetchRequest) for request in requests)

    def take_job(self, now: float) -> Lock | None:
        """The lock of the next job, if a job is there and the program may have it."""
        if (lock := self._waiting.take_job()) is not None:
            lock.running_since = self._active_at = now
            self._running.add(lock, now)
        return lock

    def begin_burst(self, now: float) -> None:
        """Allows ``take_job_in_burst`` for a moment, if jobs wait. Outcomes are sent together at the burst's end."""
        if not self.askers and self._waiting.next_is_first_attempt():
            self._burst_until = min(now + BURST_S, *(session.renew_at for session in self._sessions.values()))

    def in_burst(self, now: float) -> bool:
        """Whether a burst goes on. Then ``next_wakeup_time`` is its end at the latest."""
        return now < self._burst_until

    def take_job_in_burst(self, now: float) -> Lock | None:
        """``take_job`` for any thread. None: the program must call ``add_job_waiter``."""
        # A retried job may be one that kills its process, so the outcomes before it must not wait.
        return (
            self.take_job(now)
            if self.in_burst(now) and self.error is None and self._waiting.next_is_first_attempt()
            else None
        )

    def end_burst(self) -> None:
        """Lets the outcomes leave with the next ``build_due_requests``."""
        self._burst_until = -math.inf

    def end_job(self, lock: Lock, outcome: int, now: float, reason: Reason | None = None) -> None:
        """Takes the program's outcome of a running job."""
        lock.running_since, self._active_at = None, now
        if self._running.remove(lock):
            self._waiting.on_job_ended()
        if lock.error is None:
            lock.outcome = self._sessions[lock.node].unsent[lock] = outcome
            lock.reason = reason
        else:
            self._fail_acknowledgement(lock, outcome)

    def postpone_job(self, lock: Lock, delay_s: float, now: float) -> None:
        """Ends a running job that is to run again after this delay, and to keep its attempt."""
        session = self._sessions[lock.node]
        lock.postponed_ms = max(1, math.ceil(min(delay_s * 1000, apis.POSTPONED_MAX_MS)))
        self.end_job(lock, apis.ACK_RELEASE, now)
        if lock.error is None and not session.postpones_jobs and not self._stopped:
            # The next run gets a lock object of its own, because the program may keep this run's job and receipt.
            del session.unsent[lock]
            lock.settled = True
            held = replace(lock, outcome=None, postponed_ms=0, entered=False, settled=False)
            session.locks[lock.source, lock.first] = held
            self.held.add(held, math.inf if self._to_end else now + lock.postponed_ms / 1000)
            if not self._has_held:
                self._has_held = True
                self._news.warnings.append(
                    f"broker {lock.node} cannot delay jobs, so this worker holds the postponed ones, such as {lock}. "
                    "The partition's later jobs may have to wait"
                )
        elif not session.postpones_jobs:
            lock.unstarted = True  # a node of 0.6.0 then gives the attempt back

    def release_undelivered_job(self, lock: Lock) -> None:
        """Releases a job that was taken, but has not reached the program."""
        lock.running_since = None
        if self._running.remove(lock):
            self._waiting.on_job_ended()
        if lock.error is None:
            self._release_unstarted_job(lock)

    def _release_unstarted_job(self, lock: Lock) -> None:
        lock.unstarted = True
        lock.outcome = self._sessions[lock.node].unsent[lock] = apis.ACK_RELEASE

    def find_forgotten_job(self) -> Lock | None:
        """A running job outside any ``with``, if the worker is full. The program may have forgotten to end that job."""
        locks = (lock for session in self._sessions.values() for lock in session.locks.values())
        found = (lock for lock in locks if lock.running_since is not None and not lock.entered)
        return next(found, None) if self.running_count >= self.max_jobs else None

    def stop_fetching(self) -> None:
        """Fetches no more jobs, and releases those that were fetched ahead or are held."""
        self._stopped = True
        self.end_burst()
        for lock in (*self._waiting.remove_all(), *self.held.pop_due()):
            self._release_unstarted_job(lock)

    def close(self) -> None:
        """From now on ``build_due_requests`` only sends the remaining acknowledgements, and closes the sessions."""
        self.stop_fetching()
        self._closing = True

    @property
    def all_sessions_closed(self) -> bool:
        """Whether no broker has a session of this worker."""
        return not any(session.is_open or session.flight for session in self._sessions.values())

    def abandon_sessions(self) -> None:
        """Gives up the sessions that could not be closed in time."""
        for session in self._sessions.values():
            self._end_session(session, "the queue was closed before the broker answered")

    # The brokers' side

    def build_due_requests(self, now: float) -> list[Flight]:
        """The requests to send now."""
        flights = []
        for session in self._sessions.values():
            if now >= session.renew_at:
                self._drop_expired_locks(session, now)
                self._renew_locks(session, now)
        if now >= self._running.check_at:
            self._free_overdue_job_slots(now)
        if (fetch := self._build_fetch_if_needed(now)) is not None:
            flights.append(fetch)
        for session in self._sessions.values():
            if session.flight is not None:
                continue
            if session.unsent:
                if now >= session.acknowledge_from and not self.in_burst(now):
                    flights.append(session.build_acknowledge_request(now))
            elif self._closing and session.is_open:
                flights.append(session.build_acknowledge_request(now, close=True))
        return flights

    def next_wakeup_time(self, now: float) -> float:
        """When ``build_due_requests`` may have something new, if nothing else happens until then."""
        times = [self._burst_until, math.inf if self._closing else self._running.check_at]
        for session in self._sessions.values():
            times += session.renew_at, session.fetch_from, session.acknowledge_from
            if session.flight is not None:
                times.append(session.flight.sent_at + OVERDUE_S)
        return min([time for time in times if time > now], default=math.inf)

    def on_response(self, flight: Flight, answer: Answer, now: float) -> None:
        """Takes a broker's answer."""
        session = self._sessions[flight.node]
        if answer.error_code:
            self.on_request_failed(flight, self._make_error(answer.error_code, answer.error_message), now)
            return
        if flight.request.share_session_epoch == apis.CLOSE_SHARE_SESSION:
            self._end_session(session, "the queue was closed while the job ran")
            return
        session.on_response()
        if answer.acquisition_lock_timeout_ms > 0:
            session.lock_s = answer.acquisition_lock_timeout_ms / 1000
        entries = {
            (topic.topic_id, entry.partition_index): entry for topic in answer.responses for entry in topic.partitions
        }
        self._empty_fetches += isinstance(answer, apis.ShareFetchResponse)
        for source in sorted(flight.sources):
            entry = entries.get(source[:2])
            if isinstance(entry, apis.ShareFetchPartitionData):
                code, message = entry.acknowledge_error_code, entry.acknowledge_error_message
            else:
                code, message = (0, None) if entry is None else (entry.error_code, entry.error_message)
            if source in flight.acknowledged:
                error = self._make_error(code, message, source) if code else None
                self._on_acknowledge_response(session, flight.acknowledged[source], error, now)
            if isinstance(entry, apis.ShareFetchPartitionData):
                self._on_partition_fetched(session, source, entry, now)
        if isinstance(answer, apis.ShareFetchResponse):
            for lock in self.held.pop_due(now, self.max_jobs):  # so they take turns with fetched jobs
                self._waiting.add(lock)

    def on_request_failed(self, flight: Flight, error: LogeionError, now: float) -> None:
        """Takes the error of a whole request. The session ends, so that both sides agree on its locks."""
        session = self._sessions[flight.node]
        self._drop_expired_locks(session, now)
        self._end_session(session, said(error))
        self._back_off_fetching(session, error, now)

    def _build_fetch_if_needed(self, now: float) -> Flight | None:
        room = self._waiting.room
        if self._stopped or not self.askers or self._waiting or room <= 0 or self.is_fetching(now):
            return None
        if isinstance(self.error, LockLostError):
            return None  # that error may end the program, which would cost the next job an attempt
        leading = [session for session in self._sessions.values() if session.wanted]
        for session in leading:
            if session.flight is not None and now < session.flight.sent_at + OVERDUE_S:
                return None  # the broker keeps its turn while it confirms acknowledgements
            if session.flight is None and now >= session.fetch_from and session.can_fetch:
                wait_ms = max(ROUND_MS // len(leading), WAIT_MIN_MS)
                if len(leading) > 1 and self._empty_fetches < len(leading):
                    wait_ms = 0  # another broker may have jobs
                self._sessions[session.node] = self._sessions.pop(session.node)
                left_ms = max(min(self._asked_until, self.held.due_at) - now, 0.0) * 1000
                wait_ms = math.ceil(min(wait_ms, BUSY_WAIT_MS if self.running_count else ROUND_MS, left_ms))
                return session.build_fetch_request(room, self._max_bytes, wait_ms, now)
        return None

    def _make_error(self, code: int, message: str | None, source: QueuePartition | None = None) -> KafkaError:
        where = f"{source.topic}[{source.partition}] of " if source else ""
        error = error_from_code(code, f"{where}group {self._group!r}", message)
        if "the WRITE permission" in str(error):  # the broker names the dead-letter topic
            return error
        return add_missing_permission(error, "READ", topic=source.topic if source else "", group=self._group)

    def _on_partition_fetched(
        self, session: BrokerSession, source: QueuePartition, entry: apis.ShareFetchPartitionData, now: float
    ) -> None:
        if entry.error_code:
            self._back_off_fetching(session, self._make_error(entry.error_code, entry.error_message, source), now)
        if not entry.acquired_records:
            return
        self._empty_fetches = 0
        locks, trouble = self._reader.read(session.node, source, entry)
        self.error = trouble or self.error
        for lock in locks:
            if (earlier := session.locks.get((source, lock.first))) is not None:
                self._mark_lock_lost(session, earlier, "the broker has handed the job out again")
            session.locks[source, lock.first], lock.renewed_at = lock, now
            if lock.outcome is not None:
                session.unsent[lock] = lock.outcome
            elif self._stopped:
                self._release_unstarted_job(lock)
            else:
                self._waiting.add(lock)
        session.renew_at = min(session.renew_at, _next_renewal_time(session, now))

    def _on_acknowledge_response(
        self, session: BrokerSession, sent: dict[Lock, int], error: KafkaError | None, now: float
    ) -> None:
        if error is not None and error.retriable and not error.refreshes_metadata:
            session.acknowledge_from = now + self._troubles.retry_delay_s((session.node, error.code), now)
            session.fetch_from = max(session.fetch_from, session.acknowledge_from)
        for lock, kind in sent.items():
            if error is None:
                if kind != apis.ACK_RENEW:
                    lock.settled = True
                    session.drop_lock(lock)
            elif error.refreshes_metadata:
                self._news.refresh = True
                self._mark_lock_lost(session, lock, said(error))
            elif error.retriable or len(sent) > 1:
                lock.alone |= not error.retriable
                session.unsent.setdefault(lock, kind)
            elif kind == apis.ACK_RENEW:
                # A group that forbids renewals has the same error as a lost lock. So the job may still end in time.
                lock.renewable, lock.alone = False, True
                self._news.warnings.append(f"{lock}: the job's lock cannot be renewed: {said(error)}")
            else:
                has_ended = isinstance(error, InvalidRecordStateError)
                hint = f"if the job keeps the GIL or blocks the event loop, raise {LOCK_DURATION}" if has_ended else ""
                self._mark_lock_lost(session, lock, said(error), hint)

    def _renew_locks(self, session: BrokerSession, now: float) -> None:
        session.renew_at = _next_renewal_time(session, now) if session.locks else math.inf
        left = not self.running_count and not self.askers and now - self._active_at >= LEFT_S
        for lock in self.held.pop_due() if left else ():
            self._release_unstarted_job(lock)
        for lock in session.locks.values():
            if lock.outcome is not None:
                continue
            if left and self._waiting.remove(lock):
                self._release_unstarted_job(lock)
                self._news.warnings.append(f"{lock}: released, because no job was asked for in {LEFT_S:g} s")
            elif lock.running_since is not None and now - lock.running_since >= self._job_timeout_s:
                reason = f"the job ran longer than job_timeout_ms ({self._job_timeout_s:g} s), and was released"
                lock.error, lock.reason = LockLostError(f"{lock}: {reason}"), Reason(text=reason)
                lock.outcome = session.unsent[lock] = apis.ACK_RELEASE
                self._news.warnings.append(lock.error.message)
                self._running.schedule_overdue_check()
            elif lock.renewable:
                session.unsent[lock], lock.renewed_at = apis.ACK_RENEW, now

    def _free_overdue_job_slots(self, now: float) -> None:
        for _ in range(count := self._running.free_overdue_slots(now)):
            self._waiting.on_job_ended()
        if count and self._running.is_at_overdue_limit:
            self._news.warnings.append(
                f"{self._running.overdue_max} jobs still run past job_timeout_ms, so further ones count towards "
                "max_jobs. Give the handler's calls a timeout, and restart the worker"
            )

    def _drop_expired_locks(self, session: BrokerSession, now: float) -> None:
        """Gives up the locks whose time has run out while the client's loop stood still."""
        if not 0 < session.lock_s / 2 < now - session.renew_at:
            return
        for lock in [lock for lock in session.locks.values() if lock.error is None]:
            # The broker may have had an outcome in time that has left already.
            is_open = lock.outcome is None or lock in session.unsent
            if not is_open or (silent_s := now - lock.renewed_at) <= session.lock_s:
                continue
            reason = (
                f"it lasts {session.lock_s:g} s, and the client could not renew it for {silent_s:.1f} s. "
                "A call has kept the GIL or blocked the event loop, or the process was paused"
            )
            longer = f"{LOCK_DURATION}={min(math.ceil(2 * silent_s) * 1000, LOCK_MAX_MS)}"
            hint = f"`logeion queue config {shlex.quote(self._group)} --set {longer}`, or move that call to a process"
            self._mark_lock_lost(session, lock, reason, hint)
            has_run = lock.running_since is not None or (lock.outcome is not None and not lock.unstarted)
            if lock.error is not None and has_run:
                self._news.errors.append(lock.error)
                # One pause of a process must not end its loop. If it happens again, the job is the likely cause.
                self._first_stall_at = min(self._first_stall_at, now)
                if lock.delivery_count > 1 and lock.renewed_at >= self._first_stall_at:
                    self.error = lock.error

    def _back_off_fetching(self, session: BrokerSession, error: LogeionError, now: float) -> None:
        advice = retry_advice(error)
        self._news.refresh |= advice.refresh
        if advice.retry:
            session.fetch_from = now + self._troubles.retry_delay_s(session.node, now)
        else:
            session.fetch_from, self.error = now + QUIET_S, error

    def _end_session(self, session: BrokerSession, reason: str) -> None:
        self._news.disconnect.append(session.node)
        for lock in session.reset_and_drop_locks():
            self._mark_lock_lost(session, lock, reason)
        self.held.forget_lost_jobs()

    def _mark_lock_lost(self, session: BrokerSession, lock: Lock, reason: str, hint: str = "") -> None:
        self.end_burst()
        session.drop_lock(lock)
        if lock.error is not None or lock.record is None or lock.unstarted:
            return
        lock.error = LockLostError(f"{lock}: the job's lock is lost: {reason}", hint)
        self._running.schedule_overdue_check()
        if lock.outcome is not None:
            self._fail_acknowledgement(lock, lock.outcome)
        elif lock.running_since is None:
            self._waiting.remove(lock)

    def _fail_acknowledgement(self, lock: Lock, outcome: int) -> None:
        lock.settled = True
        self._news.warnings.append(f"a job may not be {DONE[outcome]}, and may run again: {lock.error}")


def _next_renewal_time(session: BrokerSession, now: float) -> float:
    return now + min(max(session.lock_s / RENEWALS_PER_LOCK, WAIT_MIN_MS / 1000), RENEWAL_MAX_S)

"""The I/O of a group member: sends its requests to the coordinator, and takes up and gives up partitions.

The part that both group protocols share is here. ``classic_member`` and ``consumer_member`` add how to join the group
and stay in it. The decisions are in ``life``, ``classic_membership`` and ``consumer_membership``.
"""

from __future__ import annotations

import abc
import asyncio
import contextlib
import contextvars
import inspect
import logging
import math
import weakref
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from typing import Any, cast

from logeion.wire import apis
from logeion.wire.errors import (
    IllegalGenerationError,
    KafkaError,
    LogeionError,
    RebalanceInProgressError,
    UnreleasedInstanceIdError,
    UnstableOffsetCommitError,
)
from logeion.wire.fields import Struct

from .. import clock
from ..errors import ClientError
from ..instance import REPORT_S, Progress, Seat
from ..net.cluster import Cluster
from ..net.retries import backoff_s, retry_advice
from ..permissions import name_permission_on_denial
from ..positions import Position, TopicPartition
from ..work import SENDS_S
from .classic_membership import ClassicMembership
from .commits import MemberCommits
from .consumer import Consumer
from .consumer_membership import ConsumerMembership
from .group_offsets import OFFSET_COMMIT, CommittedOffset, GroupOffsets
from .life import Event, Life, State
from .running import Running
from .starts import Starts
from .tasks import await_shielded, cancel_and_wait, start_unlogged_task

LAST_COMMIT_S, LEAVE_S = 3.0, 2.0
# How long the commit before a revocation may take: the other members wait for it.
GIVE_UP_S = 5.0
log: logging.Logger = logging.getLogger("logeion.client")
Callback = Callable[[list[TopicPartition]], object]
# The members in this process. Unlike a WeakSet, this can be listed while another thread adds to it.
_members: weakref.WeakValueDictionary[int, Member] = weakref.WeakValueDictionary()
# The task of the callback that this code runs in. Threads and tasks that a callback starts inherit it.
_callback_task: contextvars.ContextVar[object] = contextvars.ContextVar("logeion_callback", default=None)


def _find_members(cluster: Cluster, group: str) -> Iterator[Member]:
    for reference in _members.valuerefs():
        member = reference()
        if member and (member.group, member._cluster.metadata.cluster_id) == (group, cluster.metadata.cluster_id):
            yield member


class _InterruptedError(Exception):
    """Ends a round whose member was expelled, or has failed, in the middle of a step."""


class Member(abc.ABC):
    """A member of a group. One task joins, sends heartbeats, commits, and assigns partitions to a ``Consumer``.

    While that task waits for the program or for a callback, a second one sends the heartbeats. ``life`` has the state.
    """

    def __init__(
        self,
        cluster: Cluster,
        membership: ClassicMembership | ConsumerMembership,
        consumer: Consumer,
        *,
        life: Life,
        heartbeat_s: float,
        commit_s: float,
        auto_commit: bool,
        reset: str,
        callbacks: tuple[Callback | None, Callback | None, Callback | None],
        seat: Seat | None = None,
        is_fenced: bool = False,
    ) -> None:
        """``is_fenced``: its work counts only with its commits, so it need not stop when its session runs out."""
        self._cluster = cluster
        self._seat = seat
        self._reporting: asyncio.Task[None] | None = None
        self._leaves = seat is not None and seat.leaves
        self.leave_reason: str = ""  # for the coordinator's log, unless the program closes the consumer
        self.is_forgotten: bool = False  # its consumer was garbage collected
        self.on_start: Callable[[Member], None] = lambda member: None
        self.dispatcher: Running | None = None  # during ``run``
        self._purpose = cluster.own_purpose("member")
        self._commit_purpose = cluster.own_purpose("commit")  # a commit must not wait behind a join
        self._offsets = GroupOffsets(cluster)
        self._membership: ClassicMembership | ConsumerMembership = membership
        self._consumer = consumer
        consumer.endless = True
        self._heartbeat_s = heartbeat_s
        self._commit_s = commit_s
        self._auto_commit = auto_commit
        self.life = life
        self._starts = Starts(cluster, consumer, life.controls, reset, membership.group)
        self._first_topics: tuple[str, ...] = membership.topics  # until they were looked at
        self._callbacks = dict(zip(("on_assigned", "on_revoked", "on_lost"), callbacks, strict=True))
        self._coordinator: int | None = None
        self._tries = 0
        self._commit_at = clock.now() + commit_s
        self._beat_at = 0.0
        self._heard_at = clock.now()  # when the last request that kept the session alive was sent
        self._silence = ""  # why the heartbeats since then have failed
        self._is_fenced = is_fenced
        self._session_timer: clock.Timer | None = None
        self._due = math.inf  # the earliest end of the rebalance timeout, while the coordinator waits for this member
        self._task: asyncio.Task[None] | None = None
        # These go on when their caller is cancelled.
        self._beating: asyncio.Task[None] | None = None
        self._joining: asyncio.Task[None] | None = None
        self._leaving: asyncio.Task[None] | None = None
        self._callback: asyncio.Task[None] | None = None
        self._revoked: set[TopicPartition] | None = None  # of the last on_revoked, until they are dropped
        self.is_expelled: bool = False  # from the expulsion until the partitions are dropped
        self.commits: MemberCommits = MemberCommits(cluster, consumer, membership, self)
        self._changed = asyncio.Event()
        # Positions in partitions that were revoked or lost. A transaction with their uncommitted records must fail.
        self.given_up: dict[TopicPartition, Position] = {}

    def start(self) -> None:
        """Joins the group, in the background."""
        _members[id(self)] = self
        self.on_event(Event.START)
        self._task = asyncio.create_task(self._run_membership_loop())
        self._task.add_done_callback(self._on_task_done)
        if self._seat is not None:
            self._reporting = asyncio.create_task(self._report_liveness(self._seat.progress))
        self.on_start(self)

    def find_local_group_peers(self) -> list[Member]:
        """The other members in this process that have the same group and one of the same topics."""
        topics = set(self._membership.topics)
        return [
            other
            for other in _find_members(self._cluster, self.group)
            if other is not self and not other._cluster.elsewhere and not topics.isdisjoint(other._membership.topics)
        ]

    @property
    def has_partitions(self) -> bool:
        """Whether the member reads any partition."""
        return bool(self._consumer.assignment)

    @property
    def is_cancelled(self) -> bool:
        """Whether ``close`` or the end of the event loop has cancelled the member's task."""
        return self._task is not None and self._task.cancelling() > 0

    async def _report_liveness(self, progress: Progress) -> None:
        """From the first join on, tells the runner whenever the program's loop has asked for records."""
        while not self._membership.has_joined:
            await clock.sleep(REPORT_S / 5)
        seen = None
        while True:
            if self.life.waiting or self.life.asked_at != seen:
                seen = self.life.asked_at
                progress.alive()
            await clock.sleep(REPORT_S)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (cause := task.exception()) is not None:
            error = LogeionError(f"the group membership stopped: {cause!r}")
            error.__cause__ = cause  # usually an error in a callback: the traceback shows where
            self._fail(error)

    def _fail(self, error: LogeionError) -> None:
        self._consumer.fail(error)
        self.on_event(Event.FAIL)

    def on_event(self, event: Event) -> None:
        """Reports this event to ``life``."""
        self.life.on_event(event, clock.now())
        self._on_life_changed()

    def _on_life_changed(self) -> None:
        self._notify_state_changed()
        if self.dispatcher is not None:
            self.dispatcher.on_state_changed()

    def _notify_state_changed(self, _: object = None) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def _wait_for_state_change(self, until: float | None = None) -> None:
        """Waits until the state may have changed, or until that time."""
        with contextlib.suppress(TimeoutError):
            async with clock.timeout_at(until):
                await self._changed.wait()

    @contextlib.contextmanager
    def while_polling(self) -> Iterator[None]:
        """A block in which the program has no unfinished record, so that partitions may be revoked."""
        before = self.life.state
        self.life.on_poll_started(clock.now())
        if self.life.state is not before:
            self._notify_state_changed()
        try:
            yield
        finally:
            if self.dispatcher is None:
                self.life.on_poll_returned(clock.now())

    @contextlib.contextmanager
    def while_running(self, dispatcher: Running) -> Iterator[None]:
        """A block that counts as one long poll. The dispatcher limits each handler, and frees revoked partitions."""
        with self.while_polling():
            self.dispatcher = dispatcher
            try:
                yield
            finally:
                self.dispatcher = None

    async def _wait_for_handlers(self, partitions: list[TopicPartition] | None = None) -> None:
        while self.dispatcher is not None and not self.dispatcher.release(partitions):
            await self.dispatcher.wait_for_change()

    @contextlib.contextmanager
    def _background_commits(self) -> Iterator[None]:
        """A block that may wait long for a handler, also of another member. Kept partitions are committed meanwhile."""

        async def commit_regularly() -> None:
            while self.is_running:
                await clock.sleep(max(self._commit_at - clock.now(), 0.01))
                with contextlib.suppress(LogeionError):  # the step after the block meets the same error
                    await self._commit_when_due()

        task = asyncio.create_task(commit_regularly()) if self.is_running and self.has_partitions else None
        try:
            yield
        finally:
            if task is not None:
                task.cancel()

    async def wait_until_readable(self) -> None:
        """Waits while partitions are given up, or the session is in doubt. Call it inside ``while_polling``."""
        while self.life.must_read_wait(clock.now()):
            await self._wait_for_state_change()

    def subscribe(self, topics: Iterable[str]) -> None:
        """Asks the group for these topics from now on."""
        self._membership.subscribe(topics)
        self._notify_state_changed()

    @property
    def in_callback(self) -> bool:
        """Whether the caller is one of this member's callbacks."""
        task = self._callback
        return task is not None and not task.done() and _callback_task.get() is task

    def leave_at_close(self) -> None:
        """Makes a static member leave the group when it is closed, so that the others need not wait for it."""
        self._leaves = True

    def disable_auto_commit(self) -> None:
        """Turns off all automatic commits, including that of ``close``."""
        self._auto_commit = False

    @property
    def is_running(self) -> bool:
        """Whether ``run`` is under way."""
        return self.dispatcher is not None

    @property
    def auto_commit(self) -> bool:
        """Whether the member commits finished records by itself."""
        return self._auto_commit

    @property
    def group(self) -> str:
        """The name of the group."""
        return self._membership.group

    @property
    def session_timeout_hint(self) -> str:
        """What to do if the program itself has kept the heartbeats back."""
        setting = "the broker's group.consumer.session.timeout.ms"
        if isinstance(self._membership, ClassicMembership):
            setting = f"session_timeout_ms ({self._membership.session_timeout_ms})"
        return f"if a call keeps the GIL for that long, raise {setting}, or make the call in another process"

    @property
    def membership_identity(self) -> tuple[int, str, str | None, str]:
        """(generation or member epoch, member id, instance id, "<stable>" or "<rebalancing>")."""
        member = self._membership
        state = "<stable>" if member.has_joined else "<rebalancing>"
        return member.generation, member.member_id, member.instance_id, state

    async def commit_finished_records(
        self, ends: Mapping[TopicPartition, int] | None = None, *, is_step: bool = False
    ) -> None:
        """The program's commit of finished records, but of none past ``ends``. It first waits for their sends.

        Raises KafkaError, and with ``is_step`` what ``Unfinished.limit_commit`` raises. If a handler of ``run`` is the
        caller, its own record follows in an automatic commit.
        """
        if self.dispatcher is not None:
            self.dispatcher.on_commit_called()
        wait_s = self._cluster.deadline_s if is_step else SENDS_S
        await self.commits.commit_finished_records(None, ends, wait_s=wait_s, is_step=is_step)

    def commit_offsets(
        self, offsets: Mapping[TopicPartition, CommittedOffset], *, merge: bool = False
    ) -> asyncio.Task[None]:
        """Commits offsets that the program has chosen; see ``MemberCommits.commit_offsets``."""
        return self.commits.commit_offsets(offsets, merge=merge)

    async def commit_automatically(self, deadline_s: float | None = None) -> None:
        """Commits the finished records; without ``auto_commit``, those whose handlers have asked. Raises KafkaError."""
        ends = None if self._auto_commit else self.commits.asked_ends()
        if ends is None or ends:
            await self.commits.commit_finished_records(deadline_s, ends)

    async def wait_for_sends(self) -> None:
        """Call this before a last automatic commit, which would leave out the records whose sends are under way."""
        if self._auto_commit and (sends := self.commits.sends) is not None and not await sends.wait_for_sends(SENDS_S):
            log.warning(
                "a member of group %r has waited %g s for what its program has sent. Those inputs will be read again",
                *(self.group, SENDS_S),
            )

    @staticmethod
    def on_external_commit(cluster: Cluster, group: str, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        """Tells the group's members in this process of committed offsets, which ``offsets_to_recommit`` repeats."""
        for member in _find_members(cluster, group):
            for tp, offset in offsets.items():
                if (position := member._consumer.at(tp)) is not None:
                    position.progress.stored = offset.offset, offset.metadata, offset.leader_epoch
                    position.progress.sought = -1

    @property
    def is_joining(self) -> bool:
        """Whether a join waits for its answer."""
        return self._joining is not None and not self._joining.done()

    async def send_commit_request(self, request: apis.OffsetCommitRequest, *, by_id: bool) -> apis.OffsetCommitResponse:
        """The coordinator's answer. Raises LogeionError."""
        answer = await self._call_coordinator(OFFSET_COMMIT, request, by_id=by_id, purpose=self._commit_purpose)
        return cast(apis.OffsetCommitResponse, answer)

    def forget_coordinator(self) -> None:
        """Makes the next request look the coordinator up again."""
        self._coordinator = None

    # Closing

    async def close(self) -> None:
        """Commits the finished records, runs ``on_revoked`` and leaves the group. Raises what that callback raises.

        If it is cancelled, another call does the rest.
        """
        self.on_event(Event.CLOSE)
        failure = None
        if self._task is not None:
            await cancel_and_wait(self._task, self._reporting)
            # Each step has its own time limit, so that a step without an answer does not prevent the next one.
            with self._background_heartbeats():
                if self.dispatcher is not None:
                    await self.dispatcher.wait_for_handlers()
                await self.wait_for_sends()
                if self._auto_commit or self.commits.asked_ends():
                    await self._run_close_step(
                        LAST_COMMIT_S, self._commit_on_close(), "its last positions may not be committed"
                    )
                failure = await self._run_closing_callbacks()
                await self.commits.wait_for_pending(LAST_COMMIT_S)
            await cancel_and_wait(self._joining, self._beating, self._leaving)
            # If the coordinator cannot be reached, it removes this member when the session times out.
            await self._run_close_step(LEAVE_S, self._leave_group(), "the coordinator may not know that it has left")
            self._task = None
        if self._session_timer is not None:
            self._session_timer.cancel()
        self._cluster.release(self._purpose)
        self._cluster.release(self._commit_purpose)
        if self._seat is not None:
            self._seat.close()
        if isinstance(failure, LogeionError):
            self._warn_on_close(f"its callback failed: {failure}")
        elif failure is not None:
            raise failure

    async def _commit_on_close(self) -> None:
        if self._joining is not None and self._joining.cancelled() and self.commits.has_news:
            self._begin_join()  # the end of ``asyncio.run`` has cancelled it, and the group may be a generation further
        await self.commit_automatically()

    async def _run_closing_callbacks(self) -> BaseException | None:
        """Ends the callback that runs, and tells the program of the partitions that it still has. Returns the error."""
        last = "on_lost" if self.is_expelled else "on_revoked"
        running = None if self.in_callback else self._callback  # a callback may be the caller of ``close``
        if running is not None and not running.done():
            if self.life.callback == "on_assigned":
                running.cancel()
                if self._callbacks[last] is None:
                    return None
            if not await self._wait_for_callback(running):
                return None
            if not running.cancelled() and running.exception() is not None:
                return running.exception()
        told = None if running is not None and running.cancelled() else self._revoked
        rest = [tp for tp in self._consumer.assignment if tp not in (told or ())]
        if (told is not None and not rest) or (task := self._begin_callback(last, rest)) is None:
            return None
        self._revoked = set(self._consumer.assignment)
        return task.exception() if await self._wait_for_callback(task) else None

    async def _wait_for_callback(self, callback: asyncio.Task[None]) -> bool:
        while not callback.done():
            if why := self.life.reason_to_leave(clock.now() + clock.EARLY_S):
                self._warn_on_close(why)
                callback.cancel()
                return False
            await self._wait_for_state_change(self.life.callback_until)
        return True

    async def _run_close_step(self, limit_s: float, step: Coroutine[Any, Any, None], what: str) -> None:
        try:
            async with clock.timeout(limit_s):
                await step
        except (LogeionError, TimeoutError) as error:
            self._warn_on_close(f"{what}: {str(error) or f'not done within {limit_s:g} s'}")

    def _warn_on_close(self, what: str) -> None:
        log.warning("a member of group %r was closed, and %s", self._membership.group, what)

    # The main task

    async def _run_membership_loop(self) -> None:
        while not self._membership.topics:
            await self._wait_for_state_change()
        await self._wait_for_predecessor()
        while self.life.state is not State.FAILED and not self.life.is_closing_or_closed:
            try:
                if self.life.state is State.LOSING:
                    await self._drop_lost_partitions()
                await self._starts.record_initial_partitions(self._first_topics)
                self._first_topics = ()
                await self._run_membership_round()
            except _InterruptedError:
                pass
            except LogeionError as error:
                if self._on_request_failed(error):
                    await clock.sleep(backoff_s(self._tries))
                self.on_event(Event.JOIN)

    async def _wait_for_predecessor(self) -> None:
        """A predecessor with the same instance id must commit and leave first, or one would fence the other."""
        if (instance_id := self._membership.instance_id) is None:
            return
        until = clock.now() + LAST_COMMIT_S + LEAVE_S
        for other in self.find_local_group_peers():
            if other.is_forgotten and other._membership.instance_id == instance_id:
                while other.life.state is not State.CLOSED and clock.now() < until:
                    await clock.sleep(0.02)

    def _on_request_failed(self, error: LogeionError) -> bool:
        """Acts on the error of a request. Returns whether to wait, and then repeat the request."""
        if not isinstance(error, KafkaError):
            meaning = "again" if retry_advice(error).retry else "fatal"
        elif self._seat is not None and isinstance(error, UnreleasedInstanceIdError):
            # The runner could not release the id of this instance's last member. That session will end.
            meaning = "again"
            if not self._tries:
                log.warning("a member of group %r waits for its predecessor: %s", self._membership.group, error)
        else:
            meaning = self._membership.on_coordinator_error(error)
        if meaning == "fatal":
            self._fail(error)
        elif meaning == "lost":
            self._mark_expelled(
                self.life.reason_to_leave(clock.now()) or self._silence or f"the coordinator has removed it: {error}"
            )
        elif meaning not in ("rejoin", "behind"):
            self._on_request_lost()
            self._tries += 1
            self._coordinator = None
            return True
        return False

    @abc.abstractmethod
    async def _run_membership_round(self) -> None:
        """Joins the group, or stays in it, until something changes. Raises LogeionError, for ``_on_request_failed``."""

    @abc.abstractmethod
    async def _join_group(self) -> None:
        """Gets this member's next assignment. Raises LogeionError."""

    @abc.abstractmethod
    async def _send_heartbeat(self) -> None:
        """Sends a heartbeat to the coordinator. Raises LogeionError."""

    @abc.abstractmethod
    async def _leave_group(self) -> None:
        """Tells the coordinator that this member leaves the group."""

    @abc.abstractmethod
    def _on_request_lost(self) -> None:
        """Notes that the last request may not have arrived."""

    @abc.abstractmethod
    async def fetch_stable_assignment(self) -> list[TopicPartition] | None:
        """This member's partitions as the coordinator has them; None while partitions move. Raises LogeionError."""

    def _begin_join(self) -> asyncio.Task[None]:
        """Joins in a task that ``close`` leaves running: its commit may need the next generation."""
        self._joining = start_unlogged_task(self._join_group())
        return self._joining

    async def _commit_when_due(self) -> None:
        now = clock.now()
        if now >= self._commit_at:
            self._commit_at = now + self._commit_s
            try:
                # This task also sends the heartbeats. A slow commit is therefore given up until the next time: a long
                # wait for the coordinator could end the session.
                await self.commit_automatically(max(self._heartbeat_interval_s, 1.0))
            except LogeionError as error:
                if not retry_advice(error).retry:
                    raise
                log.info("a commit of group %r failed and will be repeated: %s", self._membership.group, error)

    async def _commit_until_heartbeat_due(self) -> None:
        """Commits when that is due, until the next heartbeat is."""
        self.on_event(Event.SETTLE)
        while True:
            await clock.sleep(max(min(self._beat_at, self._commit_at) - clock.now(), 0.01))
            await self._commit_when_due()
            if await self._leave_if_overdue():
                raise _InterruptedError
            if clock.now() + clock.EARLY_S >= self._beat_at:
                return

    # Heartbeats

    @property
    def _heartbeat_interval_s(self) -> float:
        """Seconds between heartbeats: the coordinator's value if it sets one."""
        return self._heartbeat_s

    async def heartbeat_after_pending(self) -> None:
        """Sends a heartbeat, after any that is under way. Raises LogeionError."""
        while self._beating is not None and not self._beating.done():
            await asyncio.wait([self._beating])
        if not self.is_expelled:
            task = self._beating = start_unlogged_task(self._send_timed_heartbeat())
            await asyncio.wait([task])
            if not task.cancelled():
                return task.result()
        raise IllegalGenerationError(f"the consumer is not a member of group {self._membership.group!r} any more")

    async def _send_timed_heartbeat(self) -> None:
        began = clock.now()
        if not self._silence and began - self._heard_at > 2 * max(self._heartbeat_interval_s, 0.25):
            self._silence = f"it has sent no heartbeat for {began - self._heard_at:.1f} s; {self.session_timeout_hint}"
        try:
            await self._send_heartbeat()
        except RebalanceInProgressError:  # the rebalance has begun after the last heartbeat without this error
            self._on_session_renewed(began, due=min(self._due, self._heard_at + self.life.limit_s))
            raise
        except BaseException as error:
            self._on_request_lost()
            if retry_advice(error).retry:
                self._silence = f"its heartbeats have not reached the coordinator: {error}"
            raise
        finally:
            self._beat_at = clock.now() + self._heartbeat_interval_s
        self._on_session_renewed(began, due=self._release_due(began))

    def _release_due(self, began: float) -> float:
        """After an answered heartbeat: until when the coordinator waits for this member to release partitions."""
        return math.inf

    def _on_session_renewed(self, at: float, *, due: float = math.inf) -> None:
        """At ``due`` a rebalance may go on without this member, although its heartbeats arrive."""
        self._heard_at, self._due, self._silence, self._tries = at, due, "", 0
        self._beat_at = clock.now() + self._heartbeat_interval_s
        if self._is_fenced:
            return
        had_run_out, until = clock.now() >= self.life.session_until, at + self._membership.session_s
        self.life.set_session_end(min(until, due))
        if self._session_timer is not None:
            self._session_timer.cancel()
        self._session_timer = clock.Timer(until, self._warn_of_session_end)
        if had_run_out:
            self._on_life_changed()

    def _warn_of_session_end(self) -> None:
        if self.has_partitions and self.life.rules.hands_out:
            log.warning(
                "a member of group %r hands out no records until its coordinator answers: it has had no answer for "
                "%.0f s, so other members may have its partitions",
                *(self._membership.group, clock.now() - self._heard_at),
            )

    @contextlib.contextmanager
    def _background_heartbeats(self) -> Iterator[None]:
        """A block that may take long. Heartbeats go on during it, until ``life`` finds the program overdue."""
        task = asyncio.create_task(self._run_heartbeat_loop())
        task.add_done_callback(self._on_task_done)
        try:
            yield
        finally:
            task.cancel()

    async def _run_heartbeat_loop(self) -> None:
        while self.life.rules.heartbeats:
            await clock.sleep(max(self._beat_at - clock.now(), 0.01))
            if self.is_joining or self._membership.generation <= 0:
                self._beat_at = clock.now() + self._heartbeat_interval_s
            elif self.life.is_closing_or_closed or not await self._leave_if_overdue():
                try:
                    await self.heartbeat_after_pending()
                except LogeionError as error:
                    if self.life.is_closing_or_closed:
                        self._coordinator = None if retry_advice(error).retry else self._coordinator
                    elif self._on_request_failed(error):
                        self._beat_at = clock.now() + backoff_s(self._tries)

    async def _leave_if_overdue(self) -> bool:
        """Leaves the group if the program or a callback takes too long, so that other members get the partitions."""
        if self.life.reason_to_leave(clock.now()):
            await self._commit_before_revoke()
        if not (why := self.life.reason_to_leave(clock.now())):
            return False
        self._mark_expelled(why)
        self._leaving = start_unlogged_task(self._leave_and_reset(why))
        return True

    async def _leave_and_reset(self, why: str) -> None:
        await cancel_and_wait(self._beating)
        self.leave_reason = why
        try:
            async with clock.timeout(LEAVE_S):  # otherwise the session times out
                await self._leave_group()
        finally:
            self.leave_reason = ""
            self._membership.reset_membership()

    def _mark_expelled(self, why: str) -> None:
        if self._consumer.assignment and not self.is_expelled:
            self.life.on_partitions_lost()
            log.warning("a member of group %r lost its partitions: %s", self._membership.group, why)
        self.is_expelled = True
        self.on_event(Event.EXPEL)

    def _require_state(self, state: State) -> None:
        """Ends the round if the heartbeats' task has changed the state."""
        if self.life.state is not state:
            raise _InterruptedError

    # Partitions

    async def _revoke_partitions(self, partitions: list[TopicPartition]) -> None:
        if not partitions:
            return
        with self._background_heartbeats():
            with self._background_commits():  # before the event, so the other partitions are read meanwhile
                await self._wait_for_handlers(partitions)
            self.on_event(Event.REVOKE)
            while self.life.state is State.DRAINING:
                await self._wait_for_state_change()
            self._require_state(State.REVOKING)
            await self._commit_before_revoke()
            self._require_state(State.REVOKING)
            self._revoked = set(partitions)
            await self._run_rebalance_callback("on_revoked", partitions)
            await self.commits.wait_for_pending(GIVE_UP_S)
            self._require_state(State.REVOKING)
        self.life.controls.on_partitions_revoked(
            filter(None, map(self._consumer.at, partitions)), self._membership.generation
        )
        self._unassign_partitions(partitions)
        self.on_event(Event.RELEASE)

    async def _commit_before_revoke(self) -> None:
        await self.wait_for_sends()
        try:
            await self.commit_automatically(GIVE_UP_S)
        except LogeionError as error:
            group = self._membership.group
            log.warning("a member of group %r gives up partitions whose records will be read again: %s", group, error)

    async def _drop_lost_partitions(self) -> None:
        if self._leaving is not None:
            await asyncio.wait([self._leaving])
        await cancel_and_wait(self._beating)  # its answer must not count for the next membership
        gone = self._consumer.assignment
        self._unassign_partitions(gone)
        self.is_expelled = False
        if gone:
            self._revoked = set()
            await self._run_rebalance_callback("on_lost", gone)
            self._revoked = None
        await self._wait_for_handlers()  # a partition may come straight back, and a key would then run twice
        # Joining now would make the others rebalance for a member that does not read.
        self.on_event(Event.ABSENT if self.life.is_poll_overdue(clock.now()) else Event.RELEASE)
        while self.life.state is State.AWAY:
            await self._wait_for_state_change()

    def _unassign_partitions(self, partitions: list[TopicPartition]) -> None:
        self._membership.on_partitions_released(partitions)
        self.commits.on_partitions_dropped(partitions)
        self._revoked = None
        for tp in partitions:
            position, earlier = self._consumer.at(tp), self.given_up.get(tp)
            self._consumer.drop(tp)
            if earlier is not None and earlier.progress.has_uncommitted_records:
                continue
            if position is not None and position.next_record > position.progress.settled:
                position.batches.clear()
                self.given_up[tp] = position
        self._consumer.release(partitions)

    def _partitions_to_start(self) -> list[TopicPartition]:
        """Partitions that this member owns and does not read yet: new ones, and those that failed to start before."""
        reading = set(self._consumer.assignment) - self._consumer.held
        return [tp for tp in self._membership.owned if tp not in reading]

    def _partitions_no_longer_owned(self) -> list[TopicPartition]:
        """Partitions that this member reads and no longer owns."""
        owned = set(self._membership.owned)
        return [tp for tp in self._consumer.assignment if tp not in owned]

    async def _assign_partitions(self, partitions: list[TopicPartition]) -> None:
        self.on_event(Event.ASSIGN)
        with self._background_heartbeats():
            # No record is handed out before ``on_assigned`` has run, because it may seek.
            if new := [tp for tp in partitions if self._consumer.at(tp) is None]:
                await self._starts.assign_at_start_offsets(
                    new, await self._fetch_committed_offsets(new), self._membership.generation
                )
            self._require_state(State.ASSIGNING)
            self.life.expelled = False
            await self._run_rebalance_callback("on_assigned", partitions)
            self._require_state(State.ASSIGNING)
        self._consumer.release(partitions)
        self.on_event(Event.SETTLE)

    async def _fetch_committed_offsets(self, partitions: list[TopicPartition]) -> dict[TopicPartition, CommittedOffset]:
        """The committed offsets of these partitions. Waits for unfinished transactions that commit some of them."""
        while True:
            try:
                group, limit_s = self._membership.group, self._heartbeat_interval_s
                return await self._offsets.fetch_offsets_with_metadata(
                    group, partitions, stable=True, deadline_s=limit_s
                )
            except UnstableOffsetCommitError as error:
                log.info("%s; trying again: %s", self._membership.group, error)
                self._require_state(State.ASSIGNING)
                if not self._membership.has_joined:
                    self.on_event(Event.JOIN)
                    raise _InterruptedError from None

    # Callbacks

    async def _run_rebalance_callback(self, name: str, partitions: list[TopicPartition]) -> None:
        if (task := self._begin_callback(name, partitions)) is not None:
            await await_shielded(task)

    def _begin_callback(self, name: str, partitions: list[TopicPartition]) -> asyncio.Task[None] | None:
        if (callback := self._callbacks[name]) is None:
            return None

        async def run_callback() -> None:
            _callback_task.set(asyncio.current_task())
            result = callback(partitions)
            if inspect.isawaitable(result):
                await result

        self.life.set_running_callback(name, clock.now())
        self._callback = start_unlogged_task(run_callback())
        self._callback.add_done_callback(self._on_callback_done)
        return self._callback

    def _on_callback_done(self, task: asyncio.Task[None]) -> None:
        if task is self._callback:
            self.life.set_running_callback("", clock.now())
            self._notify_state_changed()

    async def _call_coordinator(
        self, api_key: int, request: Struct, timeout_s: float | None = None, *, by_id: bool = False, purpose: str = ""
    ) -> Struct:
        if (node := self._coordinator) is None:
            with name_permission_on_denial("READ"):
                node = self._coordinator = await self._offsets.find_coordinator_with_retries(self._membership.group)
        try:
            return await self._cluster.call(
                api_key, request, node=node, timeout_s=timeout_s, purpose=purpose or self._purpose, by_id=by_id
            )
        except ClientError:
            self._coordinator = None  # the coordinator may be gone: the next request looks it up again
            raise

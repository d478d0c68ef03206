"""The I/O of a group member: sends its requests to the coordinator, and takes up and gives up partitions.

The part that both group protocols share is here. ``classic_member`` and ``consumer_member`` add how to join the group
and stay in it. The decisions are in ``classic_membership`` and ``consumer_membership``.
"""

from __future__ import annotations

import abc
import asyncio
import contextlib
import inspect
import logging
import weakref
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, cast

from logeion.wire import apis
from logeion.wire.errors import (
    KafkaError,
    LogeionError,
    OffsetOutOfRangeError,
    RebalanceInProgressError,
    StaleMemberEpochError,
    UnknownTopicOrPartitionError,
    UnreleasedInstanceIdError,
    UnstableOffsetCommitError,
    for_code,
)
from logeion.wire.fields import ZERO_UUID, Struct

from .. import clock
from ..errors import ClientError
from ..instance import REPORT_S, Progress, Seat
from ..net.cluster import Cluster
from ..net.metadata import TopicInfo
from ..net.retries import advise, backoff_s
from ..positions import Position, TopicPartition, are_ids
from .classic_membership import ClassicMembership
from .consumer import EARLIEST, LATEST, Consumer
from .consumer_membership import ConsumerMembership
from .group_offsets import OFFSET_COMMIT, CommittedOffset, GroupOffsets

CLOSE_S, LAST_COMMIT_S, LEAVE_S = 5.0, 3.0, 2.0
# How long the commit before a revocation may take: the other members wait for it.
GIVE_UP_S = 5.0
log: logging.Logger = logging.getLogger("logeion.client")
Callback = Callable[[list[TopicPartition]], object]
# The members in this process. Unlike a WeakSet, this can be listed while another thread adds to it.
_members: weakref.WeakValueDictionary[int, Member] = weakref.WeakValueDictionary()


class Member(abc.ABC):
    """A member of a group. One task joins, sends heartbeats, commits, and assigns partitions to a ``Consumer``.

    Partitions are given up only while the program's loop is ``back`` to wait for more records, so that no record is
    still being worked on. A loop that stays away longer than the rebalance timeout loses its partitions.
    """

    def __init__(
        self,
        cluster: Cluster,
        membership: ClassicMembership | ConsumerMembership,
        consumer: Consumer,
        *,
        heartbeat_s: float,
        commit_s: float,
        auto_commit: bool,
        reset: str,
        callbacks: tuple[Callback | None, Callback | None, Callback | None],
        seat: Seat | None = None,
    ) -> None:
        self._cluster = cluster
        self._seat = seat
        self._reporting: asyncio.Task[None] | None = None
        self._leaves = seat is not None and seat.leaves
        self._purpose = cluster.own_purpose("member")
        self._offsets = GroupOffsets(cluster)
        self._membership: ClassicMembership | ConsumerMembership = membership
        self._consumer = consumer
        consumer.endless = True
        self._heartbeat_s = heartbeat_s
        self._commit_s = commit_s
        self._auto_commit = auto_commit
        self._reset = reset
        self._on_assigned, self._on_revoked, self._on_lost = callbacks
        self._coordinator: int | None = None
        self._tries = 0
        self._commit_at = clock.now() + commit_s
        self._task: asyncio.Task[None] | None = None
        self._seen: dict[str, TopicInfo] = {}  # the topics as of the last time partitions were taken up
        self._looked = False
        self._unwanted = asyncio.Event()
        self._unwanted.set()
        # Positions in partitions that were revoked or lost. A transaction with their uncommitted records must fail.
        self.given_up: dict[TopicPartition, Position] = {}
        self.losses: int = 0  # how often the member has lost its partitions without a revocation
        self.expelled: bool = False  # from such a loss until the next assignment
        self.wanted_back: bool = False
        self.back: asyncio.Event = asyncio.Event()
        self.last_back: float = clock.now()

    def start(self) -> None:
        """Joins the group, in the background."""
        _members[id(self)] = self
        self._task = asyncio.create_task(self._live())
        self._task.add_done_callback(self._ended)
        if self._seat is not None:
            self._reporting = asyncio.create_task(self._report(self._seat.progress))

    async def _report(self, progress: Progress) -> None:
        """From the first join on, tells the runner whenever the program's loop has asked for records."""
        while not self._membership.stable:
            await clock.sleep(REPORT_S / 5)
        seen = None
        while True:
            if self.back.is_set() or self.last_back != seen:
                seen = self.last_back
                progress.alive()
            await clock.sleep(REPORT_S)

    def _ended(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (cause := task.exception()) is not None:
            error = LogeionError(f"the group membership stopped: {cause!r}")
            error.__cause__ = cause  # usually an error in a callback: the traceback shows where
            self._consumer.fail(error)

    def leave_at_close(self) -> None:
        """Makes a static member leave the group when it is closed, so that the others need not wait for it."""
        self._leaves = True

    def keep_uncommitted(self) -> None:
        """Turns off all automatic commits, including that of ``close``."""
        self._auto_commit = False

    @property
    def auto_commit(self) -> bool:
        """Whether the member commits finished records by itself."""
        return self._auto_commit

    @property
    def group(self) -> str:
        """The name of the group."""
        return self._membership.group

    @property
    def session_advice(self) -> str:
        """What to do if the program itself has kept the heartbeats back."""
        setting = "the broker's group.consumer.session.timeout.ms"
        if isinstance(self._membership, ClassicMembership):
            setting = f"session_timeout_ms ({self._membership.session_timeout_ms})"
        return f"if a call keeps the GIL for that long, raise {setting}, or make the call in another process"

    @property
    def identity(self) -> tuple[int, str, str | None, str]:
        """(generation or member epoch, member id, instance id, "<stable>" or "<rebalancing>")."""
        member = self._membership
        state = "<stable>" if member.stable else "<rebalancing>"
        return member.generation, member.member_id, member.instance_id, state

    async def not_wanted(self) -> None:
        """Waits until no partitions have to be given up."""
        await self._unwanted.wait()

    async def commit(self, deadline_s: float | None = None) -> None:
        """Commits finished records that are not committed yet. Raises KafkaError.

        Only partitions that this member still reads are committed. ``on_revoked`` can still commit, because revoked
        partitions are dropped after it. A record that is finished after its partition was lost is not committed: that
        would overwrite the new owner's offset. Nor is a record of a topic that was deleted and created again.
        """
        if news := self.uncommitted():
            epochs = {position.tp: position.epoch_before(offset) for position, offset in news.items()}
            await self.commit_offsets(
                {position.tp: offset for position, offset in news.items()}, {}, deadline_s, epochs
            )
            for position, offset in news.items():
                position.settled = position.committed = offset
                position.stored = None

    def uncommitted(self) -> dict[Position, int]:
        """The offsets that ``commit`` would commit now."""
        known = self._cluster.metadata
        return {
            position: offset
            for position in self._consumer.positions
            if (offset := position.progress) >= 0
            and offset != position.committed
            and known.is_still(position.tp.topic, position.topic_id)
        }

    @staticmethod
    def note_chosen(cluster: Cluster, group: str, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        """Tells the group's members in this process of committed offsets, so that ``standing`` repeats them."""
        for reference in _members.valuerefs():
            member = reference()
            if member and (member.group, member._cluster.metadata.cluster_id) == (group, cluster.metadata.cluster_id):
                for tp, offset in offsets.items():
                    if (position := member._consumer.at(tp)) is not None:
                        position.stored = offset.offset, offset.metadata, offset.leader_epoch

    def standing(self) -> dict[TopicPartition, CommittedOffset]:
        """The commit that changes nothing, for each partition with a valid position."""
        known = self._cluster.metadata
        return {
            position.tp: CommittedOffset(
                *(position.stored or (position.settled, "", position.epoch_before(position.settled)))
            )
            for position in self._consumer.positions
            if not isinstance(position.error, OffsetOutOfRangeError)
            and known.is_still(position.tp.topic, position.topic_id)
        }

    async def commit_offsets(
        self,
        news: Mapping[TopicPartition, int],
        metadata: Mapping[TopicPartition, str],
        deadline_s: float | None = None,
        epochs: Mapping[TopicPartition, int] | None = None,
    ) -> None:
        """Commits these offsets, whether the records before them are finished or not. Raises KafkaError.

        ``epochs`` are the leader epochs of the records before the offsets, where known. An offset belongs to the topic
        that is being read at the call. It is dropped if another topic has taken that name, as the old topic's committed
        offsets are.
        """
        known = self._cluster.metadata
        topics: dict[tuple[str, str], list[apis.OffsetCommitRequestPartition]] = {}  # by name and id; "": not known
        for tp, offset in news.items():
            entry = apis.OffsetCommitRequestPartition(
                partition_index=tp.partition,
                committed_offset=offset,
                committed_leader_epoch=-1 if epochs is None else epochs.get(tp, -1),
                committed_metadata=metadata.get(tp, ""),
            )
            position = self._consumer.at(tp)
            topics.setdefault((tp.topic, "" if position is None else position.topic_id), []).append(entry)

        async def ask() -> None:
            # Decided for each attempt: the topic may be gone by now.
            doubtful = [(name, its_id) for name, its_id in topics if its_id and not known.is_still(name, its_id)]
            if valid := {key: rows for key, rows in topics.items() if key not in doubtful}:
                await self._commit_once(valid)
            for name, topic_id in doubtful:
                if (await self._cluster.topic(name)).topic_id == topic_id:
                    raise UnknownTopicOrPartitionError(f"commit of {name}: a broker did not know the topic")

        what = f"a commit of group {self._membership.group!r}"
        try:
            await self._cluster.retrying(ask, what=what, deadline_s=deadline_s)
        except StaleMemberEpochError:
            await self._beat()
            await self._cluster.retrying(ask, what=what, deadline_s=deadline_s)

    async def _commit_once(self, topics: Mapping[tuple[str, str], list[apis.OffsetCommitRequestPartition]]) -> None:
        """Sends one commit, with the current member epoch. ``topics`` are by name and id. Raises KafkaError."""
        names = {topic_id: name for name, topic_id in topics}
        request = apis.OffsetCommitRequest(
            group_id=self._membership.group,
            generation_id_or_member_epoch=self._membership.generation,
            member_id=self._membership.member_id,
            group_instance_id=self._membership.instance_id,
            topics=[
                apis.OffsetCommitRequestTopic(name=name, topic_id=topic_id or ZERO_UUID, partitions=rows)
                for (name, topic_id), rows in topics.items()
            ],
        )
        answer = cast(apis.OffsetCommitResponse, await self._ask(OFFSET_COMMIT, request, by_id=are_ids(names)))
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.error_code:
                    name = topic.name or names.get(topic.topic_id, topic.topic_id)
                    error = for_code(partition.error_code)(f"commit of {name}[{partition.partition_index}]")
                    if self._membership_moved(error):
                        self._coordinator = None
                    raise error

    def _membership_moved(self, error: KafkaError) -> bool:
        return error.name in ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE")

    async def close(self) -> None:
        """Commits the finished records and leaves the group."""
        if self._reporting is not None:
            self._reporting.cancel()
        try:
            await self._close()
        finally:
            if self._seat is not None:
                self._seat.close()

    async def _close(self) -> None:
        if self._task is None:
            return
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        self._task = None
        self._unwanted.set()
        # If the coordinator cannot be reached, it removes this member when the session times out. Each step has its own
        # time limit, so that a step without an answer does not prevent the next one.
        try:
            if self._auto_commit and self._membership.stable:
                await self._within(LAST_COMMIT_S, self.commit(), "its last positions may not be committed")
        finally:
            try:
                revoking = self._call_back(self._on_revoked, list(self._membership.owned))
                await self._within(CLOSE_S, revoking, "its callback on_revoked failed")
            finally:
                await self._within(LEAVE_S, self._leave(), "the coordinator may not know that it has left")

    async def _within(self, limit_s: float, step: Coroutine[Any, Any, None], what: str) -> None:
        try:
            async with clock.timeout(limit_s):
                await step
        except (LogeionError, TimeoutError) as error:
            why = str(error) or f"not done within {limit_s:g} s"
            log.warning("a member of group %r was closed, and %s: %s", self._membership.group, what, why)

    # The one task

    async def _live(self) -> None:
        while True:
            try:
                if not self._looked:
                    await self._look()
                await self._round()
            except KafkaError as error:
                meaning = self._membership.refused(error)
                if self._seat is not None and isinstance(error, UnreleasedInstanceIdError):
                    # The runner could not release the id of this instance's last member. That session will end.
                    meaning = "again"
                    if not self._tries:
                        log.warning("a member of group %r waits for its predecessor: %s", self._membership.group, error)
                if meaning == "fatal":
                    self._consumer.fail(error)
                    return
                if meaning == "lost":
                    await self._lose()
                    if self._away:  # joining now would make the others rebalance for a member that does not read
                        await self.back.wait()
                elif meaning not in ("rejoin", "behind"):
                    await self._pause()
            except LogeionError as error:
                if not advise(error).retry:
                    self._consumer.fail(error)
                    return
                await self._pause()

    async def _pause(self) -> None:
        """Waits after a failed request, and makes the next one look up the coordinator again."""
        self._unheard()
        self._tries += 1
        self._coordinator = None
        await clock.sleep(backoff_s(self._tries))

    @abc.abstractmethod
    async def _round(self) -> None:
        """Joins the group, or stays in it, until something changes. Raises KafkaError for ``refused``, LogeionError."""

    @abc.abstractmethod
    async def _beat(self) -> None:
        """Sends a heartbeat to the coordinator. Raises KafkaError."""

    @abc.abstractmethod
    async def _leave(self) -> None:
        """Tells the coordinator that this member leaves the group."""

    @abc.abstractmethod
    def _forget_membership(self) -> None:
        """Makes the next round join as a new member."""

    @abc.abstractmethod
    def _unheard(self) -> None:
        """Notes that the last request may not have arrived."""

    async def _commit_when_due(self) -> None:
        now = clock.now()
        if self._auto_commit and now >= self._commit_at:
            self._commit_at = now + self._commit_s
            try:
                # This task also sends the heartbeats. A slow commit is therefore given up until the next time: a long
                # wait for the coordinator could end the session.
                await self.commit(max(self._heartbeat_s, 1.0))
            except LogeionError as error:
                if not advise(error).retry:
                    raise
                log.info("a commit of group %r failed and will be repeated: %s", self._membership.group, error)

    @property
    def _beat_s(self) -> float:
        """Seconds between heartbeats: the coordinator's value if it sets one."""
        return self._heartbeat_s

    @property
    def _away(self) -> bool:
        """Whether the program's loop has not asked for a record within the rebalance timeout."""
        limit_s = self._membership.rebalance_timeout_ms / 1000
        return not self.back.is_set() and clock.now() - self.last_back > limit_s

    async def _stayed_away(self) -> None:
        """Leaves the group, so that other members get the partitions, and waits for the program's loop to come back."""
        await self._leave()
        self._forget_membership()
        await self._lose()
        await self.back.wait()

    # Partitions

    async def _give_up(self, partitions: list[TopicPartition]) -> None:
        if not partitions:
            return
        self.wanted_back = True
        self._unwanted.clear()
        try:
            until = clock.now() + self._membership.rebalance_timeout_ms / 1000
            while not self.back.is_set():
                try:
                    async with clock.timeout(max(min(self._beat_s, until - clock.now()), 0.01)):
                        await self.back.wait()
                except TimeoutError:
                    if clock.now() >= until:
                        await self._stayed_away()
                        return
                    with contextlib.suppress(RebalanceInProgressError):
                        await self._beat()
            if self._auto_commit:
                # If this fails, the next owner reads the uncommitted records again.
                with contextlib.suppress(LogeionError):
                    await self.commit(GIVE_UP_S)
            await self._call_back(self._on_revoked, partitions)
            self._forget(partitions)
        finally:
            self.wanted_back = False
            self._unwanted.set()

    async def _lose(self) -> None:
        gone = self._consumer.assignment
        why = f"the coordinator received no heartbeat in time; {self.session_advice}"
        if self._away:
            limit_ms = self._membership.rebalance_timeout_ms
            why = f"the program has not asked for a record within max_poll_interval_ms ({limit_ms})"
        self._forget(gone)
        if gone:
            self.losses, self.expelled = self.losses + 1, True
            log.warning("a member of group %r lost its partitions: %s", self._membership.group, why)
            await self._call_back(self._on_lost, gone)

    def _forget(self, partitions: list[TopicPartition]) -> None:
        self._membership.released(partitions)
        for tp in partitions:
            position, earlier = self._consumer.at(tp), self.given_up.get(tp)
            self._consumer.drop(tp)
            if position is not None and position.next_record > position.settled and not (earlier and earlier.ahead):
                position.batches.clear()
                self.given_up[tp] = position

    def _missing(self) -> list[TopicPartition]:
        """Partitions that this member owns and does not read yet: new ones, and those that failed to start before."""
        reading = set(self._consumer.assignment)
        return [tp for tp in self._membership.owned if tp not in reading]

    def _surplus(self) -> list[TopicPartition]:
        """Partitions that this member reads and no longer owns."""
        owned = set(self._membership.owned)
        return [tp for tp in self._consumer.assignment if tp not in owned]

    async def _take_up(self, partitions: list[TopicPartition]) -> None:
        if partitions:
            known = await self._committed(partitions)
            committed = {tp: offset.offset for tp, offset in known.items()}
            missing: dict[str, list[int]] = {}
            for tp in partitions:
                if tp not in committed:
                    missing.setdefault(tp.topic, []).append(tp.partition)
            for topic in {tp.topic for tp in partitions}:
                await self._cluster.topic(topic)
            nowhere: dict[TopicPartition, LogeionError] = {}
            for topic, indexes in missing.items():
                if self._reset == "none":
                    error = OffsetOutOfRangeError(
                        f"group {self._membership.group!r} has no committed offset in {topic}{indexes}, "
                        "and auto_offset_reset is none"
                    )
                    nowhere |= {TopicPartition(topic, index): error for index in indexes}
                    continue
                # A partition added after this member joined is read from its start: all of its records are new.
                added = [index for index in indexes if self._reset == "earliest" or self._is_new(topic, index)]
                for where, some in ((EARLIEST, added), (LATEST, [index for index in indexes if index not in added])):
                    for index, offset in (await self._consumer.offsets(topic, some, where)).items():
                        committed[TopicPartition(topic, index)] = offset
            # No record is handed out before ``on_assigned`` has run, because it may seek.
            self._consumer.held.update(partitions)
            for tp in partitions:
                epoch = known[tp].leader_epoch if tp in known else -1
                position = self._consumer.place(tp, committed.get(tp, 0), epoch=epoch)
                if tp in known:
                    position.stored = known[tp].offset, known[tp].metadata, epoch
                if tp in nowhere:
                    position.error = nowhere[tp]
                elif tp not in known and self._reset == "latest":
                    # Commit this start at the end, too. Otherwise the next owner would start at a later end, and skip
                    # the records that arrive while no member reads.
                    position.done = position.next_record
        for topic in self._membership.topics:
            if topic in self._cluster.metadata.topics:
                self._seen[topic] = self._cluster.metadata.topics[topic]
        self.expelled = False
        await self._call_back(self._on_assigned, partitions)
        self._consumer.release(partitions)

    async def _look(self) -> None:
        """Notes which partitions exist when this member joins, to recognise those that are added later."""
        for topic in self._membership.topics:
            try:
                self._seen[topic] = await self._cluster.topic(topic)
            except UnknownTopicOrPartitionError:
                group = self._membership.group
                log.warning(
                    "group %r waits for topic %r, which does not exist yet: check the topic's name", group, topic
                )
        self._looked = True

    def _is_new(self, topic: str, index: int) -> bool:
        before, now = self._seen.get(topic), self._cluster.metadata.topics.get(topic)
        if before is None or now is None:
            return before is None
        return now.topic_id != before.topic_id or index >= len(before.partitions)

    async def _committed(self, partitions: list[TopicPartition]) -> dict[TopicPartition, CommittedOffset]:
        """The committed offsets of these partitions.

        Waits for unfinished transactions that commit offsets of this group, and sends heartbeats meanwhile.
        """
        while True:
            try:
                group, limit_s = self._membership.group, self._beat_s
                return await self._offsets.committed(group, partitions, stable=True, deadline_s=limit_s)
            except UnstableOffsetCommitError as error:
                log.info("%s; trying again: %s", self._membership.group, error)
                await self._beat()

    async def _call_back(self, callback: Callback | None, partitions: list[TopicPartition]) -> None:
        if callback is not None:
            result = callback(partitions)
            if inspect.isawaitable(result):
                await result

    async def _ask(
        self, api_key: int, request: Struct, timeout_s: float | None = None, *, by_id: bool = False
    ) -> Struct:
        if self._coordinator is None:
            self._coordinator = await self._offsets.coordinator(self._membership.group)
        try:
            return await self._cluster.call(
                api_key, request, node=self._coordinator, timeout_s=timeout_s, purpose=self._purpose, by_id=by_id
            )
        except ClientError:
            self._coordinator = None  # the coordinator may be gone: the next request looks it up again
            raise

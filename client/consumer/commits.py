"""A consumer's commits: which offsets they have, their order, and their retries across rebalances."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import NamedTuple, Protocol

import msgspec

from logeion.wire import apis
from logeion.wire.errors import (
    IllegalGenerationError,
    InvalidCommitOffsetSizeError,
    OffsetMetadataTooLargeError,
    OffsetOutOfRangeError,
    RebalanceInProgressError,
    StaleMemberEpochError,
    UnknownTopicOrPartitionError,
)
from logeion.wire.fields import ZERO_UUID

from .. import clock
from ..errors import DeadlineError, error_from_code
from ..finished_list import NAME, FinishedList, Subject, add_finished, format_list, join_lists
from ..net.cluster import Cluster
from ..net.retries import backoff_s
from ..permissions import add_missing_permission
from ..positions import Position, TopicPartition, all_topic_ids_known
from .classic_membership import ClassicMembership
from .consumer import Consumer
from .consumer_membership import ConsumerMembership
from .group_offsets import CommittedOffset
from .life import Life
from .tasks import start_unlogged_task
from .unfinished import Unfinished

log: logging.Logger = logging.getLogger("logeion.client")
_Ends = Mapping[TopicPartition, int]
_News = tuple[int, FinishedList | None]


class Commits[T]:
    """Sends commits one at a time, in the order of the calls. Otherwise the retry of one could overwrite a later one.

    ``send`` gets the offsets of one commit, and the seconds that are left.
    """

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


class Committer(Protocol):
    """What commits need of their ``Member``."""

    life: Life
    is_expelled: bool

    @property
    def is_joining(self) -> bool: ...

    @property
    def is_running(self) -> bool: ...

    async def heartbeat_after_pending(self) -> None: ...

    async def send_commit_request(
        self, request: apis.OffsetCommitRequest, *, by_id: bool
    ) -> apis.OffsetCommitResponse: ...

    def forget_coordinator(self) -> None: ...


class _Wanted(NamedTuple):
    """An offset to commit, and what held for its partition when the program asked for that."""

    offset: CommittedOffset
    position: Position | None
    topic_id: str  # "": not known
    drops: int
    losses: int
    may_be_revoked: bool  # a revocation then leaves it out, and does not fail the commit


def _without_lists(news: Mapping[TopicPartition, _Wanted], length: float) -> dict[TopicPartition, _Wanted]:
    """Leaves out the lists that have at least this length."""
    return {
        tp: wanted._replace(offset=msgspec.structs.replace(wanted.offset, metadata=""))
        if len(wanted.offset.metadata) >= length and wanted.offset.metadata.startswith(NAME)
        else wanted
        for tp, wanted in news.items()
    }


class MemberCommits:
    """The commits of one member of a group."""

    def __init__(
        self,
        cluster: Cluster,
        consumer: Consumer,
        membership: ClassicMembership | ConsumerMembership,
        member: Committer,
    ) -> None:
        self._cluster, self._consumer, self._membership, self._member = cluster, consumer, membership, member
        self.sends: Unfinished | None = None
        self._held: list[asyncio.Event] = []  # one for each commit that waits for sends, and is not queued yet
        self._queue: Commits[_Wanted] = Commits(membership.group, self._send_commit)
        self._what = f"a commit of group {membership.group!r}"
        self._drops: Counter[TopicPartition] = Counter()  # how often each partition was dropped
        self._refused_length = math.inf  # of the shortest list that the broker has refused

    def on_partitions_dropped(self, partitions: Iterable[TopicPartition]) -> None:
        """Keeps the commits that still wait from sending offsets of these partitions."""
        self._drops.update(partitions)

    async def wait_for_pending(self, timeout_s: float | None = None) -> None:
        """Waits until the commits so far have succeeded or failed, or until the timeout."""
        with contextlib.suppress(TimeoutError):
            async with clock.timeout(timeout_s):
                for is_over in self._held.copy():
                    await is_over.wait()
                await self._queue.wait_for_pending()

    def uncommitted_offsets(self, ends: Mapping[TopicPartition, int] | None = None) -> dict[Position, int]:
        """The offsets that ``commit_finished_records`` would commit now."""
        found, known = {}, self._cluster.metadata
        for position in self._consumer.positions:
            tp, progress = position.tp, position.progress
            offset = progress.committable_offset_up_to(ends[tp]) if ends and tp in ends else progress.committable_offset
            if 0 <= offset != progress.committed and known.topic_still_has_id(tp.topic, position.topic_id):
                found[position] = offset
        return found

    def asked_ends(self) -> dict[TopicPartition, int]:
        """The ``ends`` for the records whose handlers have asked for a commit. Empty if all those are committed."""
        positions = self._consumer.positions
        if all(at.progress.asked <= at.progress.settled for at in positions):
            return {}
        return {at.tp: at.progress.asked for at in positions}

    def offsets_to_recommit(self) -> dict[TopicPartition, CommittedOffset]:
        """The commit that changes nothing, for each partition with a valid position."""
        known = self._cluster.metadata
        return {
            at.tp: CommittedOffset(
                *(at.progress.stored or (at.progress.settled, "", at.epoch_before(at.progress.settled)))
            )
            for at in self._consumer.positions
            if not isinstance(at.error, OffsetOutOfRangeError) and known.topic_still_has_id(at.tp.topic, at.topic_id)
        }

    async def commit_finished_records(
        self,
        deadline_s: float | None = None,
        ends: Mapping[TopicPartition, int] | None = None,
        *,
        wait_s: float = 0.0,
        is_step: bool = False,
    ) -> None:
        """Commits finished records that are not committed yet, but none past ``ends``. Raises KafkaError.

        It stays before the records whose sends have not succeeded after ``wait_s``; see ``Unfinished.limit_commit``.

        Only partitions that this member still reads are committed. ``on_revoked`` can still commit, because revoked
        partitions are dropped after it. A record that is finished after its partition was lost is not committed: that
        would overwrite the new owner's offset. Nor is a record of a topic that was deleted and created again.

        During ``run``, handlers of other partitions go on through a revocation. Their commits leave the revoked out.
        """
        news, sends = self._find_news(ends, ends), self.sends
        if news and sends is not None and (sends.pending or sends.failed):
            self._held.append(is_over := asyncio.Event())
            try:
                finished = {at.tp: offset for at, (offset, _) in news.items()}
                limits = await sends.limit_commit(finished, wait_s, is_step=is_step)
            finally:
                self._held.remove(is_over)
                is_over.set()
            list_ends = dict(ends or {})
            for tp, offset in sends.held_offsets(sends.pending.copy()).items():
                list_ends[tp] = min(offset, list_ends.get(tp, offset))
            news = {at: its for at, its in self._find_news(limits, list_ends).items() if at.tp in limits}
        if news:
            await self._commit_news(news, deadline_s)

    @property
    def has_news(self) -> bool:
        """Whether ``commit_finished_records`` would send a request."""
        return bool(self._find_news(None, None))

    def _find_news(self, ends: _Ends | None, list_ends: _Ends | None) -> dict[Position, _News]:
        """The offsets and lists that the group lacks. From ``list_ends`` on, a list gains only dead letters."""
        moved, known, found = self.uncommitted_offsets(ends), self._cluster.metadata, {}
        for at in self._consumer.positions:
            progress = at.progress
            offset, listed = moved.get(at, progress.commit_base), None
            if at.topic_id != ZERO_UUID:  # else nothing would show that the topic was created again
                listed = progress.list_finished_records(offset, at.epochs)
                if listed is not None and list_ends and at.tp in list_ends:
                    listed = join_lists(listed.between(offset, list_ends[at.tp]), progress.listed)
                    listed = listed and listed.between(offset, listed.end)
                listed = add_finished(listed, offset, progress.lettered, at.epochs)
            if at in moved:
                found[at] = offset, listed
            elif listed not in (None, progress.listed) and known.topic_still_has_id(at.tp.topic, at.topic_id):
                metadata = "" if progress.stored is None else progress.stored[1]
                if not metadata or metadata.startswith(NAME):  # a program's own metadata stays with its offset
                    found[at] = offset, listed
        return found

    async def _commit_news(self, news: Mapping[Position, _News], deadline_s: float | None) -> None:
        offsets = {}
        for at, (offset, listed) in news.items():
            at.progress.begin_commit(offset, listed)
            subject = Subject(self._cluster.metadata.cluster_id, self._membership.group, at.topic_id, at.tp[1], offset)
            metadata = "" if listed is None else format_list(listed, subject)
            offsets[at.tp] = CommittedOffset(offset, metadata, at.epoch_before(offset))
        await self.commit_offsets(offsets, deadline_s, may_be_revoked=self._member.is_running)
        for at, (offset, listed) in news.items():
            at.progress.end_commit(offset, listed)

    def commit_offsets(
        self,
        offsets: Mapping[TopicPartition, CommittedOffset],
        deadline_s: float | None = None,
        *,
        merge: bool = False,
        may_be_revoked: bool = False,
    ) -> asyncio.Task[None]:
        """Commits these offsets, whether the records before them are finished or not; see ``Commits.queue_commit``.

        An offset belongs to the topic that is being read at the call. It is dropped if another topic has taken that
        name, as the old topic's committed offsets are.
        """
        news = {}
        for tp, offset in offsets.items():
            position = self._consumer.at(tp)
            topic_id = "" if position is None else position.topic_id
            news[tp] = _Wanted(offset, position, topic_id, self._drops[tp], self._member.life.losses, may_be_revoked)
        limit_s = self._cluster.deadline_s if deadline_s is None else deadline_s
        return self._queue.queue_commit(news, limit_s, merge=merge)

    async def _send_commit(self, news: Mapping[TopicPartition, _Wanted], deadline_s: float) -> None:
        await self._cluster.retrying(lambda: self._commit_with_lists(news), what=self._what, deadline_s=deadline_s)
        for wanted in news.values():
            if wanted.position is not None:
                wanted.position.progress.sought = -1

    async def _commit_with_lists(self, news: Mapping[TopicPartition, _Wanted]) -> None:
        """After a refusal the offsets are committed bare, and so are later ones whose lists are as long."""
        sent = _without_lists(news, self._refused_length)
        try:
            await self._commit_across_rebalances(sent)
        except (OffsetMetadataTooLargeError, InvalidCommitOffsetSizeError) as error:
            if (bare := _without_lists(sent, 0)) == sent:
                raise
            if self._refused_length == math.inf:
                log.warning(
                    "the broker refuses the list of finished records in %s, so a stop or a rebalance may repeat "
                    "them. It needs offset.metadata.max.bytes=4096: %s",
                    *(self._what, error),
                )
            self._refused_length = max(len(sent[tp].offset.metadata) for tp in sent if sent[tp] != bare[tp])
            await self._commit_across_rebalances(bare)

    async def _commit_across_rebalances(self, news: Mapping[TopicPartition, _Wanted]) -> None:
        member, membership = self._member, self._membership
        for tries in itertools.count(1):
            generation, was_joining, sent = membership.generation, member.is_joining, self._without_revoked(news)
            try:
                return await self._try_commit(sent)
            except StaleMemberEpochError:
                if membership.generation == generation:
                    await member.heartbeat_after_pending()
                if membership.generation == generation and len(self._without_revoked(news)) == len(sent):
                    raise
            except RebalanceInProgressError, IllegalGenerationError:
                # A cooperative member keeps partitions through a join, and commits them in the next generation.
                moved = was_joining or member.is_joining or membership.generation != generation
                if not moved or member.is_expelled or not all(map(self._consumer.at, self._without_revoked(news))):
                    raise
            await clock.sleep(backoff_s(tries))

    def _without_revoked(self, news: Mapping[TopicPartition, _Wanted]) -> dict[TopicPartition, _Wanted]:
        losses = self._member.life.losses
        return {
            tp: wanted
            for tp, wanted in news.items()
            if not (wanted.may_be_revoked and wanted.losses == losses and wanted.drops != self._drops[tp])
        }

    async def _try_commit(self, news: Mapping[TopicPartition, _Wanted]) -> None:
        # Also if a partition has come back: another member may have committed a later offset meanwhile.
        if self._member.is_expelled or any(self._drops[tp] != wanted.drops for tp, wanted in news.items()):
            raise IllegalGenerationError(f"{self._what}: a rebalance has taken the partitions from the consumer")
        topics: dict[tuple[str, str], list[apis.OffsetCommitRequestPartition]] = {}  # by name and id
        for tp, wanted in news.items():
            entry = apis.OffsetCommitRequestPartition(
                partition_index=tp.partition,
                committed_offset=wanted.offset.offset,
                committed_leader_epoch=wanted.offset.leader_epoch,
                committed_metadata=wanted.offset.metadata,
            )
            topics.setdefault((tp.topic, wanted.topic_id), []).append(entry)
        # Decided for each attempt: the topic may be gone by now.
        known = self._cluster.metadata
        doubtful = [(name, its_id) for name, its_id in topics if its_id and not known.topic_still_has_id(name, its_id)]
        if valid := {key: rows for key, rows in topics.items() if key not in doubtful}:
            await self._commit_once(valid)
        for name, topic_id in doubtful:
            if (await self._cluster.topic(name)).topic_id == topic_id:
                raise UnknownTopicOrPartitionError(f"commit of {name}: a broker did not know the topic")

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
        answer = await self._member.send_commit_request(request, by_id=all_topic_ids_known(names))
        for topic in answer.topics:
            for partition in topic.partitions:
                if partition.error_code:
                    name = topic.name or names.get(topic.topic_id, topic.topic_id)
                    error = error_from_code(partition.error_code, f"commit of {name}[{partition.partition_index}]")
                    if error.name in ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE"):
                        self._member.forget_coordinator()
                    raise add_missing_permission(error, "READ", topic=name, group=self._membership.group)

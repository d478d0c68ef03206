"""Reads and sets the committed offsets of consumer groups, from outside the group.

Each request goes to the group's coordinator, which is looked up first. ``retries.advise`` decides on retries.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TypeVar, cast

import msgspec

from logeion.wire import apis
from logeion.wire.errors import CoordinatorNotAvailableError, NotCoordinatorError, for_code
from logeion.wire.fields import Struct

from ..errors import ClientError
from ..net.cluster import Cluster
from ..net.coordinators import GROUP, find
from ..positions import TopicPartition, by_topic

OFFSET_COMMIT, OFFSET_FETCH = 8, 9
# The most offsets that one request commits.
TOGETHER = 1000

R = TypeVar("R", bound=Struct)


class CommittedOffset(msgspec.Struct, frozen=True):
    """A group's committed offset in a partition; ``leader_epoch`` is -1 if none was committed with it."""

    offset: int
    metadata: str = ""
    leader_epoch: int = -1


class GroupOffsets:
    """Calls about committed offsets. Each raises the broker's error as a KafkaError, or a ClientError."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.coordinators: dict[str, int] = {}

    async def offsets(self, group: str, *, stable: bool = False) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition; empty for a group that does not exist."""
        return {tp: offset.offset for tp, offset in (await self.committed(group, stable=stable)).items()}

    async def committed(
        self,
        group: str,
        partitions: Iterable[TopicPartition] | None = None,
        *,
        stable: bool = False,
        deadline_s: float | None = None,
    ) -> dict[TopicPartition, CommittedOffset]:
        """The group's committed offsets in these partitions (default: all), with their metadata and leader epochs.

        ``stable`` waits for unfinished transactions that commit offsets of this group (KIP-447), and raises
        UnstableOffsetCommitError after ``deadline_s``. Kafka reports a partition whose first commit is in such a
        transaction only if ``partitions`` names it.
        """
        request = apis.OffsetFetchRequest(group_id=group, topics=None, require_stable=stable)
        one_group = apis.OffsetFetchRequestGroup(group_id=group, topics=None)
        if partitions is not None:
            rows = by_topic(partitions).items()
            request.topics = [apis.OffsetFetchRequestTopic(name=name, partition_indexes=some) for name, some in rows]
            one_group.topics = [apis.OffsetFetchRequestTopics(name=name, partition_indexes=some) for name, some in rows]
        request.groups = [one_group]

        async def ask() -> dict[TopicPartition, CommittedOffset]:
            answer = await self.ask_once(group, OFFSET_FETCH, request, apis.OffsetFetchResponse)
            code = answer.groups[0].error_code if answer.groups else answer.error_code
            if code:
                raise for_code(code)(f"the offsets of group {group!r}")
            found = {}
            for topic in answer.groups[0].topics if answer.groups else answer.topics:
                for partition in topic.partitions:
                    where = TopicPartition(topic.name, partition.partition_index)
                    if partition.error_code:
                        raise for_code(partition.error_code)(
                            f"the offset of group {group!r} in {where.topic}[{where.partition}]"
                        )
                    if partition.committed_offset >= 0:
                        found[where] = CommittedOffset(
                            partition.committed_offset, partition.metadata or "", partition.committed_leader_epoch
                        )
            return dict(sorted(found.items()))

        return await self._cluster.retrying(ask, what=f"the offsets of group {group!r}", deadline_s=deadline_s)

    async def commit(
        self,
        group: str,
        offsets: Mapping[TopicPartition, int],
        metadata: Mapping[TopicPartition, str] | None = None,
        epochs: Mapping[TopicPartition, int] | None = None,
    ) -> None:
        """Sets committed offsets of a group without members. Raises UnknownMemberIdError if the group has members."""
        notes, wrote = metadata or {}, epochs or {}
        rest = list(offsets.items())
        while rest:
            part, rest = rest[:TOGETHER], rest[TOGETHER:]
            topics: dict[str, list[apis.OffsetCommitRequestPartition]] = {}
            for where, offset in part:
                entry = apis.OffsetCommitRequestPartition(
                    partition_index=where.partition,
                    committed_offset=offset,
                    committed_leader_epoch=wrote.get(where, -1),
                    committed_metadata=notes.get(where, ""),
                )
                topics.setdefault(where.topic, []).append(entry)
            request = apis.OffsetCommitRequest(
                group_id=group,
                topics=[apis.OffsetCommitRequestTopic(name=name, partitions=rows) for name, rows in topics.items()],
            )
            answer = await self.ask(group, OFFSET_COMMIT, request, apis.OffsetCommitResponse)
            for topic in answer.topics:
                for partition in topic.partitions:
                    if partition.error_code:
                        raise for_code(partition.error_code)(
                            f"{topic.name}[{partition.partition_index}] of group {group!r}"
                        )

    # The coordinator

    async def ask(self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        """The coordinator's answer. After a retriable error of the whole answer, the current coordinator is asked."""
        return await self._cluster.retrying(
            lambda: self.ask_once(group, api_key, request, kind), what=f"group {group!r}"
        )

    async def ask_once(self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        """The coordinator's answer. Does not retry."""
        if group not in self.coordinators:
            self.coordinators[group] = await self._find(group)
        try:
            answer = await self._cluster.call(api_key, request, node=self.coordinators[group])
        except ClientError:
            # The coordinator may be gone: the next attempt asks the other brokers for the new one.
            self.coordinators.pop(group, None)
            raise
        code = _first_code(answer)
        error = for_code(code) if code else None
        if error is not None and error.retriable:
            if error in (NotCoordinatorError, CoordinatorNotAvailableError):
                self.coordinators.pop(group, None)
            raise error(f"group {group!r}")
        return cast(R, answer)

    async def coordinator(self, group: str) -> int:
        """The node id of the group's current coordinator."""
        return await self._cluster.retrying(lambda: self._find(group), what=f"the coordinator of group {group!r}")

    async def _find(self, group: str) -> int:
        return await find(self._cluster, GROUP, group)


def _first_code(answer: Struct) -> int:
    """The error code of a whole answer: the answer's own, or that of its first entry."""
    code = getattr(answer, "error_code", 0)
    if code:
        return int(code)
    entries: Iterable[Struct] = getattr(answer, "groups", None) or getattr(answer, "results", None) or []
    for entry in entries:
        return int(getattr(entry, "error_code", 0))
    for topic in getattr(answer, "topics", ()):
        for partition in topic.partitions:
            return int(partition.error_code)
    return 0

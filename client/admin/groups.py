"""The admin client for consumer groups: lists and describes them, and reads, sets and deletes their offsets.

Each request goes to the group's coordinator, which is looked up first. ``retries.advise`` decides on retries.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from typing import TypeVar, cast

import msgspec

from logeion.wire.apis import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    ListGroupsRequest,
    ListGroupsResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
)
from logeion.wire.errors import (
    CoordinatorNotAvailableError,
    GroupIdNotFoundError,
    NotCoordinatorError,
    UnsupportedVersionError,
    for_code,
)
from logeion.wire.fields import Struct

from ..errors import ClientError
from ..net.cluster import Cluster
from ..net.coordinators import GROUP, find
from ..positions import TopicPartition, by_topic

OFFSET_COMMIT, OFFSET_FETCH = 8, 9
DESCRIBE_GROUPS, LIST_GROUPS, DELETE_GROUPS, CONSUMER_GROUP_DESCRIBE = 15, 16, 42, 69
# The most offsets that one request commits.
TOGETHER = 1000

R = TypeVar("R", bound=Struct)


class CommittedOffset(msgspec.Struct, frozen=True):
    """A group's committed offset in a partition; ``leader_epoch`` is -1 if none was committed with it."""

    offset: int
    metadata: str = ""
    leader_epoch: int = -1


class GroupListing(msgspec.Struct, frozen=True):
    """One entry of the list of groups; ``kind`` is "classic" or "consumer" (KIP-848)."""

    group: str
    kind: str
    state: str
    protocol_type: str


class GroupMember(msgspec.Struct, frozen=True):
    """One member of a group and its assigned partitions."""

    member_id: str
    instance_id: str | None
    client_id: str
    host: str
    partitions: list[TopicPartition]


class GroupInfo(msgspec.Struct, frozen=True):
    """One group with its members. ``assignor`` is its assignment strategy, ``coordinator`` a node id."""

    group: str
    kind: str
    state: str
    assignor: str
    coordinator: int
    members: list[GroupMember]


class Groups:
    """Calls about consumer groups. Each raises the broker's error as a KafkaError, or a ClientError."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._coordinators: dict[str, int] = {}

    async def ls(self) -> list[GroupListing]:
        """The groups of all brokers, sorted by name."""

        async def ask() -> list[GroupListing]:
            await self._cluster.refresh(())
            found = {}
            for node in self._cluster.metadata.brokers:
                answer = cast(ListGroupsResponse, await self._cluster.call(LIST_GROUPS, ListGroupsRequest(), node=node))
                if answer.error_code:
                    raise for_code(answer.error_code)(f"the groups of broker {node}")
                for listed in answer.groups:
                    found[listed.group_id] = GroupListing(
                        listed.group_id, listed.group_type or "classic", listed.group_state, listed.protocol_type
                    )
            return [found[group] for group in sorted(found)]

        return await self._cluster.retrying(ask, what="the list of groups")

    async def describe(self, group: str) -> GroupInfo:
        """One group with its members. Raises GroupIdNotFoundError."""
        request = DescribeGroupsRequest(groups=[group])
        answer = await self._ask(group, DESCRIBE_GROUPS, request, DescribeGroupsResponse)
        found = answer.groups[0]
        if found.error_code and found.error_code != GroupIdNotFoundError.code:
            raise for_code(found.error_code)(f"group {group!r}")
        if not found.error_code and found.group_state != "Dead":
            return GroupInfo(
                group,
                "classic",
                found.group_state,
                found.protocol_data,
                self._coordinators[group],
                [
                    GroupMember(
                        member.member_id,
                        member.group_instance_id,
                        member.client_id,
                        member.client_host,
                        assigned(bytes(member.member_assignment)) if found.protocol_type == "consumer" else [],
                    )
                    for member in found.members
                ],
            )
        return await self._describe_consumer(group)

    async def _describe_consumer(self, group: str) -> GroupInfo:
        request = ConsumerGroupDescribeRequest(group_ids=[group])
        try:
            answer = await self._ask(group, CONSUMER_GROUP_DESCRIBE, request, ConsumerGroupDescribeResponse)
        except UnsupportedVersionError as error:
            # An older broker has classic groups only, and has just said that there is none of this name.
            raise GroupIdNotFoundError(f"there is no group {group!r}") from error
        found = answer.groups[0]
        if found.error_code:
            told = (
                f"there is no group {group!r}" if found.error_code == GroupIdNotFoundError.code else f"group {group!r}"
            )
            raise for_code(found.error_code)(told)
        return GroupInfo(
            group,
            "consumer",
            found.group_state,
            found.assignor_name,
            self._coordinators[group],
            [
                GroupMember(
                    member.member_id,
                    member.instance_id,
                    member.client_id,
                    member.client_host,
                    [
                        TopicPartition(topic.topic_name, number)
                        for topic in member.assignment.topic_partitions
                        for number in topic.partitions
                    ],
                )
                for member in found.members
            ],
        )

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
        request = OffsetFetchRequest(group_id=group, topics=None, require_stable=stable)
        one_group = OffsetFetchRequestGroup(group_id=group, topics=None)
        if partitions is not None:
            rows = by_topic(partitions).items()
            request.topics = [OffsetFetchRequestTopic(name=name, partition_indexes=some) for name, some in rows]
            one_group.topics = [OffsetFetchRequestTopics(name=name, partition_indexes=some) for name, some in rows]
        request.groups = [one_group]

        async def ask() -> dict[TopicPartition, CommittedOffset]:
            answer = await self._once(group, OFFSET_FETCH, request, OffsetFetchResponse)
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
            topics: dict[str, list[OffsetCommitRequestPartition]] = {}
            for where, offset in part:
                entry = OffsetCommitRequestPartition(
                    partition_index=where.partition,
                    committed_offset=offset,
                    committed_leader_epoch=wrote.get(where, -1),
                    committed_metadata=notes.get(where, ""),
                )
                topics.setdefault(where.topic, []).append(entry)
            request = OffsetCommitRequest(
                group_id=group,
                topics=[OffsetCommitRequestTopic(name=name, partitions=rows) for name, rows in topics.items()],
            )
            answer = await self._ask(group, OFFSET_COMMIT, request, OffsetCommitResponse)
            for topic in answer.topics:
                for partition in topic.partitions:
                    if partition.error_code:
                        raise for_code(partition.error_code)(
                            f"{topic.name}[{partition.partition_index}] of group {group!r}"
                        )

    async def delete(self, group: str) -> None:
        """Deletes a group and its committed offsets. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        request = DeleteGroupsRequest(groups_names=[group])
        answer = await self._ask(group, DELETE_GROUPS, request, DeleteGroupsResponse)
        code = answer.results[0].error_code
        if code:
            kind = for_code(code)
            told = f"there is no group {group!r}" if kind is GroupIdNotFoundError else f"group {group!r}"
            raise kind(told)

    # The coordinator

    async def _ask(self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        """The coordinator's answer. After a retriable error of the whole answer, the current coordinator is asked."""
        return await self._cluster.retrying(lambda: self._once(group, api_key, request, kind), what=f"group {group!r}")

    async def _once(self, group: str, api_key: int, request: Struct, kind: type[R]) -> R:
        if group not in self._coordinators:
            self._coordinators[group] = await self._find(group)
        try:
            answer = await self._cluster.call(api_key, request, node=self._coordinators[group])
        except ClientError:
            # The coordinator may be gone: the next attempt asks the other brokers for the new one.
            self._coordinators.pop(group, None)
            raise
        code = _first_code(answer)
        error = for_code(code) if code else None
        if error is not None and error.retriable:
            if error in (NotCoordinatorError, CoordinatorNotAvailableError):
                self._coordinators.pop(group, None)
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


def assigned(data: bytes) -> list[TopicPartition]:
    """The partitions of an embedded assignment (version i16, topics with partitions); empty for any other format."""
    found: list[TopicPartition] = []
    try:
        (count,) = struct.unpack_from(">i", data, 2)
        at = 6
        for _ in range(count):
            (length,) = struct.unpack_from(">h", data, at)
            name = data[at + 2 : at + 2 + length].decode()
            at += 2 + length
            (partitions,) = struct.unpack_from(">i", data, at)
            if not 0 <= 4 * partitions <= len(data) - at - 4:
                return []
            found += [
                TopicPartition(name, partition) for partition in struct.unpack_from(f">{partitions}i", data, at + 4)
            ]
            at += 4 + 4 * partitions
    except (struct.error, UnicodeDecodeError):
        return []
    return sorted(found)

"""The admin calls for consumer groups: lists, describes and deletes them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import cast

import msgspec

from logeion.wire import apis
from logeion.wire.errors import (
    GroupIdNotFoundError,
    KafkaError,
    LogeionError,
    UnsupportedVersionError,
    WireError,
    for_code,
)

from ..consumer.assignors import decode_assignment
from ..consumer.group_offsets import GROUPS_TOGETHER, GroupOffsets
from ..errors import error_from_code
from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from ..positions import TopicPartition, partitions_by_topic
from .base import AdminBase

DESCRIBE_GROUPS, LIST_GROUPS, DELETE_GROUPS, OFFSET_DELETE, CONSUMER_GROUP_DESCRIBE = 15, 16, 42, 47, 69
# The most idle groups in an overview.
IDLE_SHOWN = 100


class GroupListing(msgspec.Struct, frozen=True):
    """One entry of the list of groups."""

    group: str
    """The group's name."""
    kind: str
    """The group's type, such as "classic" or "consumer" (KIP-848)."""
    state: str
    """Kafka's name of the state, such as "Stable" or "Empty"."""
    protocol_type: str
    """What the members are, such as "consumer" or "connect"."""
    idle: bool = False
    """Whether the group has had no member and no commit for over seven days. Only Logeion tells that."""


def omit_idle_if_many(groups: list[GroupListing]) -> list[GroupListing]:
    """The groups that an overview shows: the idle ones only if they are few."""
    used = [group for group in groups if not group.idle]
    return used if len(groups) - len(used) > IDLE_SHOWN else groups


async def list_groups(cluster: Cluster, *, omit_idle: bool = False, among: Sequence[str] = ()) -> list[GroupListing]:
    """The groups of all brokers, sorted by name. The arguments only save work: a broker may list all groups anyway."""

    async def list_from_all_brokers() -> list[GroupListing]:
        await cluster.refresh(())
        found, request = {}, apis.ListGroupsRequest(include_idle=True, omit_idle=omit_idle, among=list(among))
        for node in cluster.metadata.brokers:
            answer = cast(apis.ListGroupsResponse, await cluster.call(LIST_GROUPS, request, node=node))
            if answer.error_code:
                raise for_code(answer.error_code)(f"the groups of broker {node}")
            for listed in answer.groups:
                found[listed.group_id] = GroupListing(
                    listed.group_id,
                    listed.group_type or "classic",
                    listed.group_state,
                    listed.protocol_type,
                    listed.idle,
                )
        return [found[group] for group in sorted(found)]

    return await cluster.retrying(list_from_all_brokers, what="the list of groups")


class GroupMember(msgspec.Struct, frozen=True):
    """One member of a group and its assigned partitions."""

    member_id: str
    """The member's id in its group."""
    instance_id: str | None
    """The id of a static member, else None."""
    client_id: str
    """The ``client_id`` of the member's client."""
    host: str
    """The address from which the member has connected."""
    partitions: list[TopicPartition]
    """The assigned partitions."""


class GroupInfo(msgspec.Struct, frozen=True):
    """One group with its members."""

    group: str
    """The group's name."""
    kind: str
    """The group's type, such as "classic" or "consumer" (KIP-848)."""
    state: str
    """Kafka's name of the state, such as "Stable" or "Empty"."""
    assignor: str
    """The assignment strategy in use."""
    coordinator: int
    """The coordinator's node id."""
    members: list[GroupMember]
    """The current members."""


class Groups(AdminBase):
    """The operations of ``Admin`` on consumer groups."""

    async def groups(self) -> list[GroupListing]:
        """The consumer groups of all brokers, sorted by name."""
        return await list_groups(self._cluster)

    async def group(self, name: str) -> GroupInfo:
        """One group with its members. Raises GroupIdNotFoundError."""
        request = apis.DescribeGroupsRequest(groups=[name])
        answer = await self._group_calls.call_coordinator(name, DESCRIBE_GROUPS, request, apis.DescribeGroupsResponse)
        found = answer.groups[0]
        if found.error_code and found.error_code != GroupIdNotFoundError.code:
            raise add_missing_permission(for_code(found.error_code)(f"group {name!r}"), "DESCRIBE", group=name)
        if _is_described(found):
            return _read_classic_group(found, self._group_calls.coordinators[name])
        return await self._describe_consumer_group(name)

    async def _describe_consumer_group(self, group: str) -> GroupInfo:
        request = apis.ConsumerGroupDescribeRequest(group_ids=[group])
        try:
            answer = await self._group_calls.call_coordinator(
                group, CONSUMER_GROUP_DESCRIBE, request, apis.ConsumerGroupDescribeResponse
            )
        except UnsupportedVersionError as error:
            # An older broker has classic groups only, and has just said that there is none of this name.
            raise GroupIdNotFoundError(f"there is no group {group!r}") from error
        found = answer.groups[0]
        if found.error_code:
            raise add_missing_permission(_group_error(found.error_code, group), "DESCRIBE", group=group)
        return _read_consumer_group(found, self._group_calls.coordinators[group])

    async def group_offsets(self, name: str) -> dict[TopicPartition, int]:
        """The group's committed offsets by partition."""
        return await self._group_calls.fetch_offsets(name)

    async def commit_group_offsets(self, name: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Sets committed offsets of a group without members. Raises UnknownMemberIdError if the group has members."""
        await self._group_calls.commit(name, offsets)

    async def delete_group_offsets(self, name: str, partitions: Iterable[TopicPartition]) -> None:
        """Deletes the group's committed offsets in these partitions. Raises GroupIdNotFoundError.

        Raises GroupSubscribedToTopicError for a topic that a member reads. The other offsets are still deleted.
        """
        topics = [
            apis.OffsetDeleteRequestTopic(topic, [apis.OffsetDeleteRequestPartition(index) for index in indexes])
            for topic, indexes in partitions_by_topic(partitions).items()
        ]
        request = apis.OffsetDeleteRequest(name, topics)
        answer = await self._group_calls.call_coordinator(name, OFFSET_DELETE, request, apis.OffsetDeleteResponse)
        if answer.error_code:
            raise add_missing_permission(_group_error(answer.error_code, name), "DELETE", group=name)
        rows = [(topic.name, row) for topic in answer.topics for row in topic.partitions]
        for topic, row in rows:
            if row.error_code:
                done = f"{sum(not other.error_code for _, other in rows)} of {len(rows)} offsets are deleted"
                refused = error_from_code(row.error_code, f"{topic}[{row.partition_index}] of group {name!r} ({done})")
                raise add_missing_permission(refused, "READ", topic=topic)

    async def delete_group(self, name: str) -> None:
        """Deletes a group and its committed offsets. Raises GroupIdNotFoundError, NonEmptyGroupError."""
        request = apis.DeleteGroupsRequest(groups_names=[name])
        answer = await self._group_calls.call_coordinator(name, DELETE_GROUPS, request, apis.DeleteGroupsResponse)
        if code := answer.results[0].error_code:
            raise add_missing_permission(_group_error(code, name), "DELETE", group=name)


async def describe_groups_together(cluster: Cluster, groups: Sequence[GroupListing]) -> dict[str, GroupInfo]:
    """Those of the listed groups that their coordinators describe at the first attempt, many in one request.

    Ask ``Groups.group`` about the others. It retries, and raises a group's error.
    """
    calls, found = GroupOffsets(cluster), dict[str, GroupInfo]()

    async def describe_classic_groups(node: int, names: list[str]) -> list[GroupInfo]:
        answer = await cluster.call(DESCRIBE_GROUPS, apis.DescribeGroupsRequest(groups=names), node=node)
        rows = cast(apis.DescribeGroupsResponse, answer).groups
        return [_read_classic_group(row, node) for row in rows if _is_described(row)]

    async def describe_consumer_groups(node: int, names: list[str]) -> list[GroupInfo]:
        answer = await cluster.call(CONSUMER_GROUP_DESCRIBE, apis.ConsumerGroupDescribeRequest(names), node=node)
        rows = cast(apis.ConsumerGroupDescribeResponse, answer).groups
        return [_read_consumer_group(row, node) for row in rows if not row.error_code]

    with contextlib.suppress(LogeionError):
        for kind, describe in (("classic", describe_classic_groups), ("consumer", describe_consumer_groups)):
            names = [listed.group for listed in groups if listed.kind.lower() == kind]
            for at in range(0, len(names), GROUPS_TOGETHER):
                for node, asked in (await calls.sort_by_coordinator(names[at : at + GROUPS_TOGETHER])).items():
                    found.update((info.group, info) for info in await describe(node, asked))
    return found


def _is_described(found: apis.DescribedGroup) -> bool:
    return not found.error_code and found.group_state != "Dead"


def _read_classic_group(found: apis.DescribedGroup, coordinator: int) -> GroupInfo:
    members = [
        GroupMember(
            member.member_id,
            member.group_instance_id,
            member.client_id,
            member.client_host,
            _decode_assigned_partitions(bytes(member.member_assignment)) if found.protocol_type == "consumer" else [],
        )
        for member in found.members
    ]
    return GroupInfo(found.group_id, "classic", found.group_state, found.protocol_data, coordinator, members)


def _read_consumer_group(found: apis.ConsumerGroupDescribedGroup, coordinator: int) -> GroupInfo:
    members = [read_member(member, member.instance_id) for member in found.members]
    return GroupInfo(found.group_id, "consumer", found.group_state, found.assignor_name, coordinator, members)


def read_member(found: apis.ConsumerGroupMember | apis.ShareGroupMember, instance_id: str | None = None) -> GroupMember:
    """A member whose partitions the broker assigns."""
    assigned = found.assignment.topic_partitions
    partitions = [TopicPartition(topic.topic_name, number) for topic in assigned for number in topic.partitions]
    return GroupMember(found.member_id, instance_id, found.client_id, found.client_host, partitions)


def _group_error(code: int, group: str) -> KafkaError:
    return for_code(code)(f"there is no group {group!r}" if code == GroupIdNotFoundError.code else f"group {group!r}")


def _decode_assigned_partitions(data: bytes) -> list[TopicPartition]:
    """The partitions of a consumer's assignment; empty for any other format."""
    try:
        return decode_assignment(data)
    except WireError:
        return []

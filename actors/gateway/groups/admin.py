"""DescribeGroups (15), ListGroups (16), DeleteGroups (42) and ConsumerGroupDescribe (69)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from logeion.wire import apis
from logeion.wire.errors import GroupIdNotFoundError, InvalidGroupIdError, KafkaError

from ... import messages as m
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import GROUP, NOT_ASKED
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_concurrently, map_deduplicated
from ..port.connection import Exchange
from .hidden_readers import find_hidden_readers
from .routing import SHARED_NAME_MAX, Groups

TIMEOUT_S = 15.0
DELETE_S = 15.0
# With more names, ListGroups ignores ``among``.
AMONG_NAMES_MAX = 10_000

# From this version on an unknown group is an error, not a dead group (KIP-1043).
NOT_FOUND_SINCE = 6

CLASSIC, CONSUMER, SHARE = "classic", "consumer", "share"
CLASSIC_MEMBER, CONSUMER_MEMBER = 0, 1


async def fetch_group_description(groups: Groups, group: str, group_type: str, deadline: Deadline) -> m.GroupDescribed:
    """The description of a group of this type; raises ``KafkaError`` if there is none."""
    if not group:
        raise InvalidGroupIdError("a group's id is empty")
    message = m.DescribeGroup(group=group)
    described = await groups.query_coordinator_or_index(group, message, m.GroupDescribed, deadline)
    if described.code:
        raise GroupIdNotFoundError(f"there is no group {group!r}")
    if described.group_type != group_type:
        raise GroupIdNotFoundError(f"group {group!r} is not a {group_type} group")
    return described


async def describe_groups(
    groups: Groups, exchange: Exchange, request: apis.DescribeGroupsRequest
) -> apis.DescribeGroupsResponse:
    """Handler of DescribeGroups: only classic groups; for this API others do not exist."""
    rights = exchange.connection.rights
    deadline = Deadline(TIMEOUT_S)

    async def describe_group(group: str) -> apis.DescribedGroup:
        operations = rights.authorized_operations(GROUP, group) if request.include_authorized_operations else NOT_ASKED
        try:
            found = await fetch_group_description(groups, group, CLASSIC, deadline)
        except KafkaError as error:
            code = error.code
            if code == GroupIdNotFoundError.code and exchange.header.api_version < NOT_FOUND_SINCE:
                code = 0
            return apis.DescribedGroup(
                group_id=group,
                error_code=code,
                error_message=str(error) if code else None,
                group_state="Dead" if error.code == GroupIdNotFoundError.code else "",
                authorized_operations=operations if not code else NOT_ASKED,
            )
        return apis.DescribedGroup(
            group_id=group,
            group_state=found.state,
            protocol_type=found.protocol_type,
            protocol_data=found.protocol,
            members=[
                apis.DescribedGroupMember(
                    member_id=member.member_id,
                    group_instance_id=member.instance_id,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    member_metadata=member.metadata,
                    member_assignment=member.assignment,
                )
                async for member in iter_yielding(found.members)
            ],
            authorized_operations=operations,
        )

    return apis.DescribeGroupsResponse(groups=await map_deduplicated(request.groups, describe_group))


async def list_groups(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.ListGroupsRequest
) -> apis.ListGroupsResponse:
    """Handler of ListGroups: the groups of the offsets partitions this node leads, by state (KIP-518) and type."""
    deadline, rights = Deadline(TIMEOUT_S), exchange.connection.rights
    exchange.connection.lists_groups = True
    message = m.ListGroups()
    # With a filter, a client could learn which topics one hidden group reads.
    if not request.hidden_readers_of:
        among = request.among
        fits = 0 < len(among) <= AMONG_NAMES_MAX and max(map(len, among)) <= SHARED_NAME_MAX
        message = m.ListGroups(among=among if fits else None, omit_idle=request.omit_idle)
    try:
        entries = await groups.list_local_groups(message, deadline)
        hidden = await find_hidden_readers(cluster, groups, rights, entries, request.hidden_readers_of, deadline)
    except KafkaError as error:
        return apis.ListGroupsResponse(error_code=error.code)
    states = {state.lower() async for state in iter_yielding(request.states_filter)}
    types = {kind.lower() async for kind in iter_yielding(request.types_filter)}
    return apis.ListGroupsResponse(
        hidden_readers=hidden,
        groups=[
            apis.ListedGroup(
                group_id=group.group,
                protocol_type=group.protocol_type,
                group_state=group.state,
                group_type=group.group_type,
                idle=group.idle and request.include_idle,
            )
            async for group in iter_yielding(sorted(entries, key=lambda entry: entry.group))
            if (not states or group.state.lower() in states) and (not types or group.group_type in types)
        ],
    )


async def delete_groups(
    groups: Groups,
    forget_progress: Callable[[str, Deadline], Awaitable[None]],
    exchange: Exchange,
    request: apis.DeleteGroupsRequest,
) -> apis.DeleteGroupsResponse:
    """Handler of DeleteGroups: deletes empty groups with their offsets.

    The group is described first, so that no Coordinator is started for a group that does not exist. A share group's
    progress is deleted last, because the group may get a member and refuse.
    """
    deadline = Deadline(TIMEOUT_S)

    async def delete_group(group: str) -> apis.DeletableGroupResult:
        try:
            message = m.DescribeGroup(group=group)
            described = await groups.query_coordinator_or_index(group, message, m.GroupDescribed, deadline)
            code = described.code
            if not code:
                deletion = m.DeleteGroup(group=group, only_idle=request.only_idle)
                code = (await groups.call_coordinator(group, deletion, m.GroupAnswered, DELETE_S)).code
            # Progress without a group is left by a deletion that failed half-way, or by clients that never joined.
            if code == GroupIdNotFoundError.code or (not code and described.group_type == SHARE):
                await forget_progress(group, deadline)
        except KafkaError as error:
            code = error.code
        return apis.DeletableGroupResult(group_id=group, error_code=code)

    results = await map_concurrently(request.groups_names, delete_group)
    return apis.DeleteGroupsResponse(results=results, only_idle=request.only_idle)


async def describe_assignment(partitions: Iterable[m.TopicPartitions]) -> apis.ConsumerGroupAssignment:
    """A member's partitions in the description of its group."""
    return apis.ConsumerGroupAssignment(
        topic_partitions=[
            apis.ConsumerGroupTopicPartitions(
                topic_id=topic.topic_id, topic_name=topic.name, partitions=topic.partitions
            )
            async for topic in iter_yielding(partitions)
        ]
    )


async def consumer_group_describe(
    groups: Groups, exchange: Exchange, request: apis.ConsumerGroupDescribeRequest
) -> apis.ConsumerGroupDescribeResponse:
    """Handler of ConsumerGroupDescribe (KIP-848): only consumer groups; for this API classic ones do not exist."""
    rights = exchange.connection.rights
    deadline = Deadline(TIMEOUT_S)

    async def describe_group(group: str) -> apis.ConsumerGroupDescribedGroup:
        operations = rights.authorized_operations(GROUP, group) if request.include_authorized_operations else NOT_ASKED
        try:
            found = await fetch_group_description(groups, group, CONSUMER, deadline)
        except KafkaError as error:
            return apis.ConsumerGroupDescribedGroup(group_id=group, error_code=error.code, error_message=str(error))
        return apis.ConsumerGroupDescribedGroup(
            group_id=group,
            group_state=found.state,
            group_epoch=found.group_epoch,
            assignment_epoch=found.assignment_epoch,
            assignor_name=found.assignor,
            members=[
                apis.ConsumerGroupMember(
                    member_id=member.member_id,
                    instance_id=member.instance_id,
                    rack_id=member.rack_id,
                    member_epoch=member.member_epoch,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    subscribed_topic_names=member.subscribed_topics,
                    subscribed_topic_regex=member.subscribed_regex,
                    assignment=await describe_assignment(member.owned),
                    target_assignment=await describe_assignment(member.target),
                    member_type=CLASSIC_MEMBER if member.classic else CONSUMER_MEMBER,
                )
                async for member in iter_yielding(found.members)
            ],
            authorized_operations=operations,
        )

    return apis.ConsumerGroupDescribeResponse(groups=await map_deduplicated(request.group_ids, describe_group))

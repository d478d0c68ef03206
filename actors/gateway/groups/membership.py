"""JoinGroup (11), Heartbeat (12), LeaveGroup (13), SyncGroup (14) and ConsumerGroupHeartbeat (68).

The group's Coordinator decides all requests. Here they are only translated from the versions of Kafka's protocol, and
refused if their data would not fit into one record of the group.
"""

from __future__ import annotations

import logging
from contextlib import suppress

from logeion.admin_api.refusals import MEMBER
from logeion.wire import apis, errors

from ... import messages as m
from ...messages.groups import TEXT_MAX
from ...rules.consumer_protocol import subscribed_topics
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import max_items_per_request
from ..port.connection import Connection, Exchange
from .refused_members import record_group_error, record_missing_topics
from .routing import Groups

log: logging.Logger = logging.getLogger(__name__)

# The most protocols of one member. Clients offer one for each of their assignors.
MOST_PROTOCOLS = 1_000
# The most bytes that can be stored of one member's metadata, or of the group leader's assignments for all. The error
# code beyond it is the one that Kafka has for a group's record that is too large.
MOST_BYTES = 2 * 1024 * 1024
# The most bytes of a subscription that is searched for missing topics.
READ_BYTES = 16_384
# The characters of the members' ids in one LeaveGroup to the Coordinator.
LEAVING_CHARACTERS = 1024 * 1024

# The first versions in which a new member must ask for its id before it joins (KIP-394), and in which the group leader
# may be told to skip the assignment (KIP-814).
MEMBER_ID_SINCE, SKIP_SINCE = 4, 9
SEVERAL_LEAVE_SINCE = 3

# Added to the time that a rebalance may take, so that the Coordinator's answer comes before this time-out.
SLACK_S = 15.0
ANSWER_S = 15.0
# SyncGroup waits for the group leader's assignments. The Coordinator knows the group's rebalance timeout and ends the
# wait; this limit is only there so that no request waits for ever.
SYNC_S = 3600.0


def format_client_host(connection: Connection) -> str:
    """The client's address as Kafka shows it."""
    return f"/{connection.peer[0].removeprefix('::ffff:')}"


def _check_group_id(group: str) -> None:
    if not group:
        raise errors.InvalidGroupIdError("a group's id is empty")


def _check_request_item_limit(cluster: ClusterView, count: int, what: str, most: int = 0) -> None:
    """The Coordinator decides a request in one step, in a worker that it shares with partitions."""
    if count > (most := most or max_items_per_request(cluster.config)):
        error = errors.InvalidRequestError(f"{count} {what} in one request; {most} are allowed")
        # Most of these responses have no room for the cause.
        log.warning("a request about a group is refused: %s", error)
        raise error


def _check_storable_size(size: int, what: str) -> None:
    if size > MOST_BYTES:
        raise errors.UnknownServerError(f"{what} of {size} bytes cannot be stored; at most {MOST_BYTES} are allowed")


def report_if_group_full(cluster: ClusterView, group: str, code: int, setting: str) -> None:
    """Report this limit on members if the answer to a join says that it is reached."""
    if code == errors.GroupMaxSizeReachedError.code:
        cluster.limit_reports.report_refusal(setting, f"{group[:200]!r} takes no more members")


async def join_group(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.JoinGroupRequest
) -> apis.JoinGroupResponse:
    """Handler of JoinGroup: answered when the next generation is complete."""
    version = exchange.header.api_version
    rebalance_ms = request.rebalance_timeout_ms if version >= 1 else request.session_timeout_ms
    message = m.JoinGroup(
        group=request.group_id,
        member_id=request.member_id,
        instance_id=request.group_instance_id,
        client_id=exchange.header.client_id or "",
        client_host=format_client_host(exchange.connection),
        protocol_type=request.protocol_type,
        protocols=[
            m.GroupProtocol(name=protocol.name, metadata=bytes(protocol.metadata))
            async for protocol in iter_yielding(request.protocols)
        ],
        session_timeout_ms=request.session_timeout_ms,
        rebalance_timeout_ms=rebalance_ms,
        require_member_id=version >= MEMBER_ID_SINCE and request.group_instance_id is None,
        can_skip_assignment=version >= SKIP_SINCE,
        reason=(request.reason or "")[:TEXT_MAX],
    )
    timeout_s = max(rebalance_ms, request.session_timeout_ms, 0) / 1000 + SLACK_S
    try:
        _check_group_id(request.group_id)
        _check_request_item_limit(cluster, len(request.protocols), "protocols", MOST_PROTOCOLS)
        _check_storable_size(
            sum([len(protocol.name) + len(protocol.metadata) async for protocol in iter_yielding(request.protocols)]),
            "a member's metadata",
        )
        joined = await groups.call_coordinator(request.group_id, message, m.GroupJoined, timeout_s)
    except errors.KafkaError as error:
        joined = m.GroupJoined(code=error.code, member_id=request.member_id)
    # A classic member may also join a group with the consumer protocol.
    report_if_group_full(cluster, request.group_id, joined.code, "groups.max_size or groups.consumer_max_size")
    record_group_error(exchange.connection, MEMBER, request.group_id, joined.code)
    if not joined.code:
        record_missing_topics(exchange.connection, request.group_id, _read_subscription(message))
    return apis.JoinGroupResponse(
        error_code=joined.code,
        generation_id=joined.generation,
        protocol_type=joined.protocol_type,
        protocol_name=joined.protocol if joined.protocol is not None or version >= 7 else "",
        leader=joined.leader,
        skip_assignment=joined.skip_assignment,
        member_id=joined.member_id,
        members=[
            apis.JoinGroupResponseMember(
                member_id=member.member_id, group_instance_id=member.instance_id, metadata=member.metadata
            )
            async for member in iter_yielding(joined.members)
        ],
    )


def _read_subscription(join: m.JoinGroup) -> list[str]:
    """A consumer's topics. A large subscription is not read, because that would take more than a step."""
    if join.protocol_type == "consumer" and join.protocols and len(join.protocols[0].metadata) <= READ_BYTES:
        with suppress(ValueError):
            return subscribed_topics(join.protocols[0].metadata)
    return []


async def sync_group(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.SyncGroupRequest
) -> apis.SyncGroupResponse:
    """Handler of SyncGroup: answered when the group's leader has sent the assignments."""
    message = m.SyncGroup(
        group=request.group_id,
        generation=request.generation_id,
        member_id=request.member_id,
        instance_id=request.group_instance_id,
        protocol_type=request.protocol_type,
        protocol=request.protocol_name,
        assignments={
            assignment.member_id: bytes(assignment.assignment)
            async for assignment in iter_yielding(request.assignments)
        },
    )
    try:
        _check_group_id(request.group_id)
        _check_request_item_limit(cluster, len(request.assignments), "assignments")
        _check_storable_size(
            sum([len(assignment.assignment) async for assignment in iter_yielding(request.assignments)]), "assignments"
        )
        synced = await groups.call_coordinator(request.group_id, message, m.GroupSynced, SYNC_S)
    except errors.KafkaError as error:
        synced = m.GroupSynced(code=error.code)
    return apis.SyncGroupResponse(
        error_code=synced.code,
        protocol_type=synced.protocol_type,
        protocol_name=synced.protocol,
        assignment=synced.assignment,
    )


async def handle_heartbeat(
    groups: Groups, exchange: Exchange, request: apis.HeartbeatRequest
) -> apis.HeartbeatResponse:
    """Handler of Heartbeat.

    While the group's coordinator still loads, the answer is a success, as in Kafka: some clients take
    COORDINATOR_LOAD_IN_PROGRESS for a failure. The member's next heartbeat tells it the group's state.
    """
    message = m.HeartbeatGroup(
        group=request.group_id,
        generation=request.generation_id,
        member_id=request.member_id,
        instance_id=request.group_instance_id,
    )
    try:
        _check_group_id(request.group_id)
        answer = await groups.call_coordinator(request.group_id, message, m.GroupAnswered, ANSWER_S)
    except errors.CoordinatorLoadInProgressError:
        return apis.HeartbeatResponse()
    except errors.KafkaError as error:
        return apis.HeartbeatResponse(error_code=error.code)
    record_missing_topics(exchange.connection, request.group_id)
    return apis.HeartbeatResponse(error_code=answer.code)


async def leave_group(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.LeaveGroupRequest
) -> apis.LeaveGroupResponse:
    """Handler of LeaveGroup: one member before version 3, several since then; static members by their instance id."""
    several = exchange.header.api_version >= SEVERAL_LEAVE_SINCE
    if several:
        leaving = [
            m.LeavingMember(
                member_id=member.member_id,
                instance_id=member.group_instance_id,
                reason=(member.reason or "")[:TEXT_MAX],
            )
            async for member in iter_yielding(request.members)
        ]
    else:
        leaving = [m.LeavingMember(member_id=request.member_id)]
    members: list[apis.MemberResponse] = []
    try:
        _check_group_id(request.group_id)
        _check_request_item_limit(cluster, len(leaving), "members")
        for piece in await _chunk_leaving_members(leaving):
            message = m.LeaveGroup(group=request.group_id, members=piece)
            left = await groups.call_coordinator(request.group_id, message, m.GroupLeft, ANSWER_S)
            members += [
                apis.MemberResponse(
                    member_id=member.member_id, group_instance_id=member.instance_id, error_code=member.code
                )
                async for member in iter_yielding(left.members)
            ]
            if left.code:
                break
    except errors.KafkaError as error:
        return apis.LeaveGroupResponse(error_code=error.code)
    if not several:
        return apis.LeaveGroupResponse(error_code=left.code or left.members[0].code)
    return apis.LeaveGroupResponse(error_code=left.code, members=members)


async def _chunk_leaving_members(leaving: list[m.LeavingMember]) -> list[list[m.LeavingMember]]:
    """At least one piece. A message of many megabytes would hold up the Coordinator's whole worker."""
    pieces: list[list[m.LeavingMember]] = [[]]
    size = 0
    async for member in iter_yielding(leaving):
        if size > LEAVING_CHARACTERS:
            pieces.append([])
            size = 0
        pieces[-1].append(member)
        size += len(member.member_id) + len(member.instance_id or "") + len(member.reason)
    return pieces


async def check_subscription_size(cluster: ClusterView, topics: list[str]) -> None:
    """Raises ``KafkaError`` if a member's topics could not be stored."""
    _check_request_item_limit(cluster, len(topics), "topics")
    _check_storable_size(sum([len(name) async for name in iter_yielding(topics)]), "a subscription")


async def heartbeat_assignment(topics: list[m.TopicPartitions] | None) -> apis.ConsumerGroupHeartbeatAssignment | None:
    """The assignment in the answer to a heartbeat; None if it has not changed."""
    if topics is None:
        return None
    return apis.ConsumerGroupHeartbeatAssignment(
        topic_partitions=[
            apis.ConsumerGroupHeartbeatTopicPartitions(topic_id=topic.topic_id, partitions=topic.partitions)
            async for topic in iter_yielding(topics)
        ]
    )


async def consumer_group_heartbeat(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.ConsumerGroupHeartbeatRequest
) -> apis.ConsumerGroupHeartbeatResponse:
    """Handler of ConsumerGroupHeartbeat (KIP-848)."""
    rights = exchange.connection.rights
    owned = request.topic_partitions
    message = m.ConsumerHeartbeat(
        group=request.group_id,
        member_id=request.member_id,
        member_epoch=request.member_epoch,
        client_id=exchange.header.client_id or "",
        client_host=format_client_host(exchange.connection),
        instance_id=request.instance_id,
        rack_id=request.rack_id,
        principal=rights.principal,
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        subscribed_topics=request.subscribed_topic_names,
        subscribed_regex=request.subscribed_topic_regex,
        assignor=request.server_assignor,
        owned=None
        if owned is None
        else [
            m.TopicPartitions(topic_id=topic.topic_id, partitions=list(topic.partitions))
            async for topic in iter_yielding(owned)
        ],
    )
    try:
        _check_group_id(request.group_id)
        if not request.member_id and exchange.header.api_version > 0:
            raise errors.InvalidRequestError("from version 1 on, a member must give its own id")
        await check_subscription_size(cluster, request.subscribed_topic_names or [])
        _check_request_item_limit(
            cluster, sum([len(topic.partitions) or 1 async for topic in iter_yielding(owned or ())]), "partitions"
        )
        answer = await groups.call_coordinator(request.group_id, message, m.ConsumerHeartbeatAnswered, ANSWER_S)
    except errors.KafkaError as error:
        return apis.ConsumerGroupHeartbeatResponse(error_code=error.code, error_message=str(error))
    if answer.code:
        report_if_group_full(cluster, request.group_id, answer.code, "groups.consumer_max_size")
        record_group_error(exchange.connection, MEMBER, request.group_id, answer.code, answer.reason)
        return apis.ConsumerGroupHeartbeatResponse(error_code=answer.code, error_message=answer.reason)
    record_missing_topics(exchange.connection, request.group_id, request.subscribed_topic_names)
    return apis.ConsumerGroupHeartbeatResponse(
        member_id=answer.member_id,
        member_epoch=answer.member_epoch,
        heartbeat_interval_ms=answer.heartbeat_interval_ms,
        assignment=await heartbeat_assignment(answer.assignment),
    )

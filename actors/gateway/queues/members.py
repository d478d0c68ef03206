"""ShareGroupHeartbeat (76) and ShareGroupDescribe (77). The group's Coordinator decides, as for a consumer group."""

from __future__ import annotations

from logeion.admin_api.refusals import MEMBER
from logeion.wire import apis
from logeion.wire.errors import KafkaError

from ... import messages as m
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.permissions import GROUP, NOT_ASKED
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_deduplicated, truncated_error_message
from ..groups.admin import SHARE, TIMEOUT_S, describe_assignment, fetch_group_description
from ..groups.membership import (
    ANSWER_S,
    check_subscription_size,
    format_client_host,
    heartbeat_assignment,
    report_if_group_full,
)
from ..groups.refused_members import record_group_error, record_missing_topics
from ..groups.routing import Groups
from ..port.connection import Exchange
from .routing import Queues
from .sessions import validate_group_and_member_ids


async def share_group_heartbeat(
    cluster: ClusterView, groups: Groups, queues: Queues, exchange: Exchange, request: apis.ShareGroupHeartbeatRequest
) -> apis.ShareGroupHeartbeatResponse:
    """Handler of ShareGroupHeartbeat."""
    message = m.ShareHeartbeat(
        group=request.group_id,
        member_id=request.member_id,
        member_epoch=request.member_epoch,
        client_id=exchange.header.client_id or "",
        client_host=format_client_host(exchange.connection),
        rack_id=request.rack_id,
        subscribed_topics=request.subscribed_topic_names,
    )
    try:
        queues.check_share_groups_enabled()
        validate_group_and_member_ids(request.group_id, request.member_id)
        await check_subscription_size(cluster, request.subscribed_topic_names or [])
        queues.precreate_state_topic()
        answer = await groups.call_coordinator(request.group_id, message, m.ConsumerHeartbeatAnswered, ANSWER_S)
    except KafkaError as error:
        answer = m.ConsumerHeartbeatAnswered(code=error.code, reason=str(error))
    report_if_group_full(cluster, request.group_id, answer.code, "groups.share_max_size")
    record_group_error(exchange.connection, MEMBER, request.group_id, answer.code, answer.reason)
    if not answer.code:
        record_missing_topics(exchange.connection, request.group_id, request.subscribed_topic_names)
    return apis.ShareGroupHeartbeatResponse(
        error_code=answer.code,
        error_message=truncated_error_message(answer.reason or ""),
        member_id=answer.member_id,
        member_epoch=answer.member_epoch,
        heartbeat_interval_ms=answer.heartbeat_interval_ms,
        assignment=await heartbeat_assignment(answer.assignment),
    )


async def share_group_describe(
    groups: Groups, queues: Queues, exchange: Exchange, request: apis.ShareGroupDescribeRequest
) -> apis.ShareGroupDescribeResponse:
    """Handler of ShareGroupDescribe: only share groups; for this API others do not exist."""
    rights = exchange.connection.rights
    deadline = Deadline(TIMEOUT_S)

    async def describe_group(group: str) -> apis.ShareGroupDescribedGroup:
        try:
            queues.check_share_groups_enabled()
            found = await fetch_group_description(groups, group, SHARE, deadline)
        except KafkaError as error:
            return apis.ShareGroupDescribedGroup(
                group_id=group, error_code=error.code, error_message=truncated_error_message(error)
            )
        topics = {topic.name: topic async for topic in iter_yielding(found.topics)}
        return apis.ShareGroupDescribedGroup(
            group_id=group,
            group_state=found.state,
            group_epoch=found.group_epoch,
            assignment_epoch=found.assignment_epoch,
            assignor_name=found.assignor,
            members=[
                apis.ShareGroupMember(
                    member_id=member.member_id,
                    rack_id=member.rack_id,
                    member_epoch=member.member_epoch,
                    client_id=member.client_id,
                    client_host=member.client_host,
                    subscribed_topic_names=member.subscribed_topics,
                    assignment=await describe_assignment(filter(None, map(topics.get, member.subscribed_topics))),
                )
                async for member in iter_yielding(found.members)
            ],
            authorized_operations=rights.authorized_operations(GROUP, group)
            if request.include_authorized_operations
            else NOT_ASKED,
        )

    return apis.ShareGroupDescribeResponse(groups=await map_deduplicated(request.group_ids, describe_group))

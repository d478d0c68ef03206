"""The rules of the APIs about consumer groups and their offsets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from logeion.wire import apis
from logeion.wire.errors import KafkaError, UnknownTopicIdError

from ...runtime.cluster.permissions import (
    CLUSTER,
    CLUSTER_ACTION,
    DELETE,
    DESCRIBE,
    GROUP,
    READ,
    TOPIC,
    TRANSACTIONAL_ID,
)
from ..admin import find_coordinator as coordinators
from ..core.pace import iter_yielding
from ..groups.offsets import GROUPS_SINCE, IDS_SINCE
from .guards import (
    Call,
    Rule,
    error_result,
    group_acl_check,
    named_item_acl_check,
    partition_error_results,
    per_item_rule,
    whole_request_rule,
)


def _check_coordinator_access(call: Call, key: str) -> KafkaError | None:
    kind = {coordinators.GROUP: GROUP, coordinators.TRANSACTION: TRANSACTIONAL_ID}.get(call.request.key_type)
    return (
        call.rights.authorization_error(CLUSTER_ACTION, CLUSTER)
        if kind is None
        else call.rights.authorization_error(DESCRIBE, kind, key)
    )


_find_one = whole_request_rule(
    lambda call: _check_coordinator_access(call, call.request.key),
    refusal=lambda _, error: error_result(apis.FindCoordinatorResponse, error, node_id=-1, port=-1),
)
_find_several = per_item_rule(
    "coordinator_keys",
    _check_coordinator_access,
    "coordinators",
    lambda key, error: error_result(apis.Coordinator, error, key=key, node_id=-1, port=-1),
)


async def authorize_find_coordinator(call: Call) -> Any:
    """DESCRIBE on each group or transactional id."""
    return await (_find_several if call.header.api_version >= coordinators.SEVERAL_SINCE else _find_one)(call)


async def authorize_subscription(call: Call) -> Any:
    """DESCRIBE on each topic. The topics of a pattern are checked by the Coordinator, which alone knows them."""
    async for name in iter_yielding(call.request.subscribed_topic_names or ()):
        if error := call.rights.authorization_error(DESCRIBE, TOPIC, name):
            return error_result(apis.APIS[call.header.api_key].response, error)
    return await call.handle()


consumer_group_heartbeat: Rule = whole_request_rule(group_acl_check(READ), then=authorize_subscription)

describe_groups: Rule = per_item_rule(
    "groups",
    named_item_acl_check(DESCRIBE, GROUP),
    "groups",
    lambda name, error: error_result(apis.DescribedGroup, error, group_id=name),
)


def describe_groups_rule(result: type[apis.Struct], topics_of: Callable[[Any], list[Any]]) -> Rule:
    """A group is described only to a client that may describe it, and all topics of its members' assignments."""

    def group_error_result(name: str, error: KafkaError) -> apis.Struct:
        return error_result(result, error, group_id=name)

    async def hide_unauthorized_assignments(call: Call) -> Any:
        response = await call.handle()
        async for at, described in iter_yielding(enumerate(response.groups)):
            denials = [
                call.rights.authorization_error(DESCRIBE, TOPIC, topic.topic_name)
                async for member in iter_yielding(described.members)
                async for topic in iter_yielding(topics_of(member))
                if topic.topic_name
            ]
            if error := next(filter(None, denials), None):
                response.groups[at] = group_error_result(described.group_id, error)
        return response

    return per_item_rule(
        "group_ids", named_item_acl_check(DESCRIBE, GROUP), "groups", group_error_result, hide_unauthorized_assignments
    )


consumer_group_describe: Rule = describe_groups_rule(
    apis.ConsumerGroupDescribedGroup,
    lambda member: member.assignment.topic_partitions + member.target_assignment.topic_partitions,
)

delete_groups: Rule = per_item_rule(
    "groups_names",
    named_item_acl_check(DELETE, GROUP),
    "results",
    lambda name, error: error_result(apis.DeletableGroupResult, error, group_id=name),
)


async def list_authorized_groups(call: Call) -> Any:
    """All groups with DESCRIBE on the cluster; otherwise the groups that the client may describe."""
    response = await call.handle()
    if not call.rights.allows(DESCRIBE, CLUSTER):
        response.groups = [
            group
            async for group in iter_yielding(response.groups)
            if call.rights.allows(DESCRIBE, GROUP, group.group_id)
        ]
    return response


# Offsets


def _check_commit_access(call: Call, asked: apis.OffsetCommitRequestTopic) -> KafkaError | None:
    if call.header.api_version < IDS_SINCE:
        return call.rights.authorization_error(READ, TOPIC, asked.name)
    topic = call.cluster.image.topic_by_id(asked.topic_id)
    return UnknownTopicIdError() if topic is None else call.rights.authorization_error(READ, TOPIC, topic.name)


async def _refuse_topic_commit(
    topic: apis.OffsetCommitRequestTopic, error: KafkaError
) -> apis.OffsetCommitResponseTopic:
    rows = await partition_error_results(apis.OffsetCommitResponsePartition, error, topic.partitions)
    return apis.OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=rows)


async def _refuse_whole_commit(asked: apis.OffsetCommitRequest, error: KafkaError) -> apis.OffsetCommitResponse:
    return apis.OffsetCommitResponse(
        topics=[await _refuse_topic_commit(topic, error) async for topic in iter_yielding(asked.topics)]
    )


offset_commit: Rule = whole_request_rule(
    group_acl_check(READ),
    refusal=_refuse_whole_commit,
    then=per_item_rule("topics", _check_commit_access, "topics", _refuse_topic_commit),
)


async def _refuse_offset_delete(
    topic: apis.OffsetDeleteRequestTopic, error: KafkaError
) -> apis.OffsetDeleteResponseTopic:
    rows = await partition_error_results(apis.OffsetDeleteResponsePartition, error, topic.partitions)
    return apis.OffsetDeleteResponseTopic(name=topic.name, partitions=rows)


offset_delete: Rule = whole_request_rule(
    group_acl_check(DELETE),
    then=per_item_rule("topics", named_item_acl_check(READ, TOPIC), "topics", _refuse_offset_delete),
)


async def _hide_unauthorized_offsets(call: Call, asked: Any, answer: Any) -> None:
    """Hide the offsets in topics that the client may not describe. A topic that the client named gets an error."""
    if asked.topics is None:
        answer.topics = [
            topic async for topic in iter_yielding(answer.topics) if call.rights.allows(DESCRIBE, TOPIC, topic.name)
        ]
        return
    async for topic in iter_yielding(answer.topics):
        # The result for an unknown topic id has no name and no offsets.
        if topic.name and (error := call.rights.authorization_error(DESCRIBE, TOPIC, topic.name)):
            topic.partitions = [
                error_result(type(partition), error, partition_index=partition.partition_index, committed_offset=-1)
                async for partition in iter_yielding(topic.partitions)
            ]


async def _refuse_offset_fetch(topic: apis.OffsetFetchRequestTopic, error: KafkaError) -> apis.OffsetFetchResponseTopic:
    rows = await partition_error_results(
        apis.OffsetFetchResponsePartition, error, topic.partition_indexes, committed_offset=-1
    )
    return apis.OffsetFetchResponseTopic(name=topic.name, partitions=rows)


async def _authorize_one_group_fetch(call: Call) -> Any:
    if error := call.rights.authorization_error(DESCRIBE, GROUP, call.request.group_id):
        # aiokafka looks for an error only in the partitions. Without one there, it would reset its positions.
        topics = [await _refuse_offset_fetch(topic, error) async for topic in iter_yielding(call.request.topics or ())]
        return error_result(apis.OffsetFetchResponse, error, topics=topics)
    response = await call.handle()
    await _hide_unauthorized_offsets(call, call.request, response)
    return response


async def _fetch_authorized_offsets(call: Call) -> Any:
    response = await call.handle()
    async for asked, answer in iter_yielding(zip(call.request.groups, response.groups, strict=True)):
        await _hide_unauthorized_offsets(call, asked, answer)
    return response


_fetch_several = per_item_rule(
    "groups",
    lambda call, group: call.rights.authorization_error(DESCRIBE, GROUP, group.group_id),
    "groups",
    lambda group, error: error_result(apis.OffsetFetchResponseGroup, error, group_id=group.group_id),
    then=_fetch_authorized_offsets,
)


async def authorize_offset_fetch(call: Call) -> Any:
    """DESCRIBE on each group and on each topic."""
    return await (_fetch_several if call.header.api_version >= GROUPS_SINCE else _authorize_one_group_fetch)(call)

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
from ..core.pace import paced
from ..groups.offsets import GROUPS_SINCE, IDS_SINCE
from .guards import Call, Rule, each, failed, failed_partitions, named, on_group, whole


def _may_find(call: Call, key: str) -> KafkaError | None:
    kind = {coordinators.GROUP: GROUP, coordinators.TRANSACTION: TRANSACTIONAL_ID}.get(call.request.key_type)
    return call.rights.denial(CLUSTER_ACTION, CLUSTER) if kind is None else call.rights.denial(DESCRIBE, kind, key)


_find_one = whole(
    lambda call: _may_find(call, call.request.key),
    refusal=lambda _, error: failed(apis.FindCoordinatorResponse, error, node_id=-1, port=-1),
)
_find_several = each(
    "coordinator_keys",
    _may_find,
    "coordinators",
    lambda key, error: failed(apis.Coordinator, error, key=key, node_id=-1, port=-1),
)


async def find_coordinator(call: Call) -> Any:
    """DESCRIBE on each group or transactional id."""
    return await (_find_several if call.header.api_version >= coordinators.SEVERAL_SINCE else _find_one)(call)


async def may_subscribe(call: Call) -> Any:
    """DESCRIBE on each topic. The topics of a pattern are checked by the Coordinator, which alone knows them."""
    async for name in paced(call.request.subscribed_topic_names or ()):
        if error := call.rights.denial(DESCRIBE, TOPIC, name):
            return failed(apis.APIS[call.header.api_key].response, error)
    return await call.handle()


consumer_group_heartbeat: Rule = whole(on_group(READ), then=may_subscribe)

describe_groups: Rule = each(
    "groups",
    named(DESCRIBE, GROUP),
    "groups",
    lambda name, error: failed(apis.DescribedGroup, error, group_id=name),
)


def describe_with_topics(result: type[apis.Struct], topics_of: Callable[[Any], list[Any]]) -> Rule:
    """A group is described only to a client that may describe it, and all topics of its members' assignments."""

    def refusal(name: str, error: KafkaError) -> apis.Struct:
        return failed(result, error, group_id=name)

    async def hide_assignments(call: Call) -> Any:
        response = await call.handle()
        async for at, described in paced(enumerate(response.groups)):
            denials = [
                call.rights.denial(DESCRIBE, TOPIC, topic.topic_name)
                async for member in paced(described.members)
                async for topic in paced(topics_of(member))
                if topic.topic_name
            ]
            if error := next(filter(None, denials), None):
                response.groups[at] = refusal(described.group_id, error)
        return response

    return each("group_ids", named(DESCRIBE, GROUP), "groups", refusal, hide_assignments)


consumer_group_describe: Rule = describe_with_topics(
    apis.ConsumerGroupDescribedGroup,
    lambda member: member.assignment.topic_partitions + member.target_assignment.topic_partitions,
)

delete_groups: Rule = each(
    "groups_names",
    named(DELETE, GROUP),
    "results",
    lambda name, error: failed(apis.DeletableGroupResult, error, group_id=name),
)


async def list_groups(call: Call) -> Any:
    """All groups with DESCRIBE on the cluster; otherwise the groups that the client may describe."""
    response = await call.handle()
    if not call.rights.allows(DESCRIBE, CLUSTER):
        response.groups = [
            group async for group in paced(response.groups) if call.rights.allows(DESCRIBE, GROUP, group.group_id)
        ]
    return response


# Offsets


def _may_commit(call: Call, asked: apis.OffsetCommitRequestTopic) -> KafkaError | None:
    if call.header.api_version < IDS_SINCE:
        return call.rights.denial(READ, TOPIC, asked.name)
    topic = call.cluster.image.topic_by_id(asked.topic_id)
    return UnknownTopicIdError() if topic is None else call.rights.denial(READ, TOPIC, topic.name)


async def _not_committed(topic: apis.OffsetCommitRequestTopic, error: KafkaError) -> apis.OffsetCommitResponseTopic:
    rows = await failed_partitions(apis.OffsetCommitResponsePartition, error, topic.partitions)
    return apis.OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=rows)


async def _none_committed(asked: apis.OffsetCommitRequest, error: KafkaError) -> apis.OffsetCommitResponse:
    return apis.OffsetCommitResponse(topics=[await _not_committed(topic, error) async for topic in paced(asked.topics)])


offset_commit: Rule = whole(
    on_group(READ),
    refusal=_none_committed,
    then=each("topics", _may_commit, "topics", _not_committed),
)


async def _not_deleted(topic: apis.OffsetDeleteRequestTopic, error: KafkaError) -> apis.OffsetDeleteResponseTopic:
    rows = await failed_partitions(apis.OffsetDeleteResponsePartition, error, topic.partitions)
    return apis.OffsetDeleteResponseTopic(name=topic.name, partitions=rows)


offset_delete: Rule = whole(on_group(DELETE), then=each("topics", named(READ, TOPIC), "topics", _not_deleted))


async def _hide_offsets(call: Call, asked: Any, answer: Any) -> None:
    """Hide the offsets in topics that the client may not describe. A topic that the client named gets an error."""
    if asked.topics is None:
        answer.topics = [
            topic async for topic in paced(answer.topics) if call.rights.allows(DESCRIBE, TOPIC, topic.name)
        ]
        return
    async for topic in paced(answer.topics):
        # The result for an unknown topic id has no name and no offsets.
        if topic.name and (error := call.rights.denial(DESCRIBE, TOPIC, topic.name)):
            topic.partitions = [
                failed(type(partition), error, partition_index=partition.partition_index, committed_offset=-1)
                async for partition in paced(topic.partitions)
            ]


async def _not_fetched(topic: apis.OffsetFetchRequestTopic, error: KafkaError) -> apis.OffsetFetchResponseTopic:
    rows = await failed_partitions(
        apis.OffsetFetchResponsePartition, error, topic.partition_indexes, committed_offset=-1
    )
    return apis.OffsetFetchResponseTopic(name=topic.name, partitions=rows)


async def _fetch_one(call: Call) -> Any:
    if error := call.rights.denial(DESCRIBE, GROUP, call.request.group_id):
        # aiokafka looks for an error only in the partitions. Without one there, it would reset its positions.
        topics = [await _not_fetched(topic, error) async for topic in paced(call.request.topics or ())]
        return failed(apis.OffsetFetchResponse, error, topics=topics)
    response = await call.handle()
    await _hide_offsets(call, call.request, response)
    return response


async def _fetch_allowed(call: Call) -> Any:
    response = await call.handle()
    async for asked, answer in paced(zip(call.request.groups, response.groups, strict=True)):
        await _hide_offsets(call, asked, answer)
    return response


_fetch_several = each(
    "groups",
    lambda call, group: call.rights.denial(DESCRIBE, GROUP, group.group_id),
    "groups",
    lambda group, error: failed(apis.OffsetFetchResponseGroup, error, group_id=group.group_id),
    then=_fetch_allowed,
)


async def offset_fetch(call: Call) -> Any:
    """DESCRIBE on each group and on each topic."""
    return await (_fetch_several if call.header.api_version >= GROUPS_SINCE else _fetch_one)(call)

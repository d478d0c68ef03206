"""The rules of the APIs about share groups. ShareFetch and ShareAcknowledge check their rights themselves."""

from __future__ import annotations

from typing import Any

from logeion.wire import apis
from logeion.wire.errors import KafkaError

from ...runtime.cluster.permissions import DELETE, DESCRIBE, GROUP, READ, TOPIC
from ..core.pace import paced
from .group_rules import describe_with_topics, may_subscribe
from .guards import Call, Rule, each, failed, failed_partitions, on_group, whole

heartbeat: Rule = whole(on_group(READ), then=may_subscribe)

describe: Rule = describe_with_topics(apis.ShareGroupDescribedGroup, lambda member: member.assignment.topic_partitions)


async def _hide_offsets(call: Call) -> Any:
    """Hide the offsets in topics that the client may not describe. A topic that the client named gets an error."""
    response = await call.handle()
    async for at, (asked, answer) in paced(enumerate(zip(call.request.groups, response.groups, strict=True))):
        if answer.error_code:
            continue
        topics = [
            topic async for topic in paced(answer.topics) if call.rights.allows(DESCRIBE, TOPIC, topic.topic_name)
        ]
        async for topic in paced(asked.topics or ()):
            if error := call.rights.denial(DESCRIBE, TOPIC, topic.topic_name):
                rows = await failed_partitions(apis.DescribeShareGroupOffsetsResponsePartition, error, topic.partitions)
                topics.append(apis.DescribeShareGroupOffsetsResponseTopic(topic.topic_name, partitions=rows))
        response.groups[at] = apis.DescribeShareGroupOffsetsResponseGroup(answer.group_id, topics)
    return response


describe_offsets: Rule = each(
    "groups",
    lambda call, group: call.rights.denial(DESCRIBE, GROUP, group.group_id),
    "groups",
    lambda group, error: failed(apis.DescribeShareGroupOffsetsResponseGroup, error, group_id=group.group_id),
    then=_hide_offsets,
)


def _may_read(call: Call, topic: Any) -> KafkaError | None:
    return call.rights.denial(READ, TOPIC, topic.topic_name)


async def _not_altered(topic: apis.AlterShareGroupOffsetsRequestTopic, error: KafkaError) -> apis.Struct:
    rows = await failed_partitions(apis.AlterShareGroupOffsetsResponsePartition, error, topic.partitions)
    return apis.AlterShareGroupOffsetsResponseTopic(topic.topic_name, partitions=rows)


def _not_deleted(topic: apis.DeleteShareGroupOffsetsRequestTopic, error: KafkaError) -> apis.Struct:
    return failed(apis.DeleteShareGroupOffsetsResponseTopic, error, topic_name=topic.topic_name)


alter_offsets: Rule = whole(on_group(READ), then=each("topics", _may_read, "responses", _not_altered))
delete_offsets: Rule = whole(on_group(DELETE), then=each("topics", _may_read, "responses", _not_deleted))

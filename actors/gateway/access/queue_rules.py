"""The rules of the APIs about share groups. ShareFetch and ShareAcknowledge check their rights themselves."""

from __future__ import annotations

from typing import Any

from logeion.wire import apis
from logeion.wire.errors import KafkaError

from ...runtime.cluster.permissions import DELETE, DESCRIBE, GROUP, READ, TOPIC
from ..core.pace import iter_yielding
from .group_rules import authorize_subscription, describe_groups_rule
from .guards import (
    Call,
    Rule,
    error_result,
    group_acl_check,
    partition_error_results,
    per_item_rule,
    whole_request_rule,
)

heartbeat: Rule = whole_request_rule(group_acl_check(READ), then=authorize_subscription)

describe: Rule = describe_groups_rule(apis.ShareGroupDescribedGroup, lambda member: member.assignment.topic_partitions)


async def _hide_unauthorized_offsets(call: Call) -> Any:
    """Hide the offsets in topics that the client may not describe. A topic that the client named gets an error."""
    response = await call.handle()
    async for at, (asked, answer) in iter_yielding(enumerate(zip(call.request.groups, response.groups, strict=True))):
        if answer.error_code:
            continue
        topics = [
            topic
            async for topic in iter_yielding(answer.topics)
            if call.rights.allows(DESCRIBE, TOPIC, topic.topic_name)
        ]
        async for topic in iter_yielding(asked.topics or ()):
            if error := call.rights.authorization_error(DESCRIBE, TOPIC, topic.topic_name):
                rows = await partition_error_results(
                    apis.DescribeShareGroupOffsetsResponsePartition, error, topic.partitions
                )
                topics.append(apis.DescribeShareGroupOffsetsResponseTopic(topic.topic_name, partitions=rows))
        response.groups[at] = apis.DescribeShareGroupOffsetsResponseGroup(answer.group_id, topics)
    return response


describe_offsets: Rule = per_item_rule(
    "groups",
    lambda call, group: call.rights.authorization_error(DESCRIBE, GROUP, group.group_id),
    "groups",
    lambda group, error: error_result(apis.DescribeShareGroupOffsetsResponseGroup, error, group_id=group.group_id),
    then=_hide_unauthorized_offsets,
)


def _check_topic_read_access(call: Call, topic: Any) -> KafkaError | None:
    return call.rights.authorization_error(READ, TOPIC, topic.topic_name)


async def _refuse_offset_alter(topic: apis.AlterShareGroupOffsetsRequestTopic, error: KafkaError) -> apis.Struct:
    rows = await partition_error_results(apis.AlterShareGroupOffsetsResponsePartition, error, topic.partitions)
    return apis.AlterShareGroupOffsetsResponseTopic(topic.topic_name, partitions=rows)


def _refuse_offset_delete(topic: apis.DeleteShareGroupOffsetsRequestTopic, error: KafkaError) -> apis.Struct:
    return error_result(apis.DeleteShareGroupOffsetsResponseTopic, error, topic_name=topic.topic_name)


alter_offsets: Rule = whole_request_rule(
    group_acl_check(READ), then=per_item_rule("topics", _check_topic_read_access, "responses", _refuse_offset_alter)
)
delete_offsets: Rule = whole_request_rule(
    group_acl_check(DELETE), then=per_item_rule("topics", _check_topic_read_access, "responses", _refuse_offset_delete)
)

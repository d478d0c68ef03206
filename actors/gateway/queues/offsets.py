"""DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and DeleteShareGroupOffsets (92).

The group's Coordinator knows whether the group has members. The group's QueueStore has its progress.
"""

from __future__ import annotations

from msgspec.structs import astuple

from logeion.wire import apis, errors
from logeion.wire.errors import KafkaError

from ... import messages as m
from ...metadata.image import Key, Topic
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_deduplicated, max_items_per_request, truncated_error_message
from ..groups.admin import SHARE, TIMEOUT_S, fetch_group_description
from ..groups.routing import Groups
from ..port.connection import Exchange
from .routing import Queues

Described = apis.DescribeShareGroupOffsetsResponsePartition

# The most unfinished ranges that one request may restore.
RANGES_MAX = 50_000
# More records than these cannot wait for their dead letters in one partition.
ARCHIVING_MAX = 200_000
OFFSET_MAX, DELIVERIES_MAX = 2**62, 32


def _check_enabled_and_group_id(queues: Queues, group: str) -> None:
    queues.check_share_groups_enabled()
    if not group:
        raise errors.InvalidGroupIdError("a group's id is empty")


def _require_topic(cluster: ClusterView, name: str) -> Topic:
    topic = cluster.image.topic(name)
    if topic is None or topic.internal:
        raise errors.UnknownTopicOrPartitionError("there is no such topic")
    return topic


async def _fetch_queue_entries(
    queues: Queues, group: str, deadline: Deadline, *, progress: bool = False
) -> dict[Key, m.QueueEntry]:
    if not queues.has_state_topic:
        return {}
    question = m.DescribeQueues(group=group, with_progress=progress)
    found = await queues.call_queue_store(group, question, m.QueuesDescribed, deadline)
    return {(entry.topic_id, entry.partition): entry async for entry in iter_yielding(found.entries)}


async def _all_group_topics(
    cluster: ClusterView, group: m.GroupDescribed, entries: dict[Key, m.QueueEntry]
) -> list[apis.DescribeShareGroupOffsetsRequestTopic]:
    """The topics that the group has progress in or was assigned, with all their partitions."""
    ids = {topic_id async for topic_id, _ in iter_yielding(entries)} | {
        topic.topic_id async for topic in iter_yielding(group.topics)
    }
    topics = sorted(filter(None, map(cluster.image.topics.get, ids)), key=lambda topic: topic.name)
    return [
        apis.DescribeShareGroupOffsetsRequestTopic(topic.name, sorted(topic.partitions))
        async for topic in iter_yielding(topics)
    ]


async def _describe_partition(number: int, entry: m.QueueEntry | None, counts: bool) -> Described:
    if entry is None:
        return Described(partition_index=number, leader_epoch=-1)
    result = Described(partition_index=number, start_offset=entry.start, leader_epoch=entry.leader_epoch, lag=entry.lag)
    if counts:
        result.counts = apis.ShareRecordCounts(
            entry.waiting, entry.locked, entry.delayed, entry.dead, entry.archiving, entry.deleted, entry.withheld
        )
    if (progress := entry.progress) is not None:
        ranges = [apis.ShareStoredRange(*astuple(stored)) async for stored in iter_yielding(progress.ranges)]
        result.progress = apis.ShareProgress(progress.end, progress.dead, ranges)
    return result


async def describe_share_group_offsets(
    cluster: ClusterView,
    groups: Groups,
    queues: Queues,
    exchange: Exchange,
    request: apis.DescribeShareGroupOffsetsRequest,
) -> apis.DescribeShareGroupOffsetsResponse:
    """Handler of DescribeShareGroupOffsets. A partition without progress has the start offset -1, as in Kafka."""
    deadline = Deadline(TIMEOUT_S)

    async def describe_group_offsets(
        asked: apis.DescribeShareGroupOffsetsRequestGroup,
    ) -> apis.DescribeShareGroupOffsetsResponseGroup:
        name = asked.group_id
        result = apis.DescribeShareGroupOffsetsResponseGroup(group_id=name)
        try:
            _check_enabled_and_group_id(queues, name)
            group = await groups.query_coordinator_or_index(
                name, m.DescribeGroup(group=name), m.GroupDescribed, deadline
            )
            entries = await _fetch_queue_entries(queues, name, deadline, progress=request.include_progress)
        except KafkaError as error:
            result.error_code, result.error_message = error.code, truncated_error_message(error)
            return result
        # A request may name one partition many times.
        named: set[tuple[str, int]] = set()
        async for wanted in iter_yielding(
            await _all_group_topics(cluster, group, entries) if asked.topics is None else asked.topics
        ):
            topic = cluster.image.topic(wanted.topic_name)
            answer = apis.DescribeShareGroupOffsetsResponseTopic(
                wanted.topic_name, topic.topic_id if topic else apis.ZERO_UUID
            )
            result.topics.append(answer)
            async for number in iter_yielding(wanted.partitions):
                if (wanted.topic_name, number) not in named:
                    named.add((wanted.topic_name, number))
                    entry = entries.get((answer.topic_id, number))
                    answer.partitions.append(await _describe_partition(number, entry, request.include_counts))
        return result

    return apis.DescribeShareGroupOffsetsResponse(groups=await map_deduplicated(request.groups, describe_group_offsets))


async def _parse_progress(asked: apis.AlterShareGroupOffsetsRequestPartition) -> m.QueueProgress:
    """The progress that the request sets. Raises ``InvalidRequestError`` for one that no Queue could have stored."""
    given = asked.progress or apis.ShareProgress(end=asked.start_offset)
    if not 0 <= given.end <= OFFSET_MAX or not 0 <= given.dead <= OFFSET_MAX:
        raise errors.InvalidRequestError(f"offsets and counts must be between 0 and {OFFSET_MAX}")
    ranges, behind, archiving = [], 0, 0
    async for given_range in iter_yielding(given.ranges):
        archiving += given_range.last_offset - given_range.first_offset + 1 if given_range.state == m.ARCHIVING else 0
        known = given_range.state in (m.AVAILABLE, m.ARCHIVING) and 0 <= given_range.delivery_count <= DELIVERIES_MAX
        if archiving > ARCHIVING_MAX:
            raise errors.InvalidRequestError(f"more than {ARCHIVING_MAX} records wait for their dead letters")
        if not (
            known
            and behind <= given_range.first_offset <= given_range.last_offset < given.end
            and 0 <= given_range.due_ms <= OFFSET_MAX
        ):
            raise errors.InvalidRequestError(f"the range from offset {given_range.first_offset} on is not valid")
        ranges.append(m.StoredRange(*astuple(given_range)))
        behind = given_range.last_offset + 1
    return m.QueueProgress(given.end, ranges, given.dead)


async def _change_share_group_topics(groups: Groups, message: m.ChangeShareTopics, deadline: Deadline) -> None:
    """Raises ``KafkaError`` unless this is a share group without members."""
    code = (await groups.call_coordinator(message.group, message, m.GroupAnswered, deadline.remaining_s)).code
    if code == errors.NonEmptyGroupError.code:
        raise errors.NonEmptyGroupError("the group has members: stop them first")
    if code:
        raise errors.for_code(code)("there is no share group of this name")


async def alter_share_group_offsets(
    cluster: ClusterView,
    groups: Groups,
    queues: Queues,
    exchange: Exchange,
    request: apis.AlterShareGroupOffsetsRequest,
) -> apis.AlterShareGroupOffsetsResponse:
    """Handler of AlterShareGroupOffsets: resets a group without members, and creates it if need be."""
    group, deadline = request.group_id, Deadline(TIMEOUT_S)
    response = apis.AlterShareGroupOffsetsResponse()
    resets: dict[Key, m.QueueProgress] = {}
    names: dict[str, None] = {}
    async for wanted in iter_yielding(request.topics):
        answer = apis.AlterShareGroupOffsetsResponseTopic(wanted.topic_name)
        response.responses.append(answer)
        async for asked in iter_yielding(wanted.partitions):
            result = apis.AlterShareGroupOffsetsResponsePartition(asked.partition_index)
            answer.partitions.append(result)
            try:
                topic = _require_topic(cluster, wanted.topic_name)
                answer.topic_id = topic.topic_id
                if asked.partition_index not in topic.partitions:
                    raise errors.UnknownTopicOrPartitionError("the topic has no such partition")
                resets[topic.topic_id, asked.partition_index] = await _parse_progress(asked)
                names[topic.name] = None
            except KafkaError as error:
                result.error_code, result.error_message = error.code, truncated_error_message(error)
    try:
        _check_enabled_and_group_id(queues, group)
        if sum([len(progress.ranges) async for progress in iter_yielding(resets.values())]) > RANGES_MAX:
            raise errors.InvalidRequestError(f"more than {RANGES_MAX} ranges in one request: split it into several")
        if resets:
            await _change_share_group_topics(groups, m.ChangeShareTopics(group=group, add=list(names)), deadline)
            partitions = [(*key, progress) async for key, progress in iter_yielding(resets.items())]
            message = m.ResetQueues(group=group, partitions=partitions, applied=cluster.applied)
            await queues.call_queue_store(group, message, m.Done, deadline)
    except KafkaError as error:
        return apis.AlterShareGroupOffsetsResponse(error_code=error.code, error_message=truncated_error_message(error))
    return response


async def delete_share_group_offsets(
    cluster: ClusterView,
    groups: Groups,
    queues: Queues,
    exchange: Exchange,
    request: apis.DeleteShareGroupOffsetsRequest,
) -> apis.DeleteShareGroupOffsetsResponse:
    """Handler of DeleteShareGroupOffsets: a group without members forgets these topics."""
    group, deadline = request.group_id, Deadline(TIMEOUT_S)
    response = apis.DeleteShareGroupOffsetsResponse()
    try:
        _check_enabled_and_group_id(queues, group)
        if len(request.topics) > max_items_per_request(cluster.config):
            raise errors.InvalidRequestError("too many topics in one request: split it into several")
        described = await fetch_group_description(groups, group, SHARE, deadline)
        known = {
            topic.topic_name
            for topic in await _all_group_topics(
                cluster, described, await _fetch_queue_entries(queues, group, deadline)
            )
        }
        deleted: dict[str, str] = {}
        async for wanted in iter_yielding(request.topics):
            result = apis.DeleteShareGroupOffsetsResponseTopic(wanted.topic_name)
            response.responses.append(result)
            if wanted.topic_name in known and (topic := cluster.image.topic(wanted.topic_name)) is not None:
                result.topic_id = deleted[topic.name] = topic.topic_id
            else:
                result.error_code = errors.UnknownTopicOrPartitionError.code
                result.error_message = "the group has no offsets in a topic of this name"
        await _change_share_group_topics(groups, m.ChangeShareTopics(group=group, drop=list(deleted)), deadline)
        if deleted:
            await queues.call_queue_store(
                group, m.DeleteQueues(group=group, topic_ids=[*deleted.values()]), m.Done, deadline
            )
    except KafkaError as error:
        return apis.DeleteShareGroupOffsetsResponse(error_code=error.code, error_message=truncated_error_message(error))
    return response


async def delete_group_progress(queues: Queues, group: str, deadline: Deadline) -> None:
    """Delete all progress of a group. Raises ``KafkaError``."""
    if queues.has_state_topic:
        await queues.call_queue_store(group, m.DeleteQueues(group=group), m.Done, deadline)

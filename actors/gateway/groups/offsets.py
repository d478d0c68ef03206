"""OffsetCommit (8), OffsetFetch (9) and OffsetDelete (47)."""

from __future__ import annotations

import math
from collections.abc import Sequence

from msgspec.structs import replace

from logeion.admin_api.refusals import COMMITS
from logeion.wire import apis, errors
from logeion.wire.copies import CLIENT_ID, MARK, RESTORE

from ... import messages as m
from ...metadata.image import MetadataImage, Topic
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_pieces, iter_yielding
from ..core.requests import Deadline, map_deduplicated, max_items_per_request
from ..port.connection import Exchange
from .refused_members import record_group_error
from .routing import Groups

TIMEOUT_S = 10.0
COMMIT_S = 15.0

# The first versions in which topics are named by id (KIP-848), and in which a fetch names several groups (KIP-709).
IDS_SINCE = 10
GROUPS_SINCE = 8
# In older versions a commit for an unknown group is answered ILLEGAL_GENERATION.
GROUP_MISSING_SINCE = 9

# All offsets of one request are one record batch, and cross to the Coordinator in one message.
MOST_OFFSETS = 20_000
MOST_BYTES = 8 * 1024 * 1024
# The most partitions that a Coordinator is asked about in one message.
FETCHED_AT_ONCE = 1_000
# After these errors librdkafka does not repeat an OffsetFetch, and never reads the partitions.
STALL_LIBRDKAFKA = (errors.NotCoordinatorError.code, errors.CoordinatorNotAvailableError.code)


def _require_topic(cluster: ClusterView, name: str, topic_id: str, version: int) -> Topic:
    if version >= IDS_SINCE:
        topic = cluster.image.topic_by_id(topic_id)
        if topic is None:
            raise errors.UnknownTopicIdError(f"there is no topic with id {topic_id}")
        return topic
    topic = cluster.image.topic(name)
    if topic is None:
        raise errors.UnknownTopicOrPartitionError(f"there is no topic {name!r}")
    return topic


Row = apis.OffsetCommitResponsePartition | apis.TxnOffsetCommitResponsePartition
Named = apis.OffsetFetchRequestTopic | apis.OffsetFetchRequestTopics


class ValidOffsets:
    """Collects the valid offsets of one request, and puts the error codes into the rows of its response."""

    def __init__(self, cluster: ClusterView, version: int, *, by_mirror: bool = False) -> None:
        self._cluster, self._version, self._by_mirror = cluster, version, by_mirror
        self._offsets: list[m.OffsetToCommit] = []
        self._rows: list[Row] = []
        self._size = 0
        # The errors of the whole commit, and of too large metadata.
        self.error_codes: set[int] = set()

    async def add_topic_offsets(
        self,
        name: str,
        topic_id: str,
        partitions: Sequence[apis.OffsetCommitRequestPartition | apis.TxnOffsetCommitRequestPartition],
        rows: Sequence[Row],
    ) -> None:
        """Take the offsets of one topic. An invalid offset gets its error code at once."""
        try:
            topic = _require_topic(self._cluster, name, topic_id, self._version)
        except errors.KafkaError as error:
            async for row in iter_yielding(rows):
                row.error_code = error.code
            return
        # A mirror moves back only offsets without a leader epoch. So each other commit in a copy gets the present one.
        stamps = not self._by_mirror and self._cluster.image.config_overrides("topic", topic.name).get(
            MARK, ""
        ) not in (
            "",
            RESTORE,
        )
        async for row, partition in iter_yielding(zip(rows, partitions, strict=True)):
            metadata = partition.committed_metadata or ""
            if partition.partition_index not in topic.partitions:
                row.error_code = errors.UnknownTopicOrPartitionError.code
            elif len(metadata) > self._cluster.config.groups.offset_metadata_max_bytes:
                row.error_code = errors.OffsetMetadataTooLargeError.code
                self.error_codes.add(row.error_code)
            else:
                self._rows.append(row)
                self._size += len(metadata) + len(topic.name)
                epoch = partition.committed_leader_epoch
                if stamps and epoch < 0:
                    epoch = topic.partitions[partition.partition_index].leader_epoch
                self._offsets.append(
                    m.OffsetToCommit(
                        topic=topic.name,
                        partition=partition.partition_index,
                        offset=partition.committed_offset,
                        leader_epoch=epoch,
                        metadata=metadata,
                        topic_id=topic.topic_id,
                        topic_partitions=len(topic.partitions),
                    )
                )

    def size_checked_offsets(self, group: str) -> list[m.OffsetToCommit]:
        """The valid offsets. Raises ``InvalidCommitOffsetSizeError`` if they do not fit into one batch."""
        # The key of each record has the group's id.
        if len(self._offsets) > MOST_OFFSETS or max(self._size, len(group.encode()) * len(self._offsets)) > MOST_BYTES:
            raise errors.InvalidCommitOffsetSizeError(f"{len(self._offsets)} offsets are too many for one commit")
        return self._offsets

    def set_error_codes(self, code: int, codes: Sequence[int] = ()) -> None:
        """Give all valid offsets this error code. If ``code`` is 0, each offset gets its own from ``codes``."""
        if code:
            self.error_codes.add(code)
        for row, error_code in zip(self._rows, [code] * len(self._rows) if code else codes, strict=True):
            row.error_code = error_code


async def offset_commit(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.OffsetCommitRequest
) -> apis.OffsetCommitResponse:
    """Handler of OffsetCommit: the valid offsets are committed atomically, each invalid one gets its error code."""
    version = exchange.header.api_version
    response = apis.OffsetCommitResponse(topics=[])
    commit = ValidOffsets(cluster, version, by_mirror=exchange.header.client_id == CLIENT_ID)
    async for asked in iter_yielding(request.topics):
        rows = [
            apis.OffsetCommitResponsePartition(partition_index=partition.partition_index)
            async for partition in iter_yielding(asked.partitions)
        ]
        response.topics.append(
            apis.OffsetCommitResponseTopic(name=asked.name, topic_id=asked.topic_id, partitions=rows)
        )
        await commit.add_topic_offsets(asked.name, asked.topic_id, asked.partitions, rows)
    try:
        message = m.CommitOffsets(
            group=request.group_id,
            generation=request.generation_id_or_member_epoch,
            member_id=request.member_id,
            instance_id=request.group_instance_id,
            offsets=commit.size_checked_offsets(request.group_id),
            quiet_ms=request.quiet_ms,
        )
        # Sent even without a valid offset: a commit counts as the member's heartbeat, and the group may refuse it.
        answer = await groups.call_coordinator(request.group_id, message, m.OffsetsCommitted, COMMIT_S)
        code = answer.code
        if code == errors.GroupIdNotFoundError.code and version < GROUP_MISSING_SINCE:
            code = errors.IllegalGenerationError.code
        commit.set_error_codes(code, answer.codes)
    except errors.KafkaError as error:
        commit.set_error_codes(error.code)
    for code in commit.error_codes:
        record_group_error(exchange.connection, COMMITS, request.group_id, code)
    return response


async def offset_fetch(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.OffsetFetchRequest
) -> apis.OffsetFetchResponse:
    """Handler of OffsetFetch: the Coordinator answers if one runs or a member asks, otherwise the group index.

    An error that would stall a consumer of librdkafka is raised, which closes the connection. librdkafka then looks up
    the coordinator, and asks again. Other clients need the error code for that.
    """
    response = await _build_offset_fetch_response(cluster, groups, request, exchange.header.api_version)
    # A consumer asks about one group, and names its partitions.
    code = response.groups[0].error_code if response.groups else response.error_code
    topics = request.groups[0].topics if request.groups else request.topics
    if code in STALL_LIBRDKAFKA and topics and exchange.connection.is_librdkafka:
        raise errors.for_code(code)("librdkafka must look up the group's coordinator again")
    return response


async def _build_offset_fetch_response(
    cluster: ClusterView, groups: Groups, request: apis.OffsetFetchRequest, version: int
) -> apis.OffsetFetchResponse:
    deadline = Deadline(TIMEOUT_S)
    if version >= GROUPS_SINCE:

        async def fetch_group(asked: apis.OffsetFetchRequestGroup) -> apis.OffsetFetchResponseGroup:
            return await _fetch_group_offsets(cluster, groups, asked, version, deadline, request.require_stable)

        return apis.OffsetFetchResponse(groups=await map_deduplicated(request.groups, fetch_group))
    message = m.FetchOffsets(group=request.group_id, partitions=None, require_stable=request.require_stable)
    try:
        found = await _request_offsets_by_topic(cluster, groups, message, request.topics, deadline)
    except errors.KafkaError as error:
        return apis.OffsetFetchResponse(
            error_code=error.code,
            topics=[
                apis.OffsetFetchResponseTopic(
                    name=topic.name,
                    partitions=[
                        # Some clients (aiokafka) look for an error only here. Without it they would start at offset 0.
                        apis.OffsetFetchResponsePartition(
                            partition_index=number, committed_offset=-1, error_code=error.code
                        )
                        async for number in iter_yielding(topic.partition_indexes)
                    ],
                )
                async for topic in iter_yielding(request.topics or [])
            ],
        )
    return apis.OffsetFetchResponse(
        topics=[
            apis.OffsetFetchResponseTopic(
                name=name,
                partitions=[
                    apis.OffsetFetchResponsePartition(
                        partition_index=offset.partition,
                        committed_offset=offset.offset,
                        committed_leader_epoch=offset.leader_epoch,
                        metadata=offset.metadata,
                        error_code=offset.code,
                    )
                    async for offset in iter_yielding(offsets)
                ],
            )
            async for name, offsets in iter_yielding(found.items())
        ]
    )


async def _request_offsets_by_topic(
    cluster: ClusterView, groups: Groups, message: m.FetchOffsets, topics: Sequence[Named] | None, deadline: Deadline
) -> dict[str, list[m.OffsetToCommit]]:
    """The offsets of these topics, or of all. Raises ``KafkaError``, also for an error code in the answer."""
    wanted = await _list_wanted_partitions(cluster, topics) if topics else []
    found: dict[str, list[m.OffsetToCommit]] = {}
    for at in range(0, len(wanted) or 1, FETCHED_AT_ONCE):
        piece = message if topics is None else replace(message, partitions=wanted[at : at + FETCHED_AT_ONCE])
        answer = await groups.fetch_committed_offsets(piece, deadline)
        if answer.code:
            raise errors.for_code(answer.code)(f"the offsets of {message.group}")
        offsets = answer.offsets
        if topics is None:
            offsets = await _add_gained_partitions(cluster.image, answer)
        elif answer.first_partitions and any(_is_beyond_topic(cluster.image, offset) for offset in offsets):
            # Another gateway may have told the client of the partition before this one has learnt of it.
            await cluster.confirmation.catch_up_metadata()
        async for some in iter_pieces(offsets):
            for offset in some:
                gained = _lacks_offset_in_gained_partition(cluster.image, answer.first_partitions, offset)
                found.setdefault(offset.topic, []).append(replace(offset, offset=0) if gained else offset)
    return found


async def _list_wanted_partitions(cluster: ClusterView, topics: Sequence[Named]) -> list[tuple[str, int]]:
    wanted = [
        (topic.name, number)
        async for topic in iter_yielding(topics)
        if topic.name
        async for number in iter_yielding(topic.partition_indexes)
    ]
    characters = sum([len(name) async for name, _ in iter_yielding(wanted)])
    if len(wanted) > max_items_per_request(cluster.config) or characters > MOST_BYTES:
        raise errors.InvalidRequestError(f"{len(wanted)} partitions of one group are too many, or their names too long")
    return wanted


def _is_beyond_topic(image: MetadataImage, offset: m.OffsetToCommit) -> bool:
    topic = image.topic(offset.topic)
    return topic is not None and offset.partition >= len(topic.partitions)


def _lacks_offset_in_gained_partition(image: MetadataImage, first: dict[str, int], offset: m.OffsetToCommit) -> bool:
    """Whether the group has no offset in this partition, which the topic has gained since the group's first commit.

    Such a partition begins at offset 0. With "no offset", most clients would skip its records so far.
    """
    topic = None if offset.code or offset.offset >= 0 else image.topic(offset.topic)
    return topic is not None and first.get(topic.topic_id, math.inf) <= offset.partition < len(topic.partitions)


async def _add_gained_partitions(image: MetadataImage, answer: m.OffsetsFetched) -> list[m.OffsetToCommit]:
    """All offsets of a group, and rows without an offset for the partitions that its topics have gained."""
    gained = {
        (topic.name, number)
        async for topic_id, count in iter_yielding(answer.first_partitions.items())
        if (topic := image.topic_by_id(topic_id)) is not None
        async for number in iter_yielding(range(count, len(topic.partitions)))
    }
    if not gained:
        return answer.offsets
    async for offset in iter_yielding(answer.offsets):
        gained.discard((offset.topic, offset.partition))
    rows = [m.OffsetToCommit(topic=name, partition=at, offset=-1) async for name, at in iter_yielding(sorted(gained))]
    return answer.offsets + rows


async def _fetch_group_offsets(
    cluster: ClusterView,
    groups: Groups,
    asked: apis.OffsetFetchRequestGroup,
    version: int,
    deadline: Deadline,
    require_stable: bool,
) -> apis.OffsetFetchResponseGroup:
    """The committed offsets of one group. Unknown topic ids get an error code.

    If topics are named by id, those that no longer exist are left out.
    """
    topics = asked.topics
    unknown: list[apis.OffsetFetchResponseTopics] = []
    if asked.topics is not None and version >= IDS_SINCE:
        topics = []
        async for asked_topic in iter_yielding(asked.topics):
            try:
                topics.append(
                    replace(asked_topic, name=_require_topic(cluster, "", asked_topic.topic_id, version).name)
                )
            except errors.UnknownTopicIdError as error:
                unknown.append(
                    apis.OffsetFetchResponseTopics(
                        topic_id=asked_topic.topic_id,
                        partitions=[
                            apis.OffsetFetchResponsePartitions(
                                partition_index=number, committed_offset=-1, error_code=error.code
                            )
                            async for number in iter_yielding(asked_topic.partition_indexes)
                        ],
                    )
                )
    message = m.FetchOffsets(
        group=asked.group_id,
        partitions=None,
        member_id=asked.member_id,
        member_epoch=asked.member_epoch,
        require_stable=require_stable,
    )
    try:
        found = await _request_offsets_by_topic(cluster, groups, message, topics, deadline)
    except errors.KafkaError as error:
        return apis.OffsetFetchResponseGroup(group_id=asked.group_id, topics=[], error_code=error.code)
    ids = {
        name: topic.topic_id async for name in iter_yielding(found) if (topic := cluster.image.topic(name)) is not None
    }
    return apis.OffsetFetchResponseGroup(
        group_id=asked.group_id,
        topics=[
            apis.OffsetFetchResponseTopics(
                name=name,
                topic_id=ids.get(name, apis.ZERO_UUID),
                partitions=[
                    apis.OffsetFetchResponsePartitions(
                        partition_index=offset.partition,
                        committed_offset=offset.offset,
                        committed_leader_epoch=offset.leader_epoch,
                        metadata=offset.metadata,
                        error_code=offset.code,
                    )
                    async for some in iter_pieces(offsets)
                    for offset in some
                ],
            )
            async for name, offsets in iter_yielding(found.items())
            if version < IDS_SINCE or name in ids
        ]
        + unknown,
    )


async def offset_delete(
    cluster: ClusterView, groups: Groups, exchange: Exchange, request: apis.OffsetDeleteRequest
) -> apis.OffsetDeleteResponse:
    """Handler of OffsetDelete (KIP-496): refused for topics the group subscribes to."""
    deadline = Deadline(TIMEOUT_S)
    response = apis.OffsetDeleteResponse(topics=[])
    wanted: list[tuple[str, int]] = []
    places: list[apis.OffsetDeleteResponsePartition] = []
    async for asked in iter_yielding(request.topics):
        topic = cluster.image.topic(asked.name)
        rows = [
            apis.OffsetDeleteResponsePartition(partition_index=partition.partition_index)
            async for partition in iter_yielding(asked.partitions)
        ]
        response.topics.append(apis.OffsetDeleteResponseTopic(name=asked.name, partitions=rows))
        async for row in iter_yielding(rows):
            if topic is None or row.partition_index not in topic.partitions:
                row.error_code = errors.UnknownTopicOrPartitionError.code
            else:
                wanted.append((asked.name, row.partition_index))
                places.append(row)
    try:
        if len(wanted) > MOST_OFFSETS:
            raise errors.InvalidCommitOffsetSizeError(f"{len(wanted)} offsets are too many for one request")
        described = await groups.query_coordinator_or_index(
            request.group_id, m.DescribeGroup(group=request.group_id), m.GroupDescribed, deadline
        )
        if described.code == errors.GroupIdNotFoundError.code:
            raise errors.GroupIdNotFoundError(f"there is no group {request.group_id!r}")
        message = m.DeleteOffsets(group=request.group_id, partitions=wanted)
        answer = await groups.call_coordinator(request.group_id, message, m.OffsetsDeleted, COMMIT_S)
    except errors.KafkaError as error:
        return apis.OffsetDeleteResponse(error_code=error.code)
    if answer.code:
        return apis.OffsetDeleteResponse(error_code=answer.code)
    async for row, code in iter_yielding(zip(places, answer.codes, strict=True)):
        row.error_code = code
    return response

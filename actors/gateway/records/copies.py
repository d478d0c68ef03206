"""CopyRecords (32000): a mirror or a restore appends batches at the offsets which they have in another log."""

from __future__ import annotations

from functools import partial

from logeion.log.batches.copies import split_into_appends
from logeion.wire import apis, errors
from logeion.wire.copies import MIRROR_VERSION

from ... import messages as m
from ...runtime.cluster.cluster_view import ClusterView
from ..core.requests import Deadline, map_concurrently, truncated_error_message
from ..port.connection import Exchange
from .leader_requests import call_partition_leader
from .partitions import Partitions

# No mark is longer.
NAME_MAX = 249


async def copy_records(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.CopyRecordsRequest
) -> apis.CopyRecordsResponse:
    """Handler of CopyRecords: answers each partition's end once that is committed."""
    deadline = Deadline.from_request_timeout(request.timeout_ms)

    async def validate_and_copy(asked: apis.PartitionCopy) -> apis.PartitionCopied:
        try:
            if not cluster.image.features.get(MIRROR_VERSION):
                raise errors.UnsupportedVersionError(f"upgrade all nodes, then finalise {MIRROR_VERSION}=1")
            if len(request.mirror) > NAME_MAX:
                raise errors.InvalidRequestError(f"a mirror's name has at most {NAME_MAX} characters")
            return await _copy_to_partition(partitions, exchange, request.mirror, asked, deadline)
        except errors.KafkaError as error:
            return apis.PartitionCopied(
                topic_id=asked.topic_id,
                partition=asked.partition,
                error_code=error.code,
                error_message=truncated_error_message(error),
            )

    return apis.CopyRecordsResponse(partitions=await map_concurrently(request.partitions, validate_and_copy))


async def _copy_to_partition(
    partitions: Partitions, exchange: Exchange, mirror: str, asked: apis.PartitionCopy, deadline: Deadline
) -> apis.PartitionCopied:
    topic_id, index = asked.topic_id, asked.partition
    result = apis.PartitionCopied(topic_id=topic_id, partition=index, end=asked.expected_end)

    def make_append_request(pad_to: int, epoch: int) -> m.AppendCopy:
        timeout_ms = int(deadline.remaining_s * 1000)
        return m.AppendCopy(epoch=epoch, mirror=mirror, expected_end=result.end, pad_to=pad_to, timeout_ms=timeout_ms)

    def make_find_offset_request(epoch: int) -> m.FindOffset:
        return m.FindOffset(epoch=epoch, timestamp=m.PADDED_TO)

    def make_trim_request(epoch: int) -> m.TrimLog:
        return m.TrimLog(epoch=epoch, offset=asked.trim_to)

    # The request's bytes go with its connection, and a lane may send later than that.
    for records, pad_to in split_into_appends(bytes(asked.records), asked.expected_end, asked.pad_to):
        if not deadline.remaining_s:
            raise errors.RequestTimedOutError("the request's time is over: ask for the log's end, and go on from there")
        reply = await call_partition_leader(
            partitions,
            topic_id,
            index,
            partial(make_append_request, pad_to),
            m.Appended,
            deadline,
            [records] if records else [],
        )
        offsets = reply.base_offset - result.end
        result.start, result.end = reply.log_start, reply.base_offset
        if reply.differs:
            found = await call_partition_leader(
                partitions, topic_id, index, make_find_offset_request, m.OffsetFound, deadline
            )
            result.padded_to = min(found.offset, result.end)
            return result
        partitions.traffic[topic_id].bytes_in += len(records)
        if records:
            partitions.outcomes.record_append(exchange, topic_id, offsets, len(records))
    if asked.trim_to > result.start:
        result.start = (
            await call_partition_leader(partitions, topic_id, index, make_trim_request, m.LogTrimmed, deadline)
        ).low_watermark
    result.matched = True
    return result

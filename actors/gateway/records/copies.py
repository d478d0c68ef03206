"""CopyRecords (32000): a mirror or a restore appends batches at the offsets which they have in another log."""

from __future__ import annotations

from functools import partial

from logeion.log.batches.copies import steps
from logeion.wire import apis, errors
from logeion.wire.copies import MIRROR_VERSION

from ... import messages as m
from ...runtime.cluster.cluster_view import ClusterView
from ..core.requests import Deadline, each, error_text
from ..port.connection import Exchange
from .leader_requests import ask_partition
from .partitions import Partitions

# No mark is longer.
NAME_MAX = 249


async def copy_records(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.CopyRecordsRequest
) -> apis.CopyRecordsResponse:
    """Handler of CopyRecords: answers each partition's end once that is committed."""
    deadline = Deadline.of_request(request.timeout_ms)

    async def copy(asked: apis.PartitionCopy) -> apis.PartitionCopied:
        try:
            if not cluster.image.features.get(MIRROR_VERSION):
                raise errors.UnsupportedVersionError(f"upgrade all nodes, then finalise {MIRROR_VERSION}=1")
            if len(request.mirror) > NAME_MAX:
                raise errors.InvalidRequestError(f"a mirror's name has at most {NAME_MAX} characters")
            return await _copy(partitions, exchange, request.mirror, asked, deadline)
        except errors.KafkaError as error:
            return apis.PartitionCopied(
                topic_id=asked.topic_id,
                partition=asked.partition,
                error_code=error.code,
                error_message=error_text(error),
            )

    return apis.CopyRecordsResponse(partitions=await each(request.partitions, copy))


async def _copy(
    partitions: Partitions, exchange: Exchange, mirror: str, asked: apis.PartitionCopy, deadline: Deadline
) -> apis.PartitionCopied:
    topic_id, index = asked.topic_id, asked.partition
    result = apis.PartitionCopied(topic_id=topic_id, partition=index, end=asked.expected_end)

    def append(pad_to: int, epoch: int) -> m.AppendCopy:
        timeout_ms = int(deadline.left * 1000)
        return m.AppendCopy(epoch=epoch, mirror=mirror, expected_end=result.end, pad_to=pad_to, timeout_ms=timeout_ms)

    def find(epoch: int) -> m.FindOffset:
        return m.FindOffset(epoch=epoch, timestamp=m.PADDED_TO)

    def trim(epoch: int) -> m.TrimLog:
        return m.TrimLog(epoch=epoch, offset=asked.trim_to)

    # The request's bytes go with its connection, and a lane may send later than that.
    for records, pad_to in steps(bytes(asked.records), asked.expected_end, asked.pad_to):
        if not deadline.left:
            raise errors.RequestTimedOutError("the request's time is over: ask for the log's end, and go on from there")
        reply = await ask_partition(
            partitions, topic_id, index, partial(append, pad_to), m.Appended, deadline, [records] if records else []
        )
        offsets = reply.base_offset - result.end
        result.start, result.end = reply.log_start, reply.base_offset
        if reply.differs:
            found = await ask_partition(partitions, topic_id, index, find, m.OffsetFound, deadline)
            result.padded_to = min(found.offset, result.end)
            return result
        partitions.traffic[topic_id].bytes_in += len(records)
        if records:
            partitions.outcomes.note_append(exchange, topic_id, offsets, len(records))
    if asked.trim_to > result.start:
        result.start = (await ask_partition(partitions, topic_id, index, trim, m.LogTrimmed, deadline)).low_watermark
    result.matched = True
    return result

"""CopyRecords, Logeion's own request that appends batches at the offsets which they have in another log."""

from __future__ import annotations

from ..fields import ZERO_UUID, Bool, Int16, Int32, Int64, Records, String, Struct, Uuid

COPY_RECORDS = 32_000


class PartitionCopy(Struct):
    """An element of ``CopyRecordsRequest.partitions``. Nothing changes unless the log ends at ``expected_end``.

    ``records`` are whole batches in order, none of which has a record below ``expected_end``. Afterwards the log ends
    at ``pad_to`` or later, and starts at ``trim_to`` or later. An ``expected_end`` of -1 only asks.
    """

    topic_id: Uuid = ZERO_UUID
    partition: Int32 = 0
    expected_end: Int64 = -1
    records: Records = b""
    pad_to: Int64 = 0
    trim_to: Int64 = 0


class CopyRecordsRequest(Struct):
    """Key 32000, version 0, flexible. Each topic's ``logeion.mirror`` must equal ``mirror``."""

    mirror: String = ""
    timeout_ms: Int32 = 0
    partitions: list[PartitionCopy] = []


class PartitionCopied(Struct):
    """An element of ``CopyRecordsResponse.partitions``. After an error the log may have some of the first batches.

    Without an error, the log reaches from ``start`` to ``end`` and is committed. ``matched``: it ended at
    ``expected_end``, and all is done. Otherwise ``padded_to`` is told: below that offset the log has only padding.
    """

    topic_id: Uuid = ZERO_UUID
    partition: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    matched: Bool = False
    start: Int64 = -1
    end: Int64 = -1
    padded_to: Int64 = -1


class CopyRecordsResponse(Struct):
    """Key 32000, version 0, flexible. The partitions have the order of the request."""

    throttle_time_ms: Int32 = 0
    partitions: list[PartitionCopied] = []

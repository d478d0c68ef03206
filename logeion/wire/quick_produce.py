"""The quick codec of Produce (see ``quick``). One tree of objects is the request, and then its response."""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, final

from .apis import BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint
from .buffers import Buffer
from .fields import ZERO_UUID
from .native import mypyc_attr
from .quick import UNUSUAL, Cursor, Pieces, QuickResponse, encode_length, encode_topic_name_or_id

# The first versions with the log's start, with the errors of records, flexible, and with topic ids.
LOG_START_SINCE: Final = 5
RECORD_ERRORS_SINCE: Final = 8
FLEXIBLE_SINCE: Final = 9
IDS_SINCE: Final = 13

# Index, error code, base offset, append time, log start. Then come no errors of records, no message, and no tags.
_pack_outcome: Final[Callable[[int, int, int, int, int], bytes]] = struct.Struct(">ihqqq").pack
_FLEXIBLE_REST: Final = b"\1\0\0"
_OLD_REST: Final = b"\0\0\0\0\xff\xff"
_pack_throttle: Final[Callable[[int], bytes]] = struct.Struct(">i").pack

# These lists are replaced, and never changed.
_NO_ERRORS: Final[list[BatchIndexAndErrorMessage]] = []
_NO_ENDPOINTS: Final[list[NodeEndpoint]] = []


@mypyc_attr(acyclic=True)
@final
class ProducedBatch:
    """One partition's ``records``, and the fields of its ``PartitionProduceResponse``."""

    def __init__(self, index: int, records: bytes | memoryview) -> None:
        self.index: int = index
        self.records: bytes | memoryview = records
        self.error_code: int = 0
        self.base_offset: int = 0
        self.log_append_time_ms: int = -1
        self.log_start_offset: int = -1
        self.record_errors: list[BatchIndexAndErrorMessage] = _NO_ERRORS
        self.error_message: str | None = None
        self.current_leader: LeaderIdAndEpoch | None = None


@mypyc_attr(acyclic=True)
@final
class ProducedTopic:
    """The fields of a ``TopicProduceResponse``."""

    def __init__(self, name: str, topic_id: str) -> None:
        self.name: str = name
        self.topic_id: str = topic_id
        self.partition_responses: list[ProducedBatch] = []
        # The name and the number of partitions as the request has them, and the response too; empty if not known.
        self.head: bytes = b""


@mypyc_attr(acyclic=True)
@final
class Produce(QuickResponse):
    """The fields of a ``ProduceRequest`` but for its topics, and those of a ``ProduceResponse``."""

    def __init__(self, transactional_id: str | None, acks: int, timeout_ms: int) -> None:
        self.transactional_id: str | None = transactional_id
        self.acks: int = acks
        self.timeout_ms: int = timeout_ms
        self.responses: list[ProducedTopic] = []
        self.throttle_time_ms: int = 0
        self.node_endpoints: list[NodeEndpoint] = _NO_ENDPOINTS

    def _encode_frame(self, version: int, correlation_id: int) -> list[Buffer] | None:
        if version < LOG_START_SINCE or self.node_endpoints:
            return None
        flexible, by_id = version >= FLEXIBLE_SINCE, version >= IDS_SINCE
        rest = _FLEXIBLE_REST if flexible else _OLD_REST if version >= RECORD_ERRORS_SINCE else b""
        tags = b"\0" if flexible else b""
        pieces = Pieces()
        pieces.add_bytes(encode_length(len(self.responses), flexible))
        for topic in self.responses:
            if topic.head:
                pieces.add_bytes(topic.head)
            else:
                pieces.add_bytes(encode_topic_name_or_id(topic.topic_id if by_id else topic.name, by_id, flexible))
                pieces.add_bytes(encode_length(len(topic.partition_responses), flexible))
            for batch in topic.partition_responses:
                # Only an error sets the other fields.
                if batch.error_code:
                    return None
                pieces.add_bytes(
                    _pack_outcome(batch.index, 0, batch.base_offset, batch.log_append_time_ms, batch.log_start_offset)
                )
                pieces.add_bytes(rest)
            pieces.add_bytes(tags)
        pieces.add_bytes(_pack_throttle(self.throttle_time_ms) if self.throttle_time_ms else b"\0\0\0\0")
        pieces.add_bytes(tags)
        return pieces.build_frame(correlation_id, flexible)


def try_decode_produce_request(data: bytes, at: int, version: int, elements_max: int) -> Produce | None:
    """The request whose body begins at this position; None unless it is usual, and has no more array elements."""
    cursor = Cursor(data, at, version >= FLEXIBLE_SINCE, elements_max)
    try:
        request = Produce(cursor.read_nullable_string(), cursor.read_int16(), cursor.read_int32())
        for _ in range(cursor.read_array_length()):
            begin = cursor.at
            topic = (
                ProducedTopic("", cursor.read_uuid())
                if version >= IDS_SINCE
                else ProducedTopic(cursor.read_string(), ZERO_UUID)
            )
            count = cursor.read_array_length()
            topic.head = data[begin : cursor.at]
            for _ in range(count):
                topic.partition_responses.append(ProducedBatch(cursor.read_int32(), cursor.read_records()))
                cursor.expect_no_tagged_fields()
            cursor.expect_no_tagged_fields()
            request.responses.append(topic)
        cursor.expect_no_tagged_fields()
    except UNUSUAL:
        return None
    return request

"""The quick codec of Fetch (see ``quick``)."""

from __future__ import annotations

import struct
from collections.abc import Callable, Generator
from typing import ClassVar, Final, final

from .apis import AbortedTransaction, FetchRequest, LeaderIdAndEpoch, NodeEndpoint
from .buffers import Buffer
from .fields import ZERO_UUID
from .native import mypyc_attr
from .quick import UNUSUAL, Cursor, Pieces, QuickResponse, encode_length, encode_topic_name_or_id

# The first versions with racks, flexible, with topic ids, and without the replica's id.
RACKS_SINCE: Final = 11
FLEXIBLE_SINCE: Final = 12
IDS_SINCE: Final = 13
NO_REPLICA_SINCE: Final = 15

# Partition, leader epoch, offset and the most bytes. The fields between these are only those of followers.
_OLD_ASKED: Final = struct.Struct(">iiq8xi")
_FLEXIBLE_ASKED: Final = struct.Struct(">iiq12xi")
_Unpack = Callable[[bytes, int], tuple[int, int, int, int]]
_unpack_old: Final[_Unpack] = _OLD_ASKED.unpack_from
_unpack_flexible: Final[_Unpack] = _FLEXIBLE_ASKED.unpack_from
_OLD_BYTES: Final[int] = _OLD_ASKED.size
_FLEXIBLE_BYTES: Final[int] = _FLEXIBLE_ASKED.size

_pack_head: Final[Callable[[int, int, int], bytes]] = struct.Struct(">ihi").pack
# Index, error code, high watermark, last stable offset, log start, the length of an empty list, and the replica.
_Pack = Callable[[int, int, int, int, int, int, int], bytes]
_pack_old: Final[_Pack] = struct.Struct(">ihqqqii").pack
_pack_flexible: Final[_Pack] = struct.Struct(">ihqqqBi").pack

# These lists are replaced, and never changed.
_NONE_ABORTED: Final[list[AbortedTransaction]] = []
_NO_ENDPOINTS: Final[list[NodeEndpoint]] = []


@mypyc_attr(acyclic=True)
@final
class AskedPartition:
    """The fields of a ``FetchPartition`` that count for a consumer."""

    def __init__(self, partition: int, current_leader_epoch: int, fetch_offset: int, partition_max_bytes: int) -> None:
        self.partition: int = partition
        self.current_leader_epoch: int = current_leader_epoch
        self.fetch_offset: int = fetch_offset
        self.partition_max_bytes: int = partition_max_bytes


@mypyc_attr(acyclic=True)
@final
class Fetch:
    """The fields of a ``FetchRequest`` that count for a consumer. Each topic has its name or id, by the version."""

    def __init__(
        self, max_wait_ms: int, min_bytes: int, max_bytes: int, isolation_level: int, session_id: int, epoch: int
    ) -> None:
        self.max_wait_ms: int = max_wait_ms
        self.min_bytes: int = min_bytes
        self.max_bytes: int = max_bytes
        self.isolation_level: int = isolation_level
        self.session_id: int = session_id
        self.session_epoch: int = epoch
        self.topics: list[tuple[str, list[AskedPartition]]] = []
        self.forgotten: list[tuple[str, list[int]]] = []
        self.rack_id: str = ""


def convert_fetch_request(request: FetchRequest, version: int) -> Fetch:
    """What ``try_decode_fetch_request`` would make of a request that the generated decoder has read."""
    steps = convert_fetch_in_steps(request, version)
    try:
        while True:
            next(steps)
    except StopIteration as end:
        fetch: Fetch = end.value
        return fetch


def convert_fetch_in_steps(request: FetchRequest, version: int) -> Generator[None, None, Fetch]:
    """``convert_fetch_request`` as a generator that yields before each topic and each partition."""
    fetch = Fetch(
        request.max_wait_ms,
        request.min_bytes,
        request.max_bytes,
        request.isolation_level,
        request.session_id,
        request.session_epoch,
    )
    by_id = version >= IDS_SINCE
    for topic in request.topics:
        yield
        asked: list[AskedPartition] = []
        for part in topic.partitions:
            yield
            asked.append(
                AskedPartition(part.partition, part.current_leader_epoch, part.fetch_offset, part.partition_max_bytes)
            )
        fetch.topics.append((topic.topic_id if by_id else topic.topic, asked))
    for gone in request.forgotten_topics_data:
        yield
        fetch.forgotten.append((gone.topic_id if by_id else gone.topic, gone.partitions))
    fetch.rack_id = request.rack_id
    return fetch


def try_decode_fetch_request(data: bytes, at: int, version: int, elements_max: int) -> Fetch | None:
    """The request whose body begins at this position; None unless it is usual, and has no more array elements."""
    if version < RACKS_SINCE:
        return None
    flexible, by_id = version >= FLEXIBLE_SINCE, version >= IDS_SINCE
    unpack, size = (_unpack_flexible, _FLEXIBLE_BYTES) if flexible else (_unpack_old, _OLD_BYTES)
    cursor = Cursor(data, at, flexible, elements_max)
    try:
        if version < NO_REPLICA_SINCE:
            cursor.skip(4)
        fetch = Fetch(
            cursor.read_int32(),
            cursor.read_int32(),
            cursor.read_int32(),
            cursor.read_int8(),
            cursor.read_int32(),
            cursor.read_int32(),
        )
        for _ in range(cursor.read_array_length()):
            name = cursor.read_uuid() if by_id else cursor.read_string()
            asked: list[AskedPartition] = []
            for _ in range(cursor.read_array_length()):
                partition, epoch, offset, most = unpack(data, cursor.skip(size))
                asked.append(AskedPartition(partition, epoch, offset, most))
                cursor.expect_no_tagged_fields()
            cursor.expect_no_tagged_fields()
            fetch.topics.append((name, asked))
        for _ in range(cursor.read_array_length()):
            name = cursor.read_uuid() if by_id else cursor.read_string()
            fetch.forgotten.append((name, [cursor.read_int32() for _ in range(cursor.read_array_length())]))
            cursor.expect_no_tagged_fields()
        fetch.rack_id = cursor.read_string()
        cursor.expect_no_tagged_fields()
    except UNUSUAL:
        return None
    return fetch


@mypyc_attr(acyclic=True)
@final
class FetchedPartition:
    """The fields of a ``PartitionData``."""

    # Only followers are told these.
    diverging_epoch: ClassVar[None] = None
    snapshot_id: ClassVar[None] = None

    def __init__(self, partition_index: int) -> None:
        self.partition_index: int = partition_index
        self.error_code: int = 0
        self.high_watermark: int = -1
        self.last_stable_offset: int = -1
        self.log_start_offset: int = -1
        self.current_leader: LeaderIdAndEpoch | None = None
        self.aborted_transactions: list[AbortedTransaction] = _NONE_ABORTED
        self.preferred_read_replica: int = -1
        self.records: Buffer = b""


@mypyc_attr(acyclic=True)
@final
class FetchedTopic:
    """The fields of a ``FetchableTopicResponse``. ``name`` is the topic's id if ``by_id``."""

    def __init__(self, name: str, by_id: bool) -> None:
        self.topic: str = "" if by_id else name
        self.topic_id: str = name if by_id else ZERO_UUID
        self.partitions: list[FetchedPartition] = []


@mypyc_attr(acyclic=True)
@final
class Fetched(QuickResponse):
    """The fields of a ``FetchResponse``."""

    def __init__(self, error_code: int = 0) -> None:
        self.throttle_time_ms: int = 0
        self.error_code: int = error_code
        self.session_id: int = 0
        self.responses: list[FetchedTopic] = []
        self.node_endpoints: list[NodeEndpoint] = _NO_ENDPOINTS

    def _encode_frame(self, version: int, correlation_id: int) -> list[Buffer] | None:
        if version < RACKS_SINCE or self.node_endpoints:
            return None
        flexible, by_id = version >= FLEXIBLE_SINCE, version >= IDS_SINCE
        pack, tags = (_pack_flexible, b"\0") if flexible else (_pack_old, b"")
        pieces = Pieces()
        pieces.add_bytes(_pack_head(self.throttle_time_ms, self.error_code, self.session_id))
        pieces.add_bytes(encode_length(len(self.responses), flexible))
        for topic in self.responses:
            pieces.add_bytes(encode_topic_name_or_id(topic.topic_id if by_id else topic.topic, by_id, flexible))
            pieces.add_bytes(encode_length(len(topic.partitions), flexible))
            for result in topic.partitions:
                if result.aborted_transactions or result.current_leader is not None:
                    return None
                pieces.add_bytes(
                    pack(
                        result.partition_index,
                        result.error_code,
                        result.high_watermark,
                        result.last_stable_offset,
                        result.log_start_offset,
                        1 if flexible else 0,
                        result.preferred_read_replica,
                    )
                )
                pieces.add_bytes(encode_length(len(result.records), flexible))
                pieces.add_records(result.records)
                pieces.add_bytes(tags)
            pieces.add_bytes(tags)
        pieces.add_bytes(tags)
        return pieces.build_frame(correlation_id, flexible)

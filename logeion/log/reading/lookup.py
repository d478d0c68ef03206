"""The search for an offset by timestamp.

The time index narrows the search by timestamp to a few batches, and only the right one is decoded.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import islice

from logeion.wire.batch import BatchHeader, verify_crc
from logeion.wire.errors import CorruptMessageError
from logeion.wire.spans import iter_record_pages

from ..batches.bodies import UNREADABLE, check_record_count, with_decompressed_body
from ..disk.segment import Segment
from ..disk.store import DamageError
from ..formats import index as indexes
from ..formats.names import LOG, TIME_INDEX
from ..log import Log
from ..steps import Steps

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL = -1, -2, -3, -4

# The headers of batches that one step reads.
HEADERS = 64

Found = tuple[int, int, int]


def find_offset_by_timestamp(log: Log, timestamp: int) -> Steps[Found | None]:
    """(offset, timestamp, leader epoch) of the first record not older than ``timestamp``; None if there is none.

    Only local records below the high watermark count. Special values: -1 the high watermark, -2 the log start, -3 the
    newest record, -4 the local start; -5 and -6 find nothing (KIP-33, KIP-79, KIP-734). Between the steps the log may
    grow, rest, lose old records and be compacted. Raises ``StorageError``.
    """
    if timestamp == LATEST:
        return log.high_watermark, -1, log.leader_epoch_cache.epoch_at(log.high_watermark)
    if timestamp in (EARLIEST, EARLIEST_LOCAL):
        start = log.start_offset if timestamp == EARLIEST else log.local_start_offset
        return start, -1, log.leader_epoch_cache.epoch_at(start)
    if timestamp == MAX_TIMESTAMP:
        return (yield from _find_max_timestamp(log))
    return None if timestamp < 0 else (yield from _find_first_record_since(log, timestamp))


def timestamp_at_offset(log: Log, offset: int) -> int:
    """The time of the first local batch of records from this offset on; -1 if none is near. Raises ``StorageError``.

    Only headers are read. So the result is the batch's newest timestamp.
    """
    log.segment_files.ownership.check_current_thread()
    for batch in islice(_batches_since_timestamp(log, 0, offset), HEADERS):
        if batch is not None and not batch[2].is_control:
            return batch[2].max_timestamp
    return -1


def _find_max_timestamp(log: Log) -> Steps[Found | None]:
    newest, offset = -1, 0
    for segment in list(log.segments.values()):
        if log.segments.get(segment.base) is not segment:
            return (yield from _scan_for_max_timestamp(log))
        if segment.base < log.high_watermark and segment.size:
            newest, offset = max((newest, offset), (segment.max_timestamp_and_offset()[0], segment.base))
        yield None
    if newest < 0:
        return None
    # The newest record may lie above the high watermark or below the log start. Then the batches between are searched.
    return (yield from _find_first_record_since(log, newest, offset)) or (yield from _scan_for_max_timestamp(log))


def _scan_for_max_timestamp(log: Log) -> Steps[Found | None]:
    newest, offset = -1, 0
    for batch in _batches_since_timestamp(log, 0, 0):
        if batch is not None and batch[2].max_timestamp > newest:
            newest, offset = batch[2].max_timestamp, batch[2].base_offset
        yield None
    return None if newest < 0 else (yield from _find_first_record_since(log, newest, offset))


def _find_first_record_since(log: Log, timestamp: int, begin: int = 0) -> Steps[Found | None]:
    """The first committed record that is not older, in the batches from offset ``begin`` on."""
    for batch in _batches_since_timestamp(log, timestamp, begin):
        if batch is not None:
            data, header = read_batch(*batch), batch[2]
            try:
                check_record_count(header, log.config)
                found = yield from with_decompressed_body(
                    data, header, log.config, partial(_find_record_in_body, log, header, timestamp)
                )
            except UNREADABLE:
                # Batches are appended unread, so this is the producer's fault. A reader that starts at the batch's
                # first offset misses no record that is new enough.
                found = max(header.base_offset, log.start_offset), header.max_timestamp, header.leader_epoch
            if found is not None:
                return found if found[0] < log.high_watermark else None
        yield None
    return None


def _batches_since_timestamp(
    log: Log, timestamp: int, offset: int
) -> Iterator[tuple[Segment, int, BatchHeader] | None]:
    """The committed batches from ``offset`` on that have a record that is not older; None after other work.

    The log may change between two items, so no file stays open, and a segment that was replaced is found again.
    """
    end = log.high_watermark
    while (offset := max(offset, log.local_start_offset)) < end:
        segment = log.segments.peekitem(max(log.segments.bisect_right(offset) - 1, 0))[1]
        after = end if segment is log.active_segment else log.segment_files.end_offset_of(segment)
        for position, header in _headers_from_timestamp(segment, timestamp, offset):
            if header.base_offset >= end:
                return
            # A batch that compaction has emptied keeps its time, but holds no record to be found.
            yield (segment, position, header) if header.count and header.max_timestamp >= timestamp else None
            offset = header.next_offset
            if log.segments.get(segment.base) is not segment:
                break
        else:
            offset = after
            yield None


def _headers_from_timestamp(segment: Segment, timestamp: int, begin: int) -> Iterator[tuple[int, BatchHeader]]:
    if segment.max_timestamp_and_offset()[0] < timestamp:
        return
    if segment.time_count:
        with segment.open_for_reading(TIME_INDEX) as fd:
            # No record at or before the entry's offset is newer than the entry, so the search can begin there.
            read = partial(segment.store.files.read_exactly, fd)
            entry = indexes.floor_entry(read, indexes.TIME_ENTRY, segment.time_count, timestamp - 1)
        if entry is not None:
            begin = max(begin, segment.base + entry[1])
    start = segment.locate_batch(max(begin, segment.base))
    some = [] if start is None else [start]
    most = 1
    while some:
        yield from some
        some = list(islice(segment.walk_batches(some[-1][0] + some[-1][1].size), most))
        most = min(2 * most, HEADERS)


def _find_record_in_body(log: Log, header: BatchHeader, timestamp: int, body: memoryview) -> Steps[Found | None]:
    for page in iter_record_pages(body, header):
        for delta, when, _, _, _, _ in page:
            if when >= timestamp and log.start_offset <= header.base_offset + delta <= header.last_offset:
                return header.base_offset + delta, when, header.leader_epoch
        yield None
    return None


def read_batch(segment: Segment, position: int, header: BatchHeader) -> bytes:
    """One whole batch. Raises ``StorageError``, also if the CRC is wrong."""
    data = segment.read(position, header.size)
    check_batch_crc(segment, position, header, data)
    return data


def check_batch_crc(segment: Segment, position: int, header: BatchHeader, data: bytes) -> None:
    """Raise ``DamageError`` if the CRC of this stored batch is wrong."""
    try:
        verify_crc(data, header)
    except CorruptMessageError as error:
        path = segment.store.file_path(segment.name + LOG)
        raise DamageError(f"{path} is damaged at byte {position}: {error}", path) from error

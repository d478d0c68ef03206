"""The search for records in one log, forward or backward, within a budget. Blocking."""

from __future__ import annotations

import bisect
import codecs
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from logeion.admin_api.selection import Whole, count_record_bytes, schema_framed_parts
from logeion.admin_api.shapes import Found, Search, Shown, ShownRecord
from logeion.log.reading.view import ByteRange
from logeion.wire.batch import BatchHeader, read_header, verify_crc
from logeion.wire.errors import LogeionError, OversizedError
from logeion.wire.records import Record, decode_batch_records

# The budget of one request in bytes of records. Each record and each batch counts as some further bytes.
BUDGET, RECORD_COST, BATCH_COST = 16 * 2**20, 256, 4096
# A larger batch is not unpacked.
BATCH_BYTES_MAX, BATCH_RECORDS_MAX, BATCH_HEADERS_MAX = 32 * 2**20, 200_000, 200_000
# A record is shown with one header for each HEADER_COST bytes of ``Search.cut``.
HEADER_COST, HEADERS_MAX, HEADER_BYTES_MAX = 64, 200, 4096

BatchAt = Callable[[int], ByteRange | None]
"""The committed batch that has this offset, else the next batch; None behind the last one."""
Fate = Callable[[ByteRange, BatchHeader], str]
"""What has become of a batch's transaction."""


def begin_search(wanted: Search) -> Found:
    """The result before any offset is searched."""
    return Found(
        low=wanted.low,
        high=wanted.high,
        by_field=bool(wanted.field),
        by_text=True,
        by_selection=True,
        by_decoded_key=True,
    )


def search_records(batch_at: BatchAt, fate: Fate, wanted: Search, found: Found | None = None) -> Found:
    """Search until the limit, the budget or the offsets are used up. Raises what ``batch_at`` raises, ``OSError``.

    After an error of ``batch_at``, another call with the same ``found`` goes on from there.
    """
    found = found or begin_search(wanted)
    budget = BUDGET * wanted.share
    while found.low < found.high and not _has_reached_limit(found, wanted) and budget > 0:
        batch = _last_batch_in_range(batch_at, found.low, found.high) if wanted.backward else batch_at(found.low)
        if batch is None:
            _mark_range_searched(found, wanted, found.low, found.high)
            break
        try:
            budget -= BATCH_COST + _search_batch(batch, fate, wanted, found)
        finally:
            batch.release()
    return found


def _has_reached_limit(found: Found, wanted: Search) -> bool:
    return len(found.records) - found.unsure >= wanted.limit or 0 < wanted.undecided_max <= found.unsure


def _last_batch_in_range(batch_at: BatchAt, low: int, high: int) -> ByteRange | None:
    """The last batch with offsets in this range. Compaction may have left a gap of any length before ``high``."""

    def is_past_range(offset: int) -> bool:
        batch = batch_at(offset)
        if batch is not None:
            batch.release()
        return batch is None or batch.first_offset >= high

    end = low + bisect.bisect_left(range(low, high), True, key=is_past_range) if is_past_range(high - 1) else high
    return batch_at(end - 1) if end > low else None


def _mark_range_searched(found: Found, wanted: Search, first: int, end: int) -> None:
    if wanted.backward:
        found.high = max(found.low, min(found.high, first))
    else:
        found.low = min(found.high, max(found.low, end))


def _search_batch(batch: ByteRange, fate: Fate, wanted: Search, found: Found) -> int:
    """Add the batch's matching records; returns the cost."""
    header = read_header(batch.file.read(min(batch.size, 128), batch.position))
    try:
        records = decode_batch(_read_whole_batch(batch), header)
    except LogeionError as error:
        offset = header.base_offset if wanted.backward else header.last_offset
        note = f"offsets {header.base_offset} to {header.last_offset} cannot be shown: {error}"
        found.records.append(
            ShownRecord(partition=wanted.partition, offset=offset, timestamp=header.max_timestamp, note=note)
        )
        _mark_range_searched(found, wanted, header.base_offset, header.next_offset)
        return BUDGET
    transaction = fate(batch, header) if header.is_transactional else ""
    if header.is_control:
        is_hidden = wanted.committed or wanted.has_content_filter
    else:
        is_hidden = wanted.committed and transaction == "aborted"
    may_match = partial(
        wanted.may_match,
        decodes_key=wanted.decodes_key,
        decodes_text=bool(wanted.undecided_max),
        decodes_field=bool(wanted.whole_bytes),
    )
    low, high = found.low, found.high
    in_range = [record for record in (reversed(records) if wanted.backward else records) if low <= record.offset < high]
    for record in filter(may_match, () if is_hidden else wanted.narrow_unless_framed(in_range)):
        if not _add_record(record, _format_record(record, header, transaction, wanted), wanted, found):
            # This record is the first of the next search.
            found.searched += in_range.index(record)
            _mark_range_searched(found, wanted, record.offset + 1, record.offset)
            return BUDGET
        if _has_reached_limit(found, wanted):
            found.searched += in_range.index(record) + 1
            _mark_range_searched(found, wanted, record.offset, record.offset + 1)
            return BUDGET
    found.searched += len(in_range)
    _mark_range_searched(found, wanted, header.base_offset, header.next_offset)
    return RECORD_COST * len(records) + sum(
        [HEADER_COST * len(record.headers) + count_record_bytes(record) for record in records]
    )


def _add_record(record: Record, visible: ShownRecord, wanted: Search, found: Found) -> bool:
    """Add a record that may match. False if it must wait for the next search, which has room for its bytes."""
    visible = _attach_raw_bytes(visible, record, wanted, found) if wanted.whole_bytes else visible
    key, value = visible.key, visible.value
    lacks_text = bool(wanted.undecided_max and wanted.contains) and not wanted.has_raw_text(record, decodes=True)
    deciding = [key] * (lacks_text or not wanted.has_raw_key(record)) + [value] * (lacks_text or bool(wanted.field))
    unsure = bool(wanted.undecided_max) and any(part and (part.whole or part.problem) for part in deciding)
    lacks_room = any(part and part.problem for part in (key, value))
    if lacks_room and found.records and (wanted.field or unsure or found.unsure):
        return False
    if unsure and any(part and part.problem for part in deciding):
        found.too_large += 1
    else:
        found.records.append(visible)
        found.unsure += unsure
        found.undecided += [record.offset] * lacks_text
    return True


def _read_whole_batch(batch: ByteRange) -> memoryview:
    if batch.size > BATCH_BYTES_MAX:
        raise OversizedError(f"the batch has {batch.size} bytes; use `logeion consume`")
    return memoryview(batch.read())


def decode_batch(data: memoryview, header: BatchHeader) -> list[Record]:
    """The records of a batch, within limits. Raises ``LogeionError``."""
    verify_crc(data, header, 0)
    return decode_batch_records(
        data, header, max_bytes=BATCH_BYTES_MAX, max_records=BATCH_RECORDS_MAX, max_headers=BATCH_HEADERS_MAX
    )


def _format_record(record: Record, header: BatchHeader, transaction: str, wanted: Search) -> ShownRecord:
    if header.is_control:
        verb = "commits" if (record.key or b"")[2:4] == b"\0\1" else "aborts"
        note = f"producer {header.producer_id} {verb} its transaction"
        return ShownRecord(partition=wanted.partition, offset=record.offset, timestamp=record.timestamp, note=note)
    cut = min(wanted.cut, HEADER_BYTES_MAX)
    headers = record.headers[: min(wanted.cut // HEADER_COST, HEADERS_MAX)]
    return ShownRecord(
        partition=wanted.partition,
        offset=record.offset,
        timestamp=record.timestamp,
        key=format_bytes_preview(record.key, wanted.cut),
        value=format_bytes_preview(record.value, wanted.cut),
        headers=[
            (name[:cut].encode(errors="replace").decode(), format_bytes_preview(value, cut)) for name, value in headers
        ],
        more_headers=len(record.headers) - len(headers),
        transaction=transaction,
    )


def _attach_raw_bytes(visible: ShownRecord, record: Record, wanted: Search, found: Found) -> ShownRecord:
    """The record with the bytes that a schema registry may be able to decode."""

    def attach_to_part(part: Shown | None, whole: Whole | None) -> Shown | None:
        if part is None or whole is None:
            return part
        size = len(whole[0]) + len(whole[1] or b"")
        if found.whole_bytes + size > wanted.whole_bytes:
            return replace(part, problem="it is too large to be decoded here")
        found.whole_bytes += size
        return replace(part, whole=whole)

    key, value = schema_framed_parts(record)
    return replace(visible, key=attach_to_part(visible.key, key), value=attach_to_part(visible.value, value))


def format_bytes_preview(data: bytes | None, cut: int) -> Shown | None:
    """The first ``cut`` bytes for a person."""
    if data is None:
        return None
    start, shortened = data[:cut], len(data) > cut
    try:
        text = "\0" if b"\0" in start else codecs.utf_8_decode(start, "strict", not shortened)[0]
    except UnicodeDecodeError:
        text = "\0"
    binary = "\0" in text
    return Shown(start.hex(" ") if binary else text, len(data), binary, shortened)

"""A walk over the records of a batch, in pages of bounded work. The walk copies nothing and keeps nothing.

``records`` has the format. A broker walks, because a small batch may hold millions of headers.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from .batch import HEADER_SIZE, BatchHeader, pack_batch, read_header
from .errors import CorruptMessageError
from .varints import get_varint, put_varint

# A page ends after so many records and headers, or with the record that passes so many bytes.
PAGE_ITEMS: Final = 256
PAGE_BYTES: Final = 256 * 1024

Span = tuple[int, int, memoryview | None, bool, int, int]
"""One record: offset delta, timestamp, key, whether the value is null, where the key's length stands, the end."""


def pages(body: memoryview, header: BatchHeader) -> Iterator[list[Span]]:
    """The records of this decompressed body. A page may be empty. Raises ``CorruptMessageError``."""
    try:
        yield from _pages(body, header)
    except IndexError:
        raise CorruptMessageError(f"batch at offset {header.base_offset}: a record is cut short") from None


def _pages(data: memoryview, header: BatchHeader) -> Iterator[list[Span]]:
    base_timestamp = header.base_timestamp
    append_time = header.max_timestamp if header.log_append_time else None
    at, end = 0, len(data)
    page: list[Span] = []
    room, until = PAGE_ITEMS, PAGE_BYTES
    # A byte without the bits 0x81 is a whole varint that is not negative. A call for each would double the cost.
    for _ in range(header.count):
        if room <= 0 or at > until:
            yield page
            page, room, until = [], PAGE_ITEMS, at + PAGE_BYTES
        size, at = get_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        stop = at + size
        if size < 0 or stop > end:
            raise CorruptMessageError(f"record of {size} bytes, {end - at} left")
        when, at = get_varint(data, at + 1) if (byte := data[at + 1]) & 0x81 else (byte >> 1, at + 2)
        when = base_timestamp + when if append_time is None else append_time
        if when.bit_length() > 63:
            raise CorruptMessageError(f"a record has the timestamp {when}")
        if not (byte := data[at]) & 0x81:
            delta, rest = byte >> 1, at + 1
        elif not byte & 1 and (high := data[at + 1]) < 128:
            delta, rest = high << 6 | (byte & 127) >> 1, at + 2
        else:
            delta, rest = get_varint(data, at)
        size, at = get_varint(data, rest) if (byte := data[rest]) & 0x81 else (byte >> 1, rest + 1)
        key = None
        if size >= 0:
            key = data[at : at + size]
            at += size
        size, at = get_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        if size > 0:
            at += size
        headers, at = get_varint(data, at) if data[at] else (0, at + 1)
        while headers:
            if not 0 <= 2 * headers <= stop - at:
                raise CorruptMessageError(f"{headers} headers announced, {stop - at} bytes left in the record")
            if not room:
                yield page
                page, room = [], PAGE_ITEMS
            some = min(headers, room)
            at = _after_headers(data, at, some)
            headers, room = headers - some, room - some
        if at != stop:
            raise CorruptMessageError(f"record ends at byte {at} instead of {stop}")
        page.append((delta, when, key, size < 0, rest, stop))
        room -= 1
    if at != end:
        raise CorruptMessageError(f"{end - at} bytes left over after {header.count} records")
    yield page


def _after_headers(data: memoryview, at: int, count: int) -> int:
    for _ in range(count):
        size, at = get_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        if size < 0:
            raise CorruptMessageError("a header without a key")
        at += size
        size, at = get_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        if size > 0:
            at += size
    return at


def begin_record(out: bytearray, timestamp_delta: int, offset_delta: int, rest: int) -> None:
    """Append the start of a record. The ``rest`` bytes from the key's length on must follow."""
    head = bytearray(1)
    put_varint(head, timestamp_delta)
    put_varint(head, offset_delta)
    put_varint(out, len(head) + rest)
    out += head


def parts(batch: memoryview, header: BatchHeader) -> Iterator[tuple[memoryview, BatchHeader]]:
    """An uncompressed batch as batches of one page each; any other batch as it is. The records keep their offsets."""
    if header.codec or header.count <= PAGE_ITEMS:
        yield batch, header
        return
    body, begin = batch[HEADER_SIZE : header.size], 0
    for page in filter(None, pages(body, header)):
        end = page[-1][-1]
        part = pack_batch(replace(header, count=len(page)), body[begin:end])
        begin = end
        yield memoryview(part), read_header(part)

"""The records of a batch as lists of positions, one list for each page of a ``RecordWalk``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from .batch import HEADER_SIZE, BatchHeader, pack_batch, read_header
from .record_walk import PAGE_ITEMS, RecordWalk
from .varints import append_zigzag_varint

Span = tuple[int, int, memoryview | None, bool, int, int]
"""One record: offset delta, timestamp, key, whether the value is null, where the key's length stands, the end."""


def iter_record_pages(body: memoryview, header: BatchHeader) -> Iterator[list[Span]]:
    """The records of this decompressed body. A page may be empty. Raises ``CorruptMessageError``."""
    walk = RecordWalk(body, header)
    while walk.next_page():
        page: list[Span] = []
        while walk.next_record():
            key = None if walk.key_size < 0 else body[walk.key_at : walk.key_at + walk.key_size]
            page.append((walk.offset_delta, walk.timestamp, key, walk.is_tombstone, walk.rest, walk.stop))
        yield page


def write_record_prefix(out: bytearray, timestamp_delta: int, offset_delta: int, rest: int) -> None:
    """Append the start of a record. The ``rest`` bytes from the key's length on must follow."""
    append_zigzag_varint(out, 1 + _varint_size(timestamp_delta) + _varint_size(offset_delta) + rest)
    out.append(0)
    append_zigzag_varint(out, timestamp_delta)
    append_zigzag_varint(out, offset_delta)


def _varint_size(value: int) -> int:
    return (value if value >= 0 else ~value).bit_length() // 7 + 1


def split_batch_by_page(batch: memoryview, header: BatchHeader) -> Iterator[tuple[memoryview, BatchHeader]]:
    """An uncompressed batch as batches of one page each; any other batch as it is. The records keep their offsets."""
    if header.compression_codec or header.count <= PAGE_ITEMS:
        yield batch, header
        return
    body, begin = batch[HEADER_SIZE : header.size], 0
    for page in filter(None, iter_record_pages(body, header)):
        end = page[-1][-1]
        part = pack_batch(replace(header, count=len(page)), body[begin:end])
        begin = end
        yield memoryview(part), read_header(part)

"""Fast encoding of a producer's records as a record batch. Pure.

The layout is in ``logeion.wire.records``. Lengths and deltas below 8,192 come from a table of their varints, so an
ordinary record costs a few look-ups and one join instead of a call for each number.
"""

from __future__ import annotations

import operator
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from logeion.wire.batch import new_batch
from logeion.wire.compression import compress

Headers = Sequence[tuple[str, bytes | None]]
GivenHeaders = Sequence[tuple[str, bytes | str | None]] | Mapping[str, bytes | str | None]
# timestamp in ms, key, value, headers
Entry = tuple[int, bytes | None, bytes | None, Headers]

BATCH_OVERHEAD = 61


def _compute_varint(value: int) -> bytes:
    value = value << 1 if value >= 0 else (-value << 1) - 1
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


_SMALL = 8192
_TABLE = [_compute_varint(number) for number in range(_SMALL)]


def encode_varint(value: int) -> bytes:
    """The number as a zigzag varint."""
    return _TABLE[value] if 0 <= value < _SMALL else _compute_varint(value)


def record_size_upper_bound(key: bytes | None, value: bytes | None, headers: Headers) -> int:
    """An upper bound of this record's size in a batch, before compression."""
    size = 24 + (len(key) if key else 0) + (len(value) if value else 0)
    for name, content in headers:
        size += 10 + 4 * len(name) + (len(content) if content else 0)
    return size


def validate_headers(headers: Any) -> Headers:
    """A checked copy of the headers, which are encoded only later, in another task. Text becomes UTF-8.

    Raises TypeError, ValueError.
    """
    found: list[tuple[str, bytes | None]] = []
    if type(headers) not in (list, dict) and (isinstance(headers, str | bytes) or not isinstance(headers, Iterable)):
        raise TypeError(f"headers must be a dict or a list of (name, value), not {type(headers).__name__}")
    for header in headers.items() if hasattr(headers, "items") else headers:
        try:
            if type(header) is str:
                raise TypeError  # one of two characters would unpack
            name, content = header
        except (TypeError, ValueError):
            raise TypeError(f"headers: a header must be a pair (name, value), not {header!r}") from None
        if not isinstance(name, str):
            raise TypeError(f"a header's name must be a str, not {type(name).__name__}: {name!r}")
        if not name.isascii():
            try:
                name.encode("utf-8", "surrogateescape")
            except UnicodeEncodeError as cause:
                raise ValueError(f"the header's name {name!r} cannot be encoded as UTF-8: {cause}") from None
        if content is not None and type(content) is not bytes:
            if not isinstance(content, str | bytes | bytearray | memoryview):
                raise TypeError(f"headers: {name!r} must be bytes, a str or None, not {type(content).__name__}")
            content = content.encode() if isinstance(content, str) else bytes(content)
        found.append((name, content))
    return found


def validate_partition(partition: Any) -> int:
    """The partition's number as an int. Raises TypeError."""
    try:
        return operator.index(partition)
    except TypeError:
        raise TypeError(f"partition must be a whole number or None, not {type(partition).__name__}") from None


def validate_timestamp(timestamp_ms: Any) -> int:
    """The timestamp as an int. Raises TypeError, ValueError."""
    try:
        stamp = operator.index(timestamp_ms)
    except TypeError:
        raise TypeError(f"timestamp_ms must be a whole number, not {timestamp_ms!r}: try int(…)") from None
    if not 0 <= stamp < 1 << 63:
        raise ValueError(f"timestamp_ms={stamp}: must be from 0 to 2^63 - 1, in milliseconds since 1970")
    return stamp


def encode_entries(entries: Sequence[Entry]) -> tuple[bytes, int, int]:
    """(the records' bytes, first timestamp, highest timestamp); offsets count from 0."""
    base = highest = latest = entries[0][0]
    start = b"\0\0"  # a record's attributes, and the time from ``base`` to ``latest``
    table, small = _TABLE, _SMALL
    join = b"".join
    pieces: list[bytes] = []
    for delta, (timestamp, key, value, headers) in enumerate(entries):
        if timestamp != latest:
            latest, since = timestamp, timestamp - base
            start = b"\0" + (table[since] if 0 <= since < small else _compute_varint(since))
            if timestamp > highest:
                highest = timestamp
        number = table[delta] if delta < small else _compute_varint(delta)
        tail = _encode_headers(headers) if headers else b"\0"
        if key is None:
            key_size, key = b"\1", b""
        else:
            size = len(key)
            key_size = table[size] if size < small else _compute_varint(size)
        if value is None:
            value_size, value = b"\1", b""
        else:
            size = len(value)
            value_size = table[size] if size < small else _compute_varint(size)
        head = join((start, number, key_size, key, value_size))  # without the value, which is copied only once
        size = len(head) + len(value) + len(tail)
        pieces += (table[size] if size < small else _compute_varint(size), head, value, tail)
    return join(pieces), base, highest


def _encode_headers(headers: Headers) -> bytes:
    pieces = [encode_varint(len(headers))]
    for name, content in headers:
        key = name.encode("utf-8", "surrogateescape")
        pieces += (encode_varint(len(key)), key)
        pieces += (b"\1",) if content is None else (encode_varint(len(content)), content)
    return b"".join(pieces)


class Encoded:
    """A closed batch's records, encoded and compressed once; its header is written for each producer and sequence."""

    base_timestamp: int
    max_timestamp: int

    __slots__ = ("attributes", "base_timestamp", "body", "count", "max_timestamp")

    def __init__(self, entries: Sequence[Entry], codec: int) -> None:
        body, self.base_timestamp, self.max_timestamp = encode_entries(entries)
        self.body: bytes | memoryview = compress(codec, body) if codec else body
        self.attributes: int = codec
        self.count: int = len(entries)

    @property
    def size(self) -> int:
        """The size of the whole batch in bytes."""
        return BATCH_OVERHEAD + len(self.body)

    def batch(self, producer_id: int, producer_epoch: int, base_sequence: int) -> bytes:
        """The bytes of the whole batch. Pass -1, -1, -1 for a producer without an id."""
        batch = new_batch(
            self.body,
            attributes=self.attributes,
            last_offset_delta=self.count - 1,
            base_timestamp=self.base_timestamp,
            max_timestamp=self.max_timestamp,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            base_sequence=base_sequence,
            count=self.count,
        )
        self.body = memoryview(batch)[BATCH_OVERHEAD:]  # frees a copy, whose memory the request can use
        return batch

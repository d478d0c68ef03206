"""A producer's records: their checks, their sizes, and their encoding as a record batch."""

from __future__ import annotations

import contextlib
import operator
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from logeion.wire import record_encoder
from logeion.wire.batch import new_batch
from logeion.wire.compression import GZIP, LZ4, ZSTD, compress

from ..time_units import HINT, LIKELY_FROM_MS, LIKELY_UNTIL_MS, warn_once_of_time_unit

Headers = Sequence[tuple[str, bytes | None]]
GivenHeaders = Sequence[tuple[str, bytes | str | None]] | Mapping[str, bytes | str | None]
# timestamp in ms, key, value, headers
Entry = tuple[int, bytes | None, bytes | None, Headers]

BATCH_OVERHEAD = 61
# Codecs and their levels, from the quickest to the tightest.
_TIGHTER = ((0, None), (LZ4, None), (GZIP, None), (GZIP, 9), (ZSTD, 19))
# Loading the compiled encoder pays from batches of this many records on.
COMPILED_FROM_RECORDS = 100
# Never released. A second thread could find the compiled module half initialised, so it encodes plain meanwhile.
_first_load = threading.Lock()
_encode = record_encoder.encode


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
        except TypeError, ValueError:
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


def validate_timestamp(timestamp_ms: Any, topic: str = "", what: str = "timestamp_ms") -> int:
    """The timestamp as an int. Warns of one that seems to have another unit. Raises TypeError, ValueError."""
    try:
        stamp = operator.index(timestamp_ms)
    except TypeError:
        raise TypeError(
            f"{what} must be a whole number, not {timestamp_ms!r}: it counts milliseconds since 1970. {HINT}"
        ) from None
    if LIKELY_FROM_MS <= stamp < LIKELY_UNTIL_MS:
        return stamp
    if not 0 <= stamp < 1 << 63:
        raise ValueError(f"timestamp_ms={stamp}: must be from 0 to 2^63 - 1, in milliseconds since 1970")
    warn_once_of_time_unit(what, stamp, topic)
    return stamp


def load_compiled_encoder_if_many(records: int) -> None:
    """Call this before so many records are encoded."""
    global _encode
    if records >= COMPILED_FROM_RECORDS and _first_load.acquire(blocking=False):
        # The import can fail in any way: another release may have been installed meanwhile.
        with contextlib.suppress(Exception):
            from logeion import builds

            if (compiled := builds.load_for_client(builds.ENCODER)) is not None:
                _encode = compiled.encode


class Encoded:
    """A closed batch's records, encoded and compressed once; its header is written for each producer and sequence."""

    base_timestamp: int
    max_timestamp: int

    __slots__ = ("attributes", "base_timestamp", "body", "count", "max_timestamp")

    def __init__(self, entries: list[Entry], codec: int, level: int | None = None) -> None:
        load_compiled_encoder_if_many(len(entries))
        body, self.base_timestamp, self.max_timestamp = _encode(entries)
        self.body: bytes | memoryview = compress(codec, body, level) if codec else body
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


def encode_to_fit(entry: Entry, limit: int) -> Encoded:
    """A batch of this record, with the quickest codec that fits the limit, or else the tightest. It may be slow."""
    best = None
    for codec, level in _TIGHTER:
        encoded = Encoded([entry], codec, level)
        if best is None or encoded.size < best.size:
            best = encoded
        if best.size <= limit:
            break
    assert best is not None
    return best

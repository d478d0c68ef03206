"""A cursor over the records of a batch, in pages of bounded work. It makes no object for a record.

``records`` has the format. A broker walks, because a small batch may hold millions of headers. Compiled code reads only
``bytes`` quickly, and the copy of a huge body would pause the process. So the cursor copies one *window* at a time.
"""

from __future__ import annotations

from typing import Final, final

from .batch import BatchHeader
from .errors import CorruptMessageError
from .native import i64, mypyc_attr

# A page ends after this number of records and headers, or with the record that passes this number of bytes.
PAGE_ITEMS: Final = 256
PAGE_BYTES: Final = 256 * 1024
WINDOW_BYTES: Final = 32 * 1024
# The most bytes before a record's key: the attributes and four varints.
_HEAD_BYTES: Final = 41
# Beyond any length or offset delta, and small enough that no sum of them overflows.
_VARINT_MAX: Final = 1 << 40


@mypyc_attr(acyclic=True)
@final
class RecordWalk:
    """Call ``next_record`` in a loop, inside a loop over ``next_page``. Both raise ``CorruptMessageError``.

    The public attributes describe the current record. Positions count from the start of the decompressed body.
    """

    def __init__(self, body: memoryview, header: BatchHeader) -> None:
        self.index: i64 = -1
        self.offset_delta: i64 = 0
        self.timestamp: int = 0
        # The positions of the record's start, its key's length, its key, and its end.
        self.start: i64 = 0
        self.rest: i64 = 0
        self.key_at: i64 = 0
        self.stop: i64 = 0
        # Negative without a key.
        self.key_size: i64 = -1
        self.is_tombstone: bool = False
        self._body = body
        self._size: i64 = len(body)
        self._header = header
        self._count: i64 = header.count
        self._has_append_time = header.has_log_append_time
        self._window = b""
        self._window_at: i64 = 0
        # Up to this position in the window, a record's head cannot reach beyond the window.
        self._safe: i64 = -1
        self._items_left: i64 = 0
        self._page_end: i64 = 0
        # A record's headers may go on in the next page.
        self._headers_left: i64 = 0
        self._header_at: i64 = 0

    def next_page(self) -> bool:
        """Begin a page, which may turn out empty. Returns False at the end of the batch."""
        if self._headers_left or self.index + 1 < self._count:
            self._items_left, self._page_end = PAGE_ITEMS, self.stop + PAGE_BYTES
            return True
        self._check_no_trailing_bytes()
        return False

    def next_record(self) -> bool:
        """Move to the next record. Returns False at the end of the page."""
        try:
            if self._headers_left:
                return self._skip_headers()
            if self.index + 1 >= self._count:
                self._check_no_trailing_bytes()
                return False
            return self._items_left > 0 and self.stop <= self._page_end and self._read_record()
        except IndexError:
            raise CorruptMessageError(f"batch at offset {self._header.base_offset}: a record is cut short") from None

    def copy_bytes(self, start: i64, stop: i64) -> bytes:
        """These bytes of the body."""
        shift = self._window_at
        if shift <= start and stop - shift <= len(self._window):
            return self._window[start - shift : stop - shift]
        return self._body[start:stop].tobytes()

    def _check_no_trailing_bytes(self) -> None:
        if self.stop != self._size:
            raise CorruptMessageError(f"{self._size - self.stop} bytes left over after {self._count} records")

    def _move_read_window(self, at: i64) -> bytes:
        """Let the window begin at this position of the current window."""
        self._window_at += at
        self._window = self._body[self._window_at : self._window_at + WINDOW_BYTES].tobytes()
        self._safe = WINDOW_BYTES - _HEAD_BYTES
        return self._window

    def _read_record(self) -> bool:
        self.index += 1
        self._items_left -= 1
        self.start = self.stop
        data, at = self._window, self.stop - self._window_at
        if at > self._safe:
            data, at = self._move_read_window(at), 0
        shift = self._window_at
        byte: i64
        # A byte without the bits 0x81 is a whole varint that is not negative. In plain Python, a call for each would
        # double the cost.
        size, at = _read_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        self.stop = shift + at + size
        if size < 0 or self.stop > self._size:
            raise CorruptMessageError(f"record of {size} bytes, {self._size - shift - at} left")
        when, at = _read_varlong(data, at + 1) if (first := data[at + 1]) & 0x81 else (first >> 1, at + 2)
        when = self._header.max_timestamp if self._has_append_time else self._header.base_timestamp + when
        if when.bit_length() > 63:
            raise CorruptMessageError(f"a record has the timestamp {when}")
        self.timestamp = when
        self.offset_delta, at = _read_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        self.rest = shift + at
        size, at = _read_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        self.key_at, self.key_size = shift + at, size
        if size > 0:
            at += size
        if at > self._safe:
            data, at = self._move_read_window(at), 0
        size, at = _read_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
        self.is_tombstone = size < 0
        if size > 0:
            at += size
        if at > self._safe:
            data, at = self._move_read_window(at), 0
        if not data[at] and self._window_at + at + 1 == self.stop:
            return True
        self._headers_left, self._header_at = _read_varint(data, at)
        return self._skip_headers()

    def _skip_headers(self) -> bool:
        """Returns whether the record ends within this page."""
        data, at, count = self._window, self._header_at, self._headers_left
        byte: i64
        left = self.stop - self._window_at - at
        if count and not 0 <= 2 * count <= left:
            raise CorruptMessageError(f"{count} headers announced, {left} bytes left in the record")
        while count and self._items_left > 0:
            if at > self._safe:
                data, at = self._move_read_window(at), 0
            size, at = _read_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
            if size < 0:
                raise CorruptMessageError("a header without a key")
            at += size
            if at > self._safe:
                data, at = self._move_read_window(at), 0
            size, at = _read_varint(data, at) if (byte := data[at]) & 0x81 else (byte >> 1, at + 1)
            if size > 0:
                at += size
            count -= 1
            self._items_left -= 1
        self._headers_left, self._header_at = count, at
        if not count and self._window_at + at != self.stop:
            raise CorruptMessageError(f"record ends at byte {self._window_at + at} instead of {self.stop}")
        return not count


def _read_varint(data: bytes, at: i64) -> tuple[i64, i64]:
    byte: i64 = data[at]
    if byte & 0x81 == 0x80:
        high: i64 = data[at + 1]
        if high < 128:
            return high << 6 | (byte & 127) >> 1, at + 2
    value, at = _read_varlong(data, at)
    if not -_VARINT_MAX < value < _VARINT_MAX:
        raise CorruptMessageError(f"a record has the length or offset delta {value}")
    return value, at


def _read_varlong(data: bytes, at: i64) -> tuple[int, i64]:
    """``varints.read_zigzag_varint`` for ``bytes`` alone, which compiled code reads directly."""
    byte = data[at]
    value, shift = byte & 127, 7
    while byte > 127:
        if shift > 63:
            raise CorruptMessageError("varint longer than 10 bytes in a record")
        at += 1
        byte = data[at]
        value |= (byte & 127) << shift
        shift += 7
    return (value >> 1) ^ -(value & 1), at + 1

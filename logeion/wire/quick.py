"""What the quick codecs of Produce and Fetch share (docs/design/event-loops.md#produce-and-fetch).

A quick codec reads and writes only the usual message, with objects whose fields compiled code reaches directly. It
leaves all else to the generated codec, which also words the errors. The objects have the field names of the schema, so
the generated encoder takes them too.
"""

from __future__ import annotations

import struct
from abc import abstractmethod
from typing import Final, final

from .buffers import Buffer
from .encoding import COPIED_MAX
from .integers import int16_at, int32_at
from .native import mypyc_attr
from .varints import encode_uvarint

_STRING_MAX: Final = 0x7FFF
_FRAME_MAX: Final = 0x7FFFFFFF
_SHORT_COUNTS: Final = [bytes((count + 1,)) for count in range(127)]


class UnusualError(Exception):
    """The message is not the usual one. It may be valid all the same."""


# What a ``Cursor`` raises.
UNUSUAL: Final = (UnusualError, IndexError, UnicodeDecodeError)


@mypyc_attr(acyclic=True)
class QuickResponse:
    """A response that can be written without the generated encoder, as a rule."""

    __slots__ = ()

    def try_encode_frame(self, version: int, correlation_id: int) -> list[Buffer] | None:
        """What ``encode_response`` would return; None unless this is the usual response, and its values fit."""
        try:
            return self._encode_frame(version, correlation_id)
        except UnusualError, struct.error:
            return None

    @abstractmethod
    def _encode_frame(self, version: int, correlation_id: int) -> list[Buffer] | None:
        """``try_encode_frame``, but it may raise for a value that does not fit."""


@mypyc_attr(acyclic=True, free_list_len=1)
@final
class Cursor:
    """Reads the fields of a request with at most ``elements`` array elements in all. Raises one of ``UNUSUAL``."""

    __slots__ = ("at", "data", "elements", "flexible")

    def __init__(self, data: bytes, at: int, flexible: bool, elements: int) -> None:
        self.data: bytes = data
        self.at: int = at
        self.flexible: bool = flexible
        self.elements: int = elements

    def read_int8(self) -> int:
        value = self.data[self.at]
        self.at += 1
        return value if value < 0x80 else value - 0x100

    def read_int16(self) -> int:
        self.at += 2
        return int16_at(self.data, self.at - 2)

    def read_int32(self) -> int:
        self.at += 4
        return int32_at(self.data, self.at - 4)

    def read_array_length(self) -> int:
        """The number of elements of an array."""
        count = self._read_compact_length() if self.flexible else self.read_int32()
        if not 0 <= count <= self.elements:
            raise UnusualError
        self.elements -= count
        return count

    def read_records(self) -> bytes:
        return self.read_bytes(self._read_compact_length() if self.flexible else self.read_int32())

    def read_nullable_string(self) -> str | None:
        size = self._read_compact_length() if self.flexible else self.read_int16()
        if size > _STRING_MAX:
            raise UnusualError
        return None if size == -1 else self.read_bytes(size).decode()

    def read_string(self) -> str:
        text = self.read_nullable_string()
        if text is None:
            raise UnusualError
        return text

    def read_uuid(self) -> str:
        return self.read_bytes(16).hex()

    def expect_no_tagged_fields(self) -> None:
        """The usual struct has no tagged fields."""
        if self.flexible and self.read_int8():
            raise UnusualError

    def read_bytes(self, size: int) -> bytes:
        return self.data[self.skip(size) : self.at]

    def skip(self, size: int) -> int:
        """Skip ``size`` bytes; returns where they begin."""
        at = self.at
        if not 0 <= size <= len(self.data) - at:
            raise UnusualError
        self.at = at + size
        return at

    def _read_compact_length(self) -> int:
        """A length of a flexible version; -1 for null. The usual one has at most three bytes, and none to spare."""
        value = shift = 0
        while shift < 21:
            byte = self.data[self.at]
            self.at += 1
            value |= (byte & 127) << shift
            if byte < 128:
                if shift and not byte:
                    break
                return value - 1
            shift += 7
        raise UnusualError


def encode_length(count: int, flexible: bool) -> bytes:
    """The length of an array, or of records."""
    if not flexible:
        return count.to_bytes(4, "big")
    return _SHORT_COUNTS[count] if count < 127 else encode_uvarint(count + 1)


def encode_topic_name_or_id(name: str, by_id: bool, flexible: bool) -> bytes:
    """A topic's id or name, as its request has had it."""
    if by_id:
        return bytes.fromhex(name)
    text = name.encode()
    if len(text) > _STRING_MAX:
        raise UnusualError
    return (encode_length(len(text), True) if flexible else len(text).to_bytes(2, "big")) + text


@mypyc_attr(acyclic=True, free_list_len=1)
@final
class Pieces:
    """Gathers the frame of a response. Large records and those in files are not copied."""

    __slots__ = ("_done", "_first", "_run", "_size")

    def __init__(self) -> None:
        # The small pieces up to the first large one, after room for the header; and those since the last large one.
        self._first: list[bytes] = [b""]
        self._run = self._first
        self._done: list[Buffer] = []
        self._size = 0

    def add_bytes(self, piece: bytes) -> None:
        self._run.append(piece)
        self._size += len(piece)

    def add_records(self, records: Buffer) -> None:
        if isinstance(records, bytes) and len(records) <= COPIED_MAX:
            self.add_bytes(records)
        elif size := len(records):
            self._done += (b"" if self._run is self._first else b"".join(self._run), records)
            self._run = []
            self._size += size

    def build_frame(self, correlation_id: int, flexible: bool) -> list[Buffer]:
        """The frame, with its length and its header."""
        size = self._size + 4 + flexible
        if size > _FRAME_MAX:
            raise UnusualError
        head = (size << 32 | (correlation_id & 0xFFFFFFFF)).to_bytes(8, "big")
        self._first[0] = head + b"\0" if flexible else head
        if not self._done:
            return [b"".join(self._first)]
        self._done[0] = b"".join(self._first)
        return [*self._done, b"".join(self._run)] if self._run else self._done

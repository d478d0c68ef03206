"""The frames of lanes. *Pure.*

    frame  = u32 header length | u32 payload length | header | payload
    header = u64 number | msgpack message
    number = 1 bit: this is an answer | 31 bits: lane | 32 bits: request (0: neither asked nor answered)

A connection begins with lane 0. A peer that cannot share connections has no other, and counts its requests in 63 bits.

Within a process an answer has the negative number of its request. The bit would need Python's slow, long integers.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Final

from logeion.wire.buffers import Buffer
from logeion.wire.errors import UnknownServerError

from ..messages import AnyMessage, Message, Refused, decode, encode, find_unknown_type
from .stream import FrameError

PREFIX: Final = struct.Struct(">IIQ")
_LENGTHS: Final = struct.Struct(">II")
_read_prefix: Final[Callable[[memoryview], tuple[int, int, int]]] = PREFIX.unpack_from
_read_lengths: Final[Callable[[bytes | memoryview], tuple[int, int]]] = _LENGTHS.unpack_from

ANSWER: Final = 1 << 63
LANE_SHIFT: Final = 32
# The largest number of a lane on its connection, and of a request on its lane.
LANE_MAX: Final = (1 << 31) - 1
REQUEST_MAX: Final = (1 << 32) - 1
# This release numbers its requests in 29 bits, so that the number of a bundle's part is a short integer.
OWN_REQUEST_MAX: Final = (1 << 29) - 1

HEADER_MAX: Final = 16 * 1024 * 1024
PAYLOAD_MAX: Final = 128 * 1024 * 1024


def parse_frame_size(data: bytes | memoryview) -> int:
    """The whole size of the frame that begins with these 8 bytes; raises ``FrameError``."""
    header, payload = _read_lengths(data)
    if not 8 <= header <= HEADER_MAX or payload > PAYLOAD_MAX:
        raise FrameError(f"a lane's frame cannot have a header of {header} and a payload of {payload} bytes")
    return 8 + header + payload


def encode_frame_number(lane: int, number: int) -> int:
    """The number of a frame of this lane. ``number`` is a request's, negative for its answer."""
    return lane << LANE_SHIFT | (number if number >= 0 else -number | ANSWER)


def decode_request_number(number: int) -> int:
    """The number of a frame without its lane, as ``encode_frame_number`` takes it."""
    return number if number < ANSWER else ANSWER - number


def payload_size(payload: Sequence[Buffer]) -> int:
    """How many bytes these buffers have."""
    size = 0
    for piece in payload:
        size += len(piece)
    return size


def encode_frame(number: int, message: Message, payload: Sequence[Buffer]) -> tuple[list[Buffer], int]:
    """A frame, and its size; the payload's buffers are part of it."""
    body = encode(message)
    size = payload_size(payload)
    head = PREFIX.pack(8 + len(body), size, number) + body
    return [head, *payload], len(head) + size


def refusal_if_too_large(buffers: Sequence[Buffer]) -> Refused | None:
    """The refusal for a packed message that no peer takes. Sent, it would close all lanes of its connection."""
    size = len(buffers[0]) - _LENGTHS.size
    if size <= HEADER_MAX:
        return None
    reason = f"a message of {size} bytes between two actors; {HEADER_MAX} are allowed: ask for less in one request"
    return Refused(code=UnknownServerError.code, reason=reason)


def decode_frame(data: memoryview) -> tuple[int, AnyMessage, memoryview]:
    """Number, message and payload of a whole frame; raises ``msgspec.DecodeError``."""
    header, _, number = _read_prefix(data)
    return number, decode(data[16 : 8 + header]), data[8 + header :]


def decode_unknown_frame(data: memoryview) -> tuple[int, str] | None:
    """Number and type of a frame that ``decode_frame`` rejects, if it is sound but for its unknown type."""
    header, _, number = _read_prefix(data)
    name = find_unknown_type(data[16 : 8 + header])
    return None if name is None else (number, name)

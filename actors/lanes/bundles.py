"""The small messages that the lanes of a connection send in one turn of the loop, as one frame. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, get_args

from logeion.wire.buffers import Buffer, FileRange

from ..messages import Bundle, FetchPart, ProducePart, QueuePart, encode
from .frames import pack

# The limits of one frame. The receiver handles all its parts in one turn of the event loop.
PARTS_MAX: Final = 256
PAYLOAD_MAX: Final = 128 * 1024
# A larger payload is not copied, and gets a frame of its own.
PART_MAX: Final = 32 * 1024

# The messages that may be parts. Between hosts no part is a request or an answer.
BETWEEN_HOSTS: frozenset[type] = frozenset(get_args(FetchPart))
# These may be large without a payload.
_OF_QUEUES: Final[frozenset[type]] = frozenset(get_args(QueuePart))
WITHIN_HOST: frozenset[type] = BETWEEN_HOSTS | frozenset(get_args(ProducePart)) | _OF_QUEUES


class NextBundle:
    """A ``Bundle`` that still takes parts."""

    __slots__ = ("parts", "payload")

    def __init__(self) -> None:
        self.parts: list[tuple[int, Any, int]] = []
        self.payload: bytearray = bytearray()

    def add(self, number: int, message: Any, payload: Sequence[Buffer]) -> bool:
        """Take the message and a copy of its payload. False if either is large, or the payload is in a file."""
        size = 0
        if payload:
            if len(payload) > 1:
                return False
            (piece,) = payload
            if (size := len(piece)) > PART_MAX or type(piece) is FileRange:
                return False
            self.payload += piece  # type: ignore[arg-type]  # not a FileRange
        elif type(message) in _OF_QUEUES and len(encode(message)) > PART_MAX:
            return False
        self.parts.append((number, message, size))
        return True

    def take(self) -> list[Buffer]:
        """The frame with all parts. The next bundle begins."""
        frame = pack(0, Bundle(parts=self.parts), (self.payload,))[0]
        self.parts, self.payload = [], bytearray()
        return frame


def is_whole(bundle: Bundle, payload_size: int) -> bool:
    """Whether the parts divide a payload of this size among them."""
    for _, _, size in bundle.parts:
        if size < 0:
            return False
        payload_size -= size
    return payload_size == 0

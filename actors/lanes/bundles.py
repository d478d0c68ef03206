"""The small messages that the lanes of a connection send in one turn of the loop, as one frame. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, get_args

from logeion.wire.buffers import Buffer, FileRange

from ..messages import Bundle, FetchPart, ProducePart, QueuePart, encode
from .frames import LANE_SHIFT, PREFIX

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
    """A ``Bundle`` that still takes parts. Its payload has ``size`` bytes."""

    __slots__ = ("_last", "parts", "payloads", "size")

    def __init__(self) -> None:
        self.parts: list[tuple[int, Any, int]] = []
        self.payloads: list[bytes] = []
        self.size: int = 0
        self._last: object = None

    def try_add(self, lane: int, number: int, message: Any, payload: bytes | Sequence[Buffer]) -> bool:
        """Take the message and a copy of its payload. False if either is large, or the payload is in a file."""
        data = payload if isinstance(payload, bytes) else _copy_small_payload(payload)
        if data is None or len(data) > PART_MAX:
            return False
        if data:
            self.payloads.append(data)
            self.size += len(data)
        elif type(message) in _OF_QUEUES and len(encode(message)) > PART_MAX:
            return False
        part = number << LANE_SHIFT | lane if number >= 0 else -(-number << LANE_SHIFT | lane)
        self.parts.append((part, None if number > 0 and message is self._last else message, len(data)))
        self._last = message
        return True

    def pop_frame(self) -> list[Buffer]:
        """The frame with all parts. The next bundle begins."""
        body = encode(Bundle(parts=self.parts))
        frame = b"".join([PREFIX.pack(8 + len(body), self.size, 0), body, *self.payloads])
        self.parts, self.payloads, self.size, self._last = [], [], 0, None
        return [frame]


def _copy_small_payload(payload: Sequence[Buffer]) -> bytes | None:
    if not payload:
        return b""
    piece = payload[0]
    if len(payload) > 1 or isinstance(piece, FileRange) or len(piece) > PART_MAX:
        return None
    return piece if isinstance(piece, bytes) else bytes(piece)


def is_valid_bundle(bundle: Bundle, payload_size: int) -> bool:
    """Whether the parts divide a payload of this size among them, and the first has a message."""
    if bundle.parts and bundle.parts[0][1] is None:
        return False
    for _, _, size in bundle.parts:
        if size < 0:
            return False
        payload_size -= size
    return payload_size == 0

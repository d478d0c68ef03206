"""One fetch, or one answer, for the partitions that two workers replicate. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

from logeion.wire.buffers import Buffer, FileRange

from ..messages import FetchPart, SharedFetch
from .frames import pack

# The limits of one frame. The receiver handles all its parts in one turn of the event loop.
PARTS_MAX, PAYLOAD_MAX = 256, 64 * 1024


class NextFetch:
    """A ``SharedFetch`` that still takes parts."""

    def __init__(self) -> None:
        self.parts: list[tuple[int, FetchPart, int]] = []
        self._payload = bytearray()

    def add(self, lane: int, message: FetchPart, payload: Sequence[Buffer]) -> bool:
        """Takes the message and a copy of its payload. False if they do not fit."""
        size = sum(map(len, payload))
        if len(self.parts) >= PARTS_MAX or len(self._payload) + size > PAYLOAD_MAX or FileRange in map(type, payload):
            return False
        self.parts.append((lane, message, size))
        for buffer in payload:
            self._payload += cast(bytes, buffer)
        return True

    def frame(self) -> list[Buffer]:
        """The frame with all parts."""
        return pack(0, SharedFetch(parts=self.parts), [self._payload] if self._payload else ())[0]


def is_whole(fetch: SharedFetch, payload_size: int) -> bool:
    """Whether the parts divide a payload of this size among them."""
    sizes = [size for _, _, size in fetch.parts]
    return sum(sizes) == payload_size and min(sizes, default=0) >= 0

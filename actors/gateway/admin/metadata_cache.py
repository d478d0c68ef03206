"""A cache of encoded Metadata responses.

Clients ask for the same topics again and again; librdkafka does so whenever anything happens to one of its brokers.
Encoding hundreds of partitions takes milliseconds, copying the encoded response takes microseconds.
"""

from __future__ import annotations

import struct
from collections.abc import Hashable

from logeion.wire.buffers import Buffer

# Limits of the cache: the number of entries, the bytes of all entries, and the bytes of one.
ENTRIES = 256
BYTES = 16_777_216
LARGEST = 1_048_576

_CORRELATION_ID = struct.Struct(">i")
_CORRELATION_AT = 4  # behind the frame's length


class MetadataCache:
    """Response frames by request. All belong to one ``state`` of the cluster; a new state empties the cache."""

    def __init__(self) -> None:
        self._state: Hashable = None
        self._frames: dict[Hashable, bytes] = {}
        self._bytes = 0

    def get(self, state: Hashable, asked: Hashable, correlation_id: int) -> list[Buffer] | None:
        """The cached frame for this request in this state, with the new correlation id; None if there is none."""
        frame = self._frames.get(asked) if state == self._state else None
        if frame is None:
            return None
        fresh = bytearray(frame)
        _CORRELATION_ID.pack_into(fresh, _CORRELATION_AT, correlation_id)
        return [fresh]

    def put(self, state: Hashable, asked: Hashable, pieces: list[Buffer]) -> None:
        """Cache a copy of this encoded response, unless it is too large."""
        if sum(map(len, pieces)) > LARGEST:
            return
        frame = b"".join(pieces)  # type: ignore[arg-type]  # no records, so nothing but bytes
        if state != self._state or len(self._frames) >= ENTRIES or self._bytes + len(frame) > BYTES:
            self._state, self._bytes = state, 0
            self._frames.clear()
        self._frames[asked] = frame
        self._bytes += len(frame)

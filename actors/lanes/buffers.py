"""A pool of buffers for large frames. Buffers are not zeroed, take memory only as they fill, and are used again."""

from __future__ import annotations

import asyncio
import mmap
import os
from abc import abstractmethod
from collections.abc import Callable
from typing import Final

from logeion.host import avoid_huge_pages

# Buffers of this size or more are mapped and pooled; smaller buffers come from the ordinary heap.
POOLED_FROM = 64 * 1024
POOL_BYTES = 32 * 1024 * 1024
# A pool that was unused for this long frees its buffers, so that an idle process stays small.
KEEP_S = 10.0

# For tests: a returned buffer is overwritten at once, which exposes code that still uses the buffer.
POISON_VARIABLE = "LOGEION_POISON_BUFFERS"
POISON = 0xDB

_FLAGS = mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_NORESERVE


class Pool:
    """Buffers by size, in powers of two.

    A fresh buffer is a mapping: it takes memory page by page as it is written to, so its size may be what a peer
    claims. A used buffer has its pages already, which saves a fault every 4 KiB.
    """

    def __init__(self, limit: int = POOL_BYTES) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self._free: dict[int, list[memoryview]] = {}
        self.limit: int = limit
        self._taken = False
        self._timer: asyncio.TimerHandle | None = None
        self.kept: int = 0
        self.poisons: bool = bool(os.environ.get(POISON_VARIABLE))

    def acquire(self, size: int) -> memoryview:
        """A writable view of at least ``size`` bytes, with arbitrary content."""
        if size < POOLED_FROM:
            return memoryview(bytearray(size))
        self._taken = True
        rounded = 1 << (size - 1).bit_length()
        free = self._free.get(rounded)
        if free:
            self.kept -= rounded
            return free.pop()
        pages = mmap.mmap(-1, rounded, flags=_FLAGS)
        # With huge pages, one byte that arrives would take two megabytes.
        avoid_huge_pages(pages)
        return memoryview(pages)

    def release(self, buffer: memoryview) -> None:
        """Return a buffer to the pool. The buffer and all views into it must not be used afterwards."""
        size = len(buffer)
        if self.poisons:
            self.overwrite_freed_buffer(buffer)
        if size < POOLED_FROM or size & (size - 1) or self.kept + size > self.limit:
            return
        self._free.setdefault(size, []).append(buffer)
        self.kept += size
        if self._timer is None and self.loop is not None and not self.loop.is_closed():
            self._timer = self.loop.call_later(KEEP_S, self._free_buffers_if_idle)

    def overwrite_freed_buffer(self, buffer: memoryview) -> None:
        """Overwrite a returned buffer, so that any later use shows."""
        buffer[:] = bytes((POISON,)) * len(buffer)

    def _free_buffers_if_idle(self) -> None:
        self._timer = None
        if self._taken and self.loop is not None:
            self._taken = False
            self._timer = self.loop.call_later(KEEP_S, self._free_buffers_if_idle)
            return
        self._free.clear()
        self.kept = 0


pool: Final[Pool] = Pool()


class FrameOwner:
    """Who counts the memory of a frame."""

    __slots__ = ()

    @abstractmethod
    def on_frame_released(self) -> None:
        """The frame is no longer needed. This is called once."""


class Frame:
    """A received frame. ``data`` is the whole frame, its length prefix included.

    A memoryview is valid only during the callback. ``retain`` makes it last, and copies a frame that lies in the
    scratch buffer into bytes. Each ``retain`` needs one ``release``.
    """

    __slots__ = ("_buffer", "_owners", "alone", "data", "owner")

    def __init__(self, data: bytes | memoryview, buffer: memoryview | None, alone: bool = False) -> None:
        """``buffer`` is from the pool, None for scratch and for bytes. ``alone``: nothing else had arrived with it."""
        self.data: bytes | memoryview = data
        self.alone: bool = alone
        self.owner: FrameOwner | None = None
        self._buffer = buffer
        self._owners = 0

    @property
    def view(self) -> memoryview:
        """``data`` for a reader that slices it. Compiled code reads a small frame faster from ``data``."""
        data = self.data
        return memoryview(data) if isinstance(data, bytes) else data

    def retain(self) -> None:
        """Keep the frame beyond the callback. This may replace ``data``."""
        data = self.data
        if self._buffer is None and not isinstance(data, bytes):
            self.data = data.tobytes()
        self._owners += 1

    def release(self) -> None:
        """Undo one ``retain``. The last release returns the buffer to the pool, and all views become invalid."""
        self._owners -= 1
        assert self._owners >= 0, "a frame is released more often than it was retained"
        if self._owners == 0:
            self._free()

    def retain_view(self) -> tuple[memoryview, Callable[[], None]]:
        """Retain the frame. Returns the lasting view and the function that releases the frame."""
        self.retain()
        return self.view, self.release

    def drop_bytes(self) -> None:
        """Free the bytes, of which no view is in use. The owner counts the frame until the last ``release``."""
        self.data = b""
        self._return_buffer_to_pool()

    def free_unless_retained(self) -> None:
        """The callback is over: a frame that was not retained goes back to the pool."""
        if self._owners == 0:
            self._free()

    def _return_buffer_to_pool(self) -> None:
        if self._buffer is not None:
            buffer, self._buffer = self._buffer, None
            pool.release(buffer)

    def _free(self) -> None:
        self._return_buffer_to_pool()
        if self.owner is not None:
            owner, self.owner = self.owner, None
            owner.on_frame_released()

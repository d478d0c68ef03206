"""Limits on the memory that unfinished frames of clients hold, over all connections.

A connection that has not sent a whole frame may come from any program, so it holds at most FIRST_BYTES. A larger first
frame waits, unread, for one of SLOTS places, and must then arrive in time. All unfinished frames together hold at most
GATHERED_MAX. Beyond that, the connection with the oldest unfinished frame is closed. A client that sends at a decent
rate never has the oldest frame.

In a Gateway, a frame above FIRST_BYTES also waits, unread, until the memory for requests has room. Its whole size is
then reserved. Any room is enough, so a frame that is larger than all of that memory passes too. A frame that stalls
while others wait loses its reservation.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

FIRST_BYTES = 16 * 1024
SLOTS = 4
# A large first frame has this long, and a second more for each RATE bytes of it.
SLOT_S = 5.0
RATE = 4 * 1024 * 1024
GATHERED_MAX = 256 * 1024 * 1024
# A frame has stalled if less than this part of it arrives in this time.
STALL_PART, STALL_S = 0.05, 0.5
# A frame is huge above this part of the memory for requests. Huge frames leave half of that memory to the others.
HUGE_PART = 1 / 16
# Frames above BULK_BYTES fill only this part of that memory. A connection gets one frame in for each wait, so a client
# with many small requests would otherwise fall behind until it times out, and send them again.
BULK_BYTES, BULK_PART = 128 * 1024, 7 / 8


class Taker(Protocol):
    """A stream, as the intake sees it."""

    loop: asyncio.AbstractEventLoop
    frames: int

    def on_frame_admitted(self) -> None:
        """Receive the large frame now."""

    def close(self, reason: str) -> None:
        """Close the stream: its frame has taken too much time or memory."""


class Requests(Protocol):
    """The memory for requests. Whole frames hold ``bytes`` of it, and those above BULK_BYTES ``bulk_bytes``."""

    bytes: int
    bulk_bytes: int
    limit: int

    def report_wait_started(self, who: object) -> None:
        """A client begins to wait for this memory."""

    def report_wait_ended(self, who: object) -> None:
        """That wait is over."""


class Intake:
    """The unfinished frames of one process."""

    def __init__(self, slots: int = SLOTS, gathered_max: int = GATHERED_MAX, slot_s: float = SLOT_S) -> None:
        self._slots = slots
        self._slot_s = slot_s
        self._gathered_max = gathered_max
        # The first frames that wait for a place, and those that have one. A deadline begins when its frame is read.
        self._queue: dict[Taker, int] = {}
        self._placed: dict[Taker, asyncio.TimerHandle | None] = {}
        # The bytes received of each unfinished frame, oldest frame first.
        self._gathering: dict[Taker, int] = {}
        self._gathered = 0
        self.requests: Requests | None = None
        # The sizes of the frames that wait for memory, and of those that have reserved it.
        self.waiting: dict[Taker, int] = {}
        self._reservations: dict[Taker, int] = {}
        self._reserved = self._reserved_by_huge = 0
        self._watches_stalls = False

    def try_admit_frame(self, stream: Taker, size: int) -> bool:
        """Whether a frame of this size may be received now. If not, ``on_frame_admitted`` is called later."""
        if stream.frames == 0 and stream not in self._placed:
            if len(self._placed) >= self._slots:
                self._queue[stream] = size
                return False
            self._placed[stream] = None
        if self.requests is not None and not self._has_free_memory(self.requests, size):
            self.waiting[stream] = size
            self.requests.report_wait_started(stream)
            self._schedule_stall_check(stream.loop)
            return False
        self._reserve_memory(stream, size)
        return True

    def on_frame_progress(self, stream: Taker, have: int) -> None:
        """``have`` bytes of the frame have arrived."""
        before = self._gathering.get(stream)
        if before is None:
            return
        self._gathering[stream] = have
        self._gathered += have - before
        while self._is_over_memory_limit():
            oldest = next(iter(self._gathering))
            oldest.close(f"unfinished frames hold {self._gathered} bytes, and this one is the oldest")

    def release_frame_memory(self, stream: Taker) -> None:
        """The frame was handed over, or the connection has ended."""
        self._queue.pop(stream, None)
        self._gathered -= self._gathering.pop(stream, 0)
        if stream in self._reservations:
            self._end_reservation(stream)
        if self.waiting and self.requests is not None:
            if self.waiting.pop(stream, 0):
                self.requests.report_wait_ended(stream)
            self.admit_waiting_frames()
        if stream in self._placed:
            if (timer := self._placed.pop(stream)) is not None:
                timer.cancel()
            self._admit_next_queued()

    def is_full(self) -> bool:
        """Whether every frame above FIRST_BYTES would have to wait for memory."""
        return self.requests is not None and not self._has_free_memory(self.requests, 0)

    def admit_waiting_frames(self) -> None:
        """Let the frames in for which there is room now, the oldest first."""
        requests = self.requests
        assert requests is not None
        admitted = []
        for stream, size in self.waiting.items():
            if self._has_free_memory(requests, size):
                self._reserve_memory(stream, size)
                admitted.append(stream)
            elif self.is_full():
                break
        for stream in admitted:
            del self.waiting[stream]
            requests.report_wait_ended(stream)
            stream.on_frame_admitted()

    def _admit_next_queued(self) -> None:
        if self._queue:
            stream = next(iter(self._queue))
            if self.try_admit_frame(stream, self._queue.pop(stream)):
                stream.on_frame_admitted()

    def _has_free_memory(self, requests: Requests, size: int) -> bool:
        reserved = self._reserved
        if self._reserved_by_huge and not self._is_huge_frame(size):
            reserved -= max(self._reserved_by_huge - requests.limit // 2, 0)
        if size > BULK_BYTES and requests.bulk_bytes + reserved >= requests.limit * BULK_PART:
            return False
        return requests.bytes + reserved < requests.limit

    def _is_huge_frame(self, size: int) -> bool:
        return self.requests is not None and size > self.requests.limit * HUGE_PART

    def _is_over_memory_limit(self) -> bool:
        if self._gathered > self._gathered_max:
            return True
        if self.requests is None or self._gathered <= self.requests.limit:
            return False
        # Only frames that have lost their reservations can exceed this limit.
        return self._gathered - max(self._gathering.values()) > 2 * self.requests.limit

    def _reserve_memory(self, stream: Taker, size: int) -> None:
        self._gathering[stream] = 0
        self._reservations[stream] = size
        self._reserved += size
        if self._is_huge_frame(size):
            self._reserved_by_huge += size
        if stream in self._placed:
            self._placed[stream] = stream.loop.call_later(
                self._slot_s + size / RATE, stream.close, "a large first frame did not arrive in time"
            )

    def _end_reservation(self, stream: Taker) -> None:
        size = self._reservations.pop(stream)
        self._reserved -= size
        if self._is_huge_frame(size):
            self._reserved_by_huge -= size

    def _schedule_stall_check(self, loop: asyncio.AbstractEventLoop) -> None:
        if self.waiting and not self._watches_stalls:
            self._watches_stalls = True
            progress = {stream: (stream.frames, self._gathering[stream]) for stream in self._reservations}
            loop.call_later(STALL_S, self._end_stalled_reservations, loop, progress)

    def _end_stalled_reservations(self, loop: asyncio.AbstractEventLoop, before: dict[Taker, tuple[int, int]]) -> None:
        self._watches_stalls = False
        for stream, (frames, had) in before.items():
            size = self._reservations.get(stream)
            if size and stream.frames == frames and self._gathering[stream] - had < size * STALL_PART:
                self._end_reservation(stream)
        self.admit_waiting_frames()
        self._schedule_stall_check(loop)


intake: Intake = Intake()

"""The order in which frames leave when many lanes share one connection. *Pure.*

Frames of one lane stay in order. Between lanes, those that had nothing waiting take every other turn: a small request
passes the megabytes of other lanes, and keeps none of them from leaving. The other lanes alternate by bytes, not by
frames. Otherwise a lane with small frames would fall ever further behind those with large ones.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final, NamedTuple

from logeion.wire.buffers import Buffer

# How many bytes a lane with a backlog sends before the next such lane does. A frame counts as FRAME_BYTES_MIN at least.
SHARE_BYTES: Final = 256 * 1024
FRAME_BYTES_MIN: Final = 1024


class QueuedFrame(NamedTuple):
    """A frame that waits for its turn."""

    buffers: list[Buffer]
    size: int
    on_sent: Callable[[], object] | None


class SendOrder:
    """The frames that wait, by the number of their lane."""

    def __init__(self) -> None:
        # Whether any frame waits. Each small message reads this, so it is no property.
        self.waiting: bool = False
        self._frames: dict[int, deque[QueuedFrame]] = {}
        self._sizes: dict[int, int] = {}
        # Each lane with frames is in one queue: ``_fresh`` until its first turn, then ``_served``.
        self._fresh: deque[int] = deque()
        self._served: deque[int] = deque()
        self._fresh_turn = True
        # What the first lane of ``_served`` has sent of its share.
        self._share_used = 0

    def queued_bytes(self, lane: int) -> int:
        """How many bytes of this lane wait."""
        return self._sizes.get(lane, 0)

    def enqueue_frame(self, lane: int, frame: QueuedFrame) -> None:
        """This frame leaves after those that the lane has waiting."""
        frames = self._frames.get(lane)
        if frames is None:
            self._frames[lane] = deque((frame,))
            self._sizes[lane] = frame.size
            self._fresh.append(lane)
            self.waiting = True
        else:
            frames.append(frame)
            self._sizes[lane] += frame.size

    def pop_next_frame(self) -> QueuedFrame:
        """The frame whose turn it is."""
        lanes = self._fresh if self._fresh and (self._fresh_turn or not self._served) else self._served
        self._fresh_turn = lanes is self._served
        lane = lanes.popleft()
        frames = self._frames[lane]
        frame = frames.popleft()
        stays_first = False
        if lanes is self._served:
            used = self._share_used + max(frame.size, FRAME_BYTES_MIN)
            stays_first = bool(frames) and used < SHARE_BYTES
            self._share_used = used if stays_first else 0
        if frames:
            self._sizes[lane] -= frame.size
            if stays_first:
                self._served.appendleft(lane)
            else:
                self._served.append(lane)
        else:
            del self._frames[lane], self._sizes[lane]
            self.waiting = bool(self._frames)
        return frame

    def drop_lane_frames(self, lane: int) -> list[QueuedFrame]:
        """Forget the frames of this lane."""
        frames = self._frames.pop(lane, None)
        if frames is None:
            return []
        del self._sizes[lane]
        self.waiting = bool(self._frames)
        (self._fresh if lane in self._fresh else self._served).remove(lane)
        return list(frames)

    def queued_frames(self) -> Iterator[QueuedFrame]:
        """Every frame that waits."""
        return chain.from_iterable(self._frames.values())

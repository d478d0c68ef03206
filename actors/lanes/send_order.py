"""The order in which frames leave when many lanes share one connection. *Pure.*

Frames of one lane stay in order. Between lanes, those that had nothing waiting take every other turn: a small request
passes the megabytes of other lanes, and keeps none of them from leaving.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from itertools import chain
from typing import NamedTuple

from logeion.wire.buffers import Buffer


class Waiting(NamedTuple):
    """A frame that waits for its turn."""

    buffers: list[Buffer]
    size: int
    on_sent: Callable[[], None] | None


class SendOrder:
    """The frames that wait, by the number of their lane. True while there are any."""

    def __init__(self) -> None:
        self.frames: dict[int, deque[Waiting]] = {}
        self._sizes: dict[int, int] = {}
        # Each lane with frames is in one queue: ``_fresh`` until its first turn, then ``_served``.
        self._fresh: deque[int] = deque()
        self._served: deque[int] = deque()
        self._fresh_turn = True

    def __bool__(self) -> bool:
        return bool(self.frames)

    def size(self, lane: int) -> int:
        """How many bytes of this lane wait."""
        return self._sizes.get(lane, 0)

    def put(self, lane: int, frame: Waiting) -> None:
        """This frame leaves after those that the lane has waiting."""
        frames = self.frames.get(lane)
        if frames is None:
            self.frames[lane] = deque((frame,))
            self._sizes[lane] = frame.size
            self._fresh.append(lane)
        else:
            frames.append(frame)
            self._sizes[lane] += frame.size

    def take(self) -> Waiting:
        """The frame whose turn it is."""
        lanes = self._fresh if self._fresh and (self._fresh_turn or not self._served) else self._served
        self._fresh_turn = lanes is self._served
        lane = lanes.popleft()
        frames = self.frames[lane]
        frame = frames.popleft()
        if frames:
            self._sizes[lane] -= frame.size
            self._served.append(lane)
        else:
            del self.frames[lane], self._sizes[lane]
        return frame

    def drop(self, lane: int) -> list[Waiting]:
        """Forget the frames of this lane."""
        frames = self.frames.pop(lane, None)
        if frames is None:
            return []
        del self._sizes[lane]
        (self._fresh if lane in self._fresh else self._served).remove(lane)
        return list(frames)

    def all(self) -> Iterator[Waiting]:
        """Every frame that waits."""
        return chain.from_iterable(self.frames.values())

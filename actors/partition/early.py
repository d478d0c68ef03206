"""The messages that reach a leader before its log is open. The leader gets them later, in order."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from ..lanes.lane import Lane, LaneListener, OnLane, OnMessage
from ..lanes.stream import Frame
from ..runtime.system import System


class EarlyMessages:
    """Listens at ``path``. ``needed`` is called at the first message, so that the log is opened."""

    def __init__(self, system: System, path: Path, needed: Callable[[], None]) -> None:
        self._needed = needed
        self._kept: list[tuple[Lane, int, Any, Frame]] = []
        self._serve: OnLane | None = None
        self.listener: LaneListener = system.listen(path, self._on_lane_opened)

    def _on_lane_opened(self, lane: Lane) -> None:
        if self._serve is not None:
            self._serve(lane)
        else:
            lane.on_message = self._buffer_message

    def _buffer_message(self, lane: Lane, request: int, message: Any, frame: Frame) -> None:
        frame.retain()
        self._kept.append((lane, request, message, frame))
        if len(self._kept) == 1:
            self._needed()

    def hand_over_lanes_and_messages(self, on_lane: OnLane, on_message: OnMessage) -> None:
        """Give all lanes and kept messages to the leader, whose log is open now.

        Messages of a closed lane are dropped: their sender believes that this leader has ended.
        """
        self._serve = on_lane
        for lane in list(self.listener.lanes):
            on_lane(lane)
        kept, self._kept = self._kept, []
        for lane, request, message, frame in kept:
            if not lane.closed:
                on_message(lane, request, message, frame)
            frame.release()

"""Has the workers delete the node's oldest records while its disk is over half full (``storage/oldest_first.py``)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from ... import messages as m
from ...lanes.lane import Lane, LaneError
from ...storage.oldest_first import OldestFirst

# How long a worker may take to answer, the pause after a deletion, and the pause before a new look without one.
ANSWER_S, DELETED_S, WAIT_S = 10.0, 0.02, 0.25


class RoomMaker:
    """``workers`` gives the lanes of the workers. ``is_ready`` says whether the node has started its partitions."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, workers: Callable[[], list[Lane]], is_ready: Callable[[], bool]
    ) -> None:
        self._loop, self._workers, self._is_ready = loop, workers, is_ready
        self._decisions = OldestFirst()
        self._lock = asyncio.Lock()
        self._passes = 0

    async def make_room(self) -> None:
        """Return after a pass that has begun after this call. Those who ask meanwhile share the next pass."""
        asked_in = self._passes
        async with self._lock:
            if self._passes == asked_in:
                self._passes += 1
                await self._delete_until_half()

    @property
    def freed_bytes(self) -> int:
        """The bytes of old records that have gone since this Node's start."""
        return self._decisions.freed_bytes

    async def preview(self, wanted_bytes: int) -> tuple[list[m.OldSegment], bool]:
        """The segments that would go first, and whether all logs have answered."""
        replies = await self._ask_workers(m.PreviewOldSegments(wanted_bytes=wanted_bytes))
        answers = [reply for reply in replies if isinstance(reply, m.OldSegmentsListed)]
        is_complete = self._is_ready() and sum(answer.is_complete for answer in answers) == len(replies)
        return [segment for answer in answers for segment in answer.segments], is_complete

    async def _delete_until_half(self) -> None:
        ordered: dict[str, int] = {}
        while True:
            replies = await self._ask_workers(m.ListOldSegments())
            if not (answers := [reply for reply in replies if isinstance(reply, m.OldSegmentsListed)]):
                return
            segments = (segment for answer in answers for segment in answer.segments)
            stuck = {segment.actor for segment in segments if segment.end <= ordered.get(segment.actor, -1)}
            has_all = self._is_ready() and len(answers) == len(replies)
            plan = self._decisions.plan(answers, self._loop.time(), has_all=has_all, stuck=stuck)
            if plan is None:
                return
            if not plan.waits:
                await self._ask_workers(m.DeleteOldSegments(ends=plan.ends))
                if not plan.ends:
                    return
                ordered |= plan.ends
            await asyncio.sleep(WAIT_S if plan.waits else DELETED_S)

    async def _ask_workers(self, message: m.Message) -> list[m.AnyMessage | None]:
        return await asyncio.gather(*(_ask(lane, message) for lane in self._workers()))


async def _ask(lane: Lane, message: m.Message) -> m.AnyMessage | None:
    with suppress(LaneError):
        return await lane.request(message, timeout_s=ANSWER_S)
    return None

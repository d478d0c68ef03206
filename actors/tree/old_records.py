"""A worker's part when old records must go: it calls Node, lists its logs' oldest segments, and deletes the chosen.

See docs/design/storage.md#records-that-nobody-has-given-a-retention.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from msgspec.structs import replace

from .. import messages as m
from ..lanes.lane import LaneError, run_as_actor
from ..runtime.resident import Resident
from ..runtime.shell import Shell
from ..runtime.specs import FollowerSpec, LeaderSpec
from ..storage.oldest_first import bytes_over_half, take_oldest
from ..storage.room import HOLD_S, Room
from ..storage.shell import LogShell
from ..storage.upkeep import Upkeep

# How long the logs may take for one step, and how many are called in one turn of the loop.
STEP_S, VISITS = 2.0, 20
# The most segments in one answer.
LISTED_MAX = 1000
# After a pass, a full disk refuses at once for this time, plus this many times the pass's duration.
SETTLED_S, SETTLED_FACTOR = 1.0, 10
# The pause between two calls of Node.
PAUSE_S = 0.05

Done = Callable[[], None]


def _keep_oldest(segments: list[m.OldSegment]) -> list[m.OldSegment]:
    *kept, last = take_oldest(segments, sys.maxsize)[:LISTED_MAX]
    return [*kept, replace(last, has_more=True)]


class OldRecords:
    """Serves the ``DiskSpace`` of one worker."""

    def __init__(self, worker: Shell, residents: Mapping[str, Resident]) -> None:
        self._worker, self._loop, self._residents = worker, worker.loop, residents
        self._space = worker.system.disk_space
        self._space.ask_for_room = self._ask_for_room
        self._is_wanted = self._is_asking = False
        # Whether the disk was full at the last listing.
        self._was_low = False

    def _ask_for_room(self) -> None:
        """The caller is one of the worker's actors."""
        self._is_wanted = True
        if not self._is_asking:
            self._is_asking = True
            self._loop.call_soon(lambda: self._worker.spawn(self._ask_node()))

    async def _ask_node(self) -> None:
        while self._is_wanted:
            self._is_wanted, began = False, self._loop.time()
            if await self._request_pass():
                self._space.settled_from, now = began, self._loop.time()
                if self._was_low:
                    self._space.settled_until = now + min(SETTLED_S + SETTLED_FACTOR * (now - began), HOLD_S)
            else:
                self._is_wanted = True
            await asyncio.sleep(PAUSE_S)
        self._is_asking = False

    async def _request_pass(self) -> bool:
        if (lane := self._worker.node_lane) is not None:
            with suppress(LaneError):
                await lane.request(m.MakeRoom(), timeout_s=HOLD_S)
                return True
        return False

    async def list_segments(self) -> m.OldSegmentsListed:
        """The answer to ``ListOldSegments``. On a full disk, all else that retention can free goes first."""
        room = Room(self._worker.system, self._worker.spec.data_dir)
        has_hidden_limit, self._space.has_hidden_limit = self._space.has_hidden_limit, False
        if is_low := room.measure_free_space().is_low_on_space or has_hidden_limit:
            await self._visit(self._residents, lambda _, upkeep, done: upkeep.free_space(done))
        wanted = sys.maxsize if is_low else bytes_over_half(*room.measure_used_and_free_bytes())
        listed = await self.preview_segments(wanted)
        shells = [self._open_shell(actor) for actor in self._log_actors(self._residents)]
        served = [shell.serving for shell in shells if shell is not None and shell.serving is not None]
        used, free = room.measure_used_and_free_bytes()
        self._was_low = room.is_low_on_space or has_hidden_limit
        return replace(
            listed,
            used_bytes=used,
            free_bytes=free,
            is_low=room.is_low_on_space,
            has_hidden_limit=has_hidden_limit,
            live_bytes=sum(serving.log.size for serving in served),
            deleted_bytes=sum(serving.log.segment_files.deleted_bytes for serving in served),
        )

    async def preview_segments(self, wanted: int) -> m.OldSegmentsListed:
        """The oldest segments of each log up to these bytes, without the disk's figures."""
        segments: list[m.OldSegment] = []
        busy: list[str] = []
        # Younger segments have no place in the answer.
        until_ms = sys.maxsize

        def list_log(actor: str, upkeep: Upkeep, done: Done) -> None:
            nonlocal segments, until_ms
            segments += upkeep.list_old_segments(actor, wanted, until_ms)
            if len(segments) > 2 * LISTED_MAX:
                segments = _keep_oldest(segments)
                until_ms = segments[-1].newest_ms
            if upkeep.is_freeing_space:
                busy.append(actor)
            done()

        is_complete = await self._visit(self._residents, list_log) if wanted > 0 else True
        if len(segments) > LISTED_MAX:
            segments = _keep_oldest(segments)
        return m.OldSegmentsListed(segments=segments, is_complete=is_complete and not busy)

    async def delete_segments(self, order: m.DeleteOldSegments) -> None:
        """Do what Node has decided. The order also names the logs of other workers."""
        await self._visit(order.ends, lambda actor, upkeep, done: upkeep.delete_old_segments(order.ends[actor], done))

    def _log_actors(self, actors: Iterable[str]) -> list[str]:
        residents = filter(None, map(self._residents.get, actors))
        return [resident.spec.actor for resident in residents if isinstance(resident.spec, LeaderSpec | FollowerSpec)]

    def _open_shell(self, actor: str) -> LogShell[Any] | None:
        resident = self._residents.get(actor)
        shell = None if resident is None or resident.ending else resident.shell
        return shell if isinstance(shell, LogShell) and shell.serves and shell.serving is not None else None

    async def _visit(self, actors: Iterable[str], step: Callable[[str, Upkeep, Done], None]) -> bool:
        """Run the step as each of these actors that has a log. Returns whether all have finished it in time."""
        names = self._log_actors(actors)
        pending, finished = set(names), asyncio.Event()
        is_complete = True

        def on_done(actor: str) -> None:
            pending.discard(actor)
            if not pending:
                finished.set()

        def run_step(actor: str, shell: LogShell[Any]) -> None:
            if actor in pending and shell.serving is not None:
                step(actor, shell.serving.upkeep, partial(on_done, actor))

        for number, actor in enumerate(names, 1):
            if (shell := self._open_shell(actor)) is None:
                is_complete = False
                on_done(actor)
            else:
                run_as_actor(shell.loop, run_step, actor, shell)
            if not number % VISITS:
                await asyncio.sleep(0)
        if pending:
            timer = self._worker.start_timer(STEP_S, finished.set)
            await finished.wait()
            timer.cancel()
        is_complete &= not pending
        pending.clear()
        return is_complete

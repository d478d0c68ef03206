"""Finds out that the disk hangs. Such a disk reports no error, and Node itself does not wait for it."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable
from pathlib import Path

from ...component import Component
from ...runtime.system import System

log: logging.Logger = logging.getLogger(__name__)

NAME = "disk-probe"
# The pause between two probes is this part of the limit.
PAUSE = 0.25
# The number of waits into which the limit is split.
# A time in which the whole process was stopped then uses up only one.
WAITS = 4


class DiskWatch(Component):
    """A thread overwrites and syncs one byte, again and again, while ``needed`` holds.

    ``hung`` is true once such a probe has run for more than ``limit_s``, and until a later one ends in time. A limit of
    0 turns the watch off.
    """

    def __init__(self, system: System, run_dir: Path, limit_s: float, needed: Callable[[], bool]) -> None:
        super().__init__(system.loop)
        self.hung: bool = False
        self._system, self._path, self._limit_s, self._needed = system, run_dir / NAME, limit_s, needed
        if limit_s:
            self.spawn(self._probe_forever())

    async def _probe_forever(self) -> None:
        loop, thread = self.loop, self._system.create_executor(1, NAME)
        while True:
            await asyncio.sleep(PAUSE * self._limit_s)
            if not self._needed():
                continue
            began = loop.time()
            while await self._probe_times_out(probe := loop.run_in_executor(thread, self._write_probe_byte)):
                if not self.hung:
                    self.hung = True
                    log.error(
                        "the disk of %s hangs: a sync has run for %.1f s (node.disk_hung_ms). This node sends no "
                        "heartbeats and takes no clients until a sync ends in time, so that other nodes lead its "
                        "partitions",
                        self._path.parent.parent,
                        self._limit_s,
                    )
                await probe
            if self.hung:
                self.hung = False
                log.warning("the disk answers again, after %.1f s", loop.time() - began)

    async def _probe_times_out(self, probe: asyncio.Future[None]) -> bool:
        for _ in range(WAITS):
            await asyncio.wait([probe], timeout=self._limit_s / WAITS)
            if probe.done():
                return False
        return True

    def _write_probe_byte(self) -> None:
        files = self._system.files
        # An error is an answer, too. The logs deal with a disk that is full or broken.
        with contextlib.suppress(OSError):
            fd = files.open(str(self._path), os.O_WRONLY | os.O_CREAT)
            try:
                files.write_all(fd, [b"\n"], 0)
                files.fdatasync(fd)
            finally:
                files.close(fd)

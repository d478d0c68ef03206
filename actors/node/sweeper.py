"""Node's work on directories, in a thread: many are put aside at a time, and their files are removed afterwards."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from logeion.log import held
from logeion.log.files import Files
from logeion.log.names import DELETED
from logeion.log.store import Store
from logeion.wire.errors import StorageError

from ..lanes.kept_lane import raise_errors
from ..metadata import Key
from ..runtime.system import System
from . import directories
from .events import AnyEvent, DirectoryRemoved, RemoveDirectory, Stray
from .machine import NodeMachine

log: logging.Logger = logging.getLogger(__name__)

T = TypeVar("T")

# How many directories the thread renames before the machine hears of them.
TOGETHER = 200


class Sweeper:
    """``step`` gives an event to the machine. Renames go before removals: a new topic may wait for the name."""

    def __init__(self, system: System, data_dir: Path, step: Callable[[AnyEvent], None]) -> None:
        self._system = system
        self._data_dir = data_dir
        self._step = step
        self._thread = system.threads(1, "directories")
        self._going: deque[RemoveDirectory] = deque()
        self._aside: deque[Path] = deque()
        self._task: asyncio.Task[None] | None = None

    def close(self) -> None:
        """Begin nothing more. The next Node finds what is left."""
        if self._task is not None:
            self._task.cancel()
        self._thread.shutdown(wait=False, cancel_futures=True)

    def remove(self, effect: RemoveDirectory) -> None:
        """Free the name of this directory, and remove its files later."""
        self._going.append(effect)
        self._begin()

    async def sweep(self, machine: NodeMachine) -> None:
        """Once, at the start: remove what earlier Nodes left, and directories that do not belong on this node."""
        try:
            found = await self._off_loop(directories.partitions, self._data_dir)
            foreign = [one for one in found if (one.topic_id, one.partition) not in machine.locals]
            strays = [one for one in foreign if one.topic_id not in machine.image.topics]
            await self._off_loop(directories.set_strays_aside, strays)
            for one in foreign:
                if one.topic_id in machine.image.topics and (one.topic_id, one.partition) not in machine.locals:
                    log.warning("%s: is assigned to other nodes by now, and removed", one.path)
                    self._step(Stray(topic_id=one.topic_id, partition=one.partition))
            left = await self._off_loop(directories.leftovers, self._data_dir)
            noted = await self._off_loop(lambda files: held.noted(Store(files, str(self._data_dir))))
            await self._off_loop(self._forget, [key for key in noted if key not in machine.locals])
        except (OSError, StorageError) as error:
            log.warning("%s: cannot be swept: %s", self._data_dir, error)
        else:
            self._aside.extend(left)
            self._begin()

    def _begin(self) -> None:
        if self._task is None:
            self._task = self._system.loop.create_task(self._work())
            self._task.add_done_callback(raise_errors)

    async def _work(self) -> None:
        while self._going or self._aside:
            if not self._going:
                await self._off_loop(directories.remove, self._aside.popleft())
                continue
            some = [self._going.popleft() for _ in range(min(TOGETHER, len(self._going)))]
            for effect, result in zip(some, await self._off_loop(self._put_aside, some), strict=True):
                self._note(effect, result)
        self._task = None

    def _note(self, effect: RemoveDirectory, result: Path | OSError | None) -> None:
        name = f"{effect.topic}-{effect.partition}"
        if isinstance(result, OSError):
            log.error("%s: cannot be put aside: %s", name, result)
        elif result is not None and effect.keep:
            log.error("%s: its log failed, and is begun afresh; set aside as %s", name, result)
        elif result is not None:
            self._aside.append(result)
        failed = isinstance(result, OSError)
        self._step(DirectoryRemoved(topic_id=effect.topic_id, partition=effect.partition, failed=failed))

    async def _off_loop(self, work: Callable[..., T], *arguments: Any) -> T:
        system = self._system
        return await system.loop.run_in_executor(self._thread, partial(work, *arguments, files=system.files))

    def _forget(self, keys: list[Key], files: Files) -> None:
        try:
            held.forget(Store(files, str(self._data_dir)), keys)
        except StorageError as error:
            log.warning("%s", error)

    def _put_aside(self, some: list[RemoveDirectory], files: Files) -> list[Path | OSError | None]:
        # The notes go first: a note without its directory means damage.
        self._forget([(one.topic_id, one.partition) for one in some], files)
        results: list[Path | OSError | None] = []
        for one in some:
            suffix = directories.FAILED if one.keep else DELETED
            try:
                aside = directories.put_aside(self._data_dir, one.topic, one.topic_id, one.partition, suffix, files)
            except OSError as error:
                results.append(error)
            else:
                results.append(aside)
        return results

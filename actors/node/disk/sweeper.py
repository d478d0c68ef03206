"""Node's work on directories, in a thread: many are put aside at a time, and their files are removed afterwards."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from logeion.log.checks import held
from logeion.log.disk.files import Files
from logeion.log.disk.store import Store
from logeion.log.formats.names import DELETED, STRAY
from logeion.wire.errors import StorageError

from ...component import Component
from ...messages import Committed
from ...metadata.image import Key, TopicDeleted
from ...runtime.system import System
from ..machine.events import AnyEvent, DirectoryRemoved, RemoveDirectory, Stray
from ..machine.state import NodeState
from . import directories

log: logging.Logger = logging.getLogger(__name__)


# How many directories the thread renames before the machine hears of them.
TOGETHER = 200
# All deletions within this time share one search of the data directory.
PURGE_S = 1.0


class Sweeper(Component):
    """``step`` gives an event to the machine. Renames go before removals: a new topic may wait for the name."""

    def __init__(self, system: System, data_dir: Path, step: Callable[[AnyEvent], None]) -> None:
        super().__init__(system.loop)
        # Done when the sweep at the start has ended.
        self.swept: asyncio.Future[None] = system.loop.create_future()
        self._system = system
        self._data_dir = data_dir
        self._step = step
        self._thread = system.create_executor(1, "directories")
        self._going: deque[RemoveDirectory] = deque()
        self._aside: deque[Path] = deque()
        self._task: asyncio.Task[None] | None = None
        self._purging: asyncio.Task[None] | None = None
        self._purge_due = False

    def close(self) -> None:
        """Begin nothing more. The next Node finds what is left."""
        self.cancel_tasks()
        self._thread.shutdown(wait=False, cancel_futures=True)

    def queue_removal(self, effect: RemoveDirectory) -> None:
        """Free the name of this directory, and remove its files later."""
        self._going.append(effect)
        self._ensure_task_running()

    async def remove_stale_directories(self, node_state: NodeState) -> None:
        """Once, at the start: remove what earlier Nodes left, and directories that do not belong on this node."""
        try:
            found = await self._run_in_thread(directories.list_partition_dirs, self._data_dir)
            foreign = [
                directory for directory in found if (directory.topic_id, directory.partition) not in node_state.locals
            ]
            unknown = [
                directory
                for directory in foreign
                if node_state.image.partition(directory.topic_id, directory.partition) is None
            ]
            going = [
                RemoveDirectory(
                    topic=directory.topic,
                    topic_id=directory.topic_id,
                    partition=directory.partition,
                    stray=directory.topic_id not in node_state.image.deleted,
                )
                for directory in unknown
            ]
            for effect, result in zip(
                going, await self._run_in_thread(self._rename_directories_aside, going), strict=True
            ):
                self._on_rename_result(effect, result)
            for directory in foreign:
                key = (directory.topic_id, directory.partition)
                if node_state.image.partition(*key) is not None and key not in node_state.locals:
                    log.info("%s: is assigned to other nodes by now, and removed", directory.path)
                    self._step(Stray(topic_id=directory.topic_id, partition=directory.partition))
            left = await self._run_in_thread(directories.list_pending_deletions, self._data_dir)
            noted = await self._run_in_thread(
                lambda files: held.list_held_partitions(Store(files, str(self._data_dir)))
            )
            await self._run_in_thread(
                self._forget_held_partitions, [key for key in noted if key not in node_state.locals]
            )
        except (OSError, StorageError) as error:
            log.warning("%s: cannot be swept: %s", self._data_dir, error)
        else:
            self._aside.extend(left)
            self._ensure_task_running()
            self._schedule_deleted_topic_purge(node_state)
        self.swept.set_result(None)

    def on_metadata_committed(self, event: Committed, node_state: NodeState) -> None:
        """The machine has applied these records."""
        if any(isinstance(record, TopicDeleted) for record in event.records):
            self._schedule_deleted_topic_purge(node_state)

    def _schedule_deleted_topic_purge(self, node_state: NodeState) -> None:
        self._purge_due = True
        if self._purging is None or self._purging.done():
            self._purging = self.spawn(self._purge_deleted_topics(node_state))

    async def _purge_deleted_topics(self, node_state: NodeState) -> None:
        """Remove what was set aside of deleted topics."""
        while self._purge_due:
            await asyncio.sleep(PURGE_S)
            self._purge_due = False
            try:
                kept = await self._run_in_thread(directories.list_set_aside_dirs, self._data_dir)
            except OSError as error:
                log.warning("%s: cannot be swept: %s", self._data_dir, error)
            else:
                self._aside.extend(path for path, topic_id in kept.items() if topic_id in node_state.image.deleted)
                self._ensure_task_running()

    def _ensure_task_running(self) -> None:
        if self._task is None:
            self._task = self.spawn(self._process_removals())

    async def _process_removals(self) -> None:
        while self._going or self._aside:
            if not self._going:
                await self._run_in_thread(directories.delete_directory, self._aside.popleft())
                continue
            some = [self._going.popleft() for _ in range(min(TOGETHER, len(self._going)))]
            for effect, result in zip(
                some, await self._run_in_thread(self._rename_directories_aside, some), strict=True
            ):
                self._on_rename_result(effect, result)
                failed = isinstance(result, OSError)
                self._step(DirectoryRemoved(topic_id=effect.topic_id, partition=effect.partition, failed=failed))
        self._task = None

    def _on_rename_result(self, effect: RemoveDirectory, result: Path | OSError | None) -> None:
        name = f"{effect.topic}-{effect.partition}"
        if isinstance(result, OSError):
            log.error("%s: cannot be put aside: %s", name, result)
        elif result is not None and result.suffix == STRAY:
            log.warning("%s: the metadata knows neither this partition nor its deletion; set aside as %s", name, result)
        elif result is not None and effect.keep:
            log.error("%s: its log failed, and is begun afresh; set aside as %s", name, result)
        elif result is not None:
            self._aside.append(result)

    async def _run_in_thread[T](self, work: Callable[..., T], *arguments: Any) -> T:
        system = self._system
        return await system.loop.run_in_executor(self._thread, partial(work, *arguments, files=system.files))

    def _forget_held_partitions(self, keys: list[Key], files: Files) -> None:
        try:
            held.remove_held_files(Store(files, str(self._data_dir)), keys)
        except StorageError as error:
            log.warning("%s", error)

    def _rename_directories_aside(self, some: list[RemoveDirectory], files: Files) -> list[Path | OSError | None]:
        # The notes go first: a note without its directory means damage.
        self._forget_held_partitions([(directory.topic_id, directory.partition) for directory in some], files)
        results: list[Path | OSError | None] = []
        for directory in some:
            suffix = STRAY if directory.stray else directories.FAILED if directory.keep else DELETED
            try:
                aside = directories.rename_partition_dir_aside(
                    self._data_dir, directory.topic, directory.topic_id, directory.partition, suffix, files
                )
            except OSError as error:
                results.append(error)
            else:
                results.append(aside)
        return results

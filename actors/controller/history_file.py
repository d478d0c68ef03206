"""The file ``quorum-history``: which metadata this node has seen committed. A voter's log does not say that."""

from __future__ import annotations

import asyncio
import logging
import zlib
from pathlib import Path

import msgspec

from ..component import Component
from ..runtime.system import System
from .cluster_id import Seen

log: logging.Logger = logging.getLogger(__name__)

NAME = "quorum-history"
# The pause between two writes.
PAUSE_S = 0.1
_LIMIT = 65_536


class HistoryFile(Component):
    """A CRC, then msgpack. A thread writes the file, so no commit waits for it."""

    def __init__(self, system: System, data_dir: Path, generation: int) -> None:
        super().__init__(system.loop)
        self._system, self._path, self._generation = system, data_dir / NAME, generation
        self._thread = system.create_executor(1, "history")
        self._waiting: Seen | None = None
        self._task: asyncio.Task[None] | None = None

    def load(self) -> Seen:
        """Nothing counts as seen if the file is missing, damaged, or older than a recovery of the cluster."""
        try:
            data = self._system.files.read_file(str(self._path), _LIMIT)
            if zlib.crc32(data[4:]).to_bytes(4) != data[:4]:
                raise ValueError("its CRC is wrong")
            generation, seen = msgspec.msgpack.decode(data[4:], type=tuple[int, Seen])
        except FileNotFoundError:
            return Seen()
        except (OSError, ValueError, msgspec.DecodeError) as error:
            log.warning("%s: cannot be read, and is written anew: %s", self._path, error)
            return Seen()
        return seen if generation == self._generation else Seen()

    def save_soon(self, seen: Seen) -> None:
        """Write the file soon."""
        self._waiting = seen
        if self._task is None:
            self._task = self.spawn(self._write_pending())

    async def close(self) -> None:
        """Finish the last write."""
        if self._task is not None:
            await asyncio.wait([self._task], timeout=10 * PAUSE_S)

    async def _write_pending(self) -> None:
        while self._waiting is not None:
            seen, self._waiting = self._waiting, None
            try:
                await self.loop.run_in_executor(self._thread, self._write_history_file, seen)
            except OSError as error:
                log.warning("%s: cannot be written: %s", self._path, error)
            await asyncio.sleep(PAUSE_S)
        self._task = None

    def _write_history_file(self, seen: Seen) -> None:
        data, files = msgspec.msgpack.encode((self._generation, seen)), self._system.files
        files.replace_file(str(self._path), zlib.crc32(data).to_bytes(4) + data, durable=True)
        files.sync_dir(str(self._path.parent))

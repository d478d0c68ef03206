"""Ranges that are not in the page cache are read by a thread before they are sent."""

from __future__ import annotations

import asyncio
import os
import threading
from pathlib import Path

from logeion.actors.runtime.system import System
from logeion.actors.storage.cold import PIECE, ColdReads
from logeion.log.disk.files import Files
from logeion.log.reading.view import ByteRange

SIZE = 3 * 1024 * 1024


class Held:
    """The descriptor of a slice, as the view's cache would hold it."""

    def __init__(self, fd: int) -> None:
        self.fd = fd


class Cold(Files):
    """Only what was loaded counts as cached. The kernel cannot be kept cold: asking it makes it read ahead."""

    def __init__(self) -> None:
        super().__init__()
        self.loaded: list[int] = []
        self.threads: set[threading.Thread] = set()

    def is_in_page_cache(self, fd: int, position: int, size: int) -> bool:
        loaded = all(at in self.loaded for at in range(position, position + size, PIECE))
        return loaded and super().is_in_page_cache(fd, position, size)

    def load(self, fd: int, position: int, size: int) -> None:
        super().load(fd, position, size)
        self.loaded.append(position)
        self.threads.add(threading.current_thread())


def test_what_is_not_cached_is_read_first_and_what_is_cached_at_once(tmp_path: Path) -> None:
    path = tmp_path / "segment"
    path.write_bytes(os.urandom(SIZE))

    async def scenario(fd: int) -> None:
        piece = ByteRange(Held(fd), 0, SIZE, 0, 0)  # type: ignore[arg-type]
        system = System(asyncio.get_running_loop())
        files = system.files = Cold()
        cold = ColdReads(system)
        warmed = asyncio.Event()
        assert not cold.ensure_cached([piece], warmed.set)
        await asyncio.wait_for(warmed.wait(), 10)
        assert files.loaded == list(range(0, SIZE, PIECE))
        assert threading.current_thread() not in files.threads
        assert cold.ensure_cached([piece], warmed.set)
        cold.close()

    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        asyncio.run(scenario(file.fileno()))

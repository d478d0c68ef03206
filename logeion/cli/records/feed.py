"""Reads files, pipes and terminals in a thread. Data is available as soon as it arrives, without a full buffer."""

from __future__ import annotations

import asyncio
import os
import stat
import threading
from collections import deque
from collections.abc import Sequence
from typing import IO

CHUNK_BYTES = 256 * 1024
# How many chunks are read ahead.
AHEAD = 2


class Feed:
    """Reads files one after the other in a daemon thread, so that a hanging read does not keep the process alive."""

    def __init__(self, files: Sequence[IO[bytes]]) -> None:
        self._files = files
        self._loop = asyncio.get_running_loop()
        self._came: deque[bytes | OSError | None] = deque()
        self._news = asyncio.Event()
        self._room = threading.Semaphore(AHEAD)
        threading.Thread(target=self._read_files, name="feed", daemon=True).start()

    async def next_chunk(self) -> bytes | None:
        """The next data: b"" at the end of each file, None after the last file. Raises OSError."""
        while not self._came:
            self._news.clear()
            await self._news.wait()
        found = self._came[0]
        if found is not None:  # None stays: each later call returns it again
            self._came.popleft()
            self._room.release()
        if isinstance(found, OSError):
            raise found
        return found

    @property
    def has_chunk_ready(self) -> bool:
        """Whether ``next_chunk`` would return without waiting."""
        return bool(self._came)

    def _read_files(self) -> None:
        for file in self._files:
            data = b"-"
            while data:
                try:
                    data = read_available(file)
                except OSError as error:
                    self._send_to_loop(error)
                    return
                if not self._send_to_loop(data):
                    return
        self._send_to_loop(None)

    def _send_to_loop(self, found: bytes | OSError | None) -> bool:
        """Passes data to the event loop. Returns whether the loop still runs."""
        self._room.acquire()
        try:
            self._loop.call_soon_threadsafe(self._on_chunk, found)
        except RuntimeError:
            return False  # the loop has ended
        return True

    def _on_chunk(self, found: bytes | OSError | None) -> None:
        self._came.append(found)
        self._news.set()


def read_available(file: IO[bytes]) -> bytes:
    """The data that is available now, without waiting for a full buffer."""
    try:
        number = file.fileno()
    except OSError:
        return file.read(CHUNK_BYTES)  # not a file of the operating system, but an object of a test
    return os.read(number, CHUNK_BYTES)


def total_bytes(files: Sequence[IO[bytes]]) -> int | None:
    """The size of all files together; None if it is unknown, as for a pipe."""
    total = 0
    for file in files:
        try:
            found = os.fstat(file.fileno())
        except OSError:
            return None
        if not stat.S_ISREG(found.st_mode):
            return None
        total += found.st_size
    return total

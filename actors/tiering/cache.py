"""The node's cache of chunks: files of at most ``tiering.cache_bytes`` in all.

Readers share a download, and it goes on without them. Nothing is synced, so each process begins with an empty cache.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import OrderedDict
from pathlib import Path

from logeion.log.disk.files import Data
from logeion.log.disk.store import wrap_os_error
from logeion.log.formats.txn_index import Ended
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import StoreError
from logeion.wire.errors import StorageError

from ..component import Component
from ..lanes.alarm import Alarm
from ..messages import ChunkCached
from ..runtime.system import System
from ..storage import chunk_file
from ..storage.room import Room

# The maximum number of chunks that are in memory at a time.
DOWNLOADS_MAX = 8
# A chunk is removed if no reader has asked for it for ``UNUSED_S``. That also removes the records of deleted topics.
UNUSED_S, TRIM_S = 300.0, 5.0
# The share of the cache for chunks that no reader has asked for yet.
# Each counts for ``AHEAD_S``: its reader may be gone.
AHEAD_SHARE, AHEAD_S = 0.25, 20.0
# How many chunks stay after a reader has gone on to the next. Thus a long read takes little of the page cache, and most
# of its files are gone before the kernel writes them to the disk.
PASSED_MAX = 16

Failure = StoreError | StorageError


class _File:
    def __init__(self, prefix: str, chunk: ChunkCached, size: int, used_at: float) -> None:
        self.prefix, self.chunk, self.size, self.used_at = prefix, chunk, size, used_at


class Cache(Component):
    """Chunks by the keys of their objects. ``size`` is the bytes of all files."""

    def __init__(self, system: System, run_dir: Path) -> None:
        super().__init__(system.loop)
        self.directory: str = chunk_file.cache_directory(run_dir)
        self.size: int = 0
        self._system = system
        self._limit = system.config.tiering.cache_bytes
        self._room = Room(system, str(run_dir))
        self._files: OrderedDict[str, _File] = OrderedDict()
        # The keys of the files, by prefix and end offset.
        self._by_end: dict[tuple[str, int], str] = {}
        self._downloads: dict[str, asyncio.Task[ChunkCached | Failure]] = {}
        # The sizes of the chunks that no reader has asked for yet.
        self._ahead: dict[str, int] = {}
        self._passed: dict[str, None] = {}
        self._places, self._writing = asyncio.Semaphore(DOWNLOADS_MAX), asyncio.Lock()
        self._thread = system.create_executor(1, "cache")
        self._alarm = Alarm(system.loop, self._evict_unused)
        self._thread.submit(self._remove_cache_directory)

    async def close(self) -> None:
        """End the downloads, and remove all files."""
        self._alarm.close()
        self.cancel_tasks()
        await self.loop.run_in_executor(self._thread, self._remove_cache_directory)
        self._thread.shutdown(wait=False)

    def _remove_cache_directory(self) -> None:
        with contextlib.suppress(OSError):
            self._system.files.remove_tree(self.directory)

    def is_unused_prefetch(self, remote: RemoteLog, chunk: Chunk) -> bool:
        """Whether this chunk was read ahead, and no reader has asked for it yet."""
        return remote.prefix + chunk.ref.name in self._ahead

    async def get_or_download_chunk(self, remote: RemoteLog, index: Index, chunk: Chunk) -> ChunkCached:
        """The chunk's file. Raises ``StoreError`` or ``StorageError``."""
        key = remote.prefix + chunk.ref.name
        self._ahead.pop(key, None)
        self._passed.pop(key, None)
        if (file := self._files.get(key)) is not None:
            if self._system.files.exists(f"{self.directory}/{file.chunk.name}"):
                file.used_at = self.loop.time()
                self._files.move_to_end(key)
                return file.chunk
            self._remove_chunk_file(key)
        result = await asyncio.shield(self._downloads.get(key) or self._start_download(key, remote, index, chunk))
        if not isinstance(result, ChunkCached):
            raise result
        return result

    def on_reader_reached_offset(self, remote: RemoteLog, offset: int) -> None:
        """A reader has come to this offset. If a chunk ends there, it is among the first to go."""
        if (key := self._by_end.get((remote.prefix, offset))) is not None:
            self._passed[key] = None
            if len(self._passed) > PASSED_MAX:
                self._remove_chunk_file(next(iter(self._passed)))

    def read_ahead(self, remote: RemoteLog, index: Index, chunk: Chunk) -> bool:
        """Begin the chunk's download. Returns False if that would hinder the chunks that readers wait for."""
        key = remote.prefix + chunk.ref.name
        if key in self._files or key in self._downloads:
            return True
        full = sum(self._ahead.values()) + chunk.ref.size > self._limit * AHEAD_SHARE
        if full or len(self._downloads) >= DOWNLOADS_MAX - 1 or self._room.measure_unless_plenty().is_low_on_space:
            return False
        self._ahead[key] = chunk.ref.size
        self._start_download(key, remote, index, chunk)
        return True

    def _start_download(
        self, key: str, remote: RemoteLog, index: Index, chunk: Chunk
    ) -> asyncio.Task[ChunkCached | Failure]:
        aborted = index.aborted_in_range(chunk.start, chunk.end)
        task = self._downloads[key] = self.spawn(self._download_chunk(key, remote, chunk, aborted))
        return task

    async def _download_chunk(
        self, key: str, remote: RemoteLog, chunk: Chunk, aborted: list[Ended]
    ) -> ChunkCached | Failure:
        loop = self.loop
        try:
            async with self._places:
                batches = await remote.read_verified_object(chunk.ref)
                cached, pieces = chunk_file.encode_chunk(
                    self._system.new_id(), batches, chunk.start, chunk.end, aborted
                )
                size = sum(map(len, pieces))
                async with self._writing:
                    self._evict_to_fit(size)
                    if self._room.free_bytes_for_followers < size:
                        raise StorageError(self._room.format_disk_full_error(), self.directory)
                    await loop.run_in_executor(self._thread, self._write_chunk_file, cached.name, pieces)
                    self._files[key] = _File(remote.prefix, cached, size, loop.time())
                    self._by_end[remote.prefix, chunk.end] = key
                    self.size += size
        except (StoreError, StorageError) as error:
            self._ahead.pop(key, None)
            return error.with_traceback(None)  # the traceback holds the chunk's bytes
        finally:
            del self._downloads[key]
        self._alarm.set_if_earlier(loop.time() + TRIM_S)
        return cached

    def _write_chunk_file(self, name: str, pieces: list[Data]) -> None:
        files, path = self._system.files, f"{self.directory}/{name}"
        try:
            files.mkdir(self.directory)
            fd = files.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
            try:
                files.write_all(fd, pieces, 0)
            finally:
                files.close(fd)
        except OSError as error:
            with contextlib.suppress(OSError):
                files.unlink(path)
            raise wrap_os_error(error, "write", path) from error

    def _evict_to_fit(self, size: int) -> None:
        """The cache gives way to producers, except for a few chunks whose readers may not have come yet."""
        while True:
            room = self._room.measure_free_space()
            free = room.free_bytes_for_producers if len(self._files) > DOWNLOADS_MAX else room.free_bytes_for_followers
            if not self._files or size <= min(free, self._limit - self.size):
                return
            self._remove_chunk_file(next(iter(self._passed or self._files)))

    def _evict_unused(self) -> None:
        now = self.loop.time()
        while self._files and self._files[oldest := next(iter(self._files))].used_at + UNUSED_S <= now:
            self._remove_chunk_file(oldest)
        for key in [key for key in self._ahead if key in self._files and self._files[key].used_at + AHEAD_S <= now]:
            del self._ahead[key]
        self._evict_to_fit(0)
        if self._files:
            self._alarm.set_if_earlier(now + TRIM_S)

    def _remove_chunk_file(self, key: str) -> None:
        file = self._files.pop(key)
        self._ahead.pop(key, None)
        self._passed.pop(key, None)
        self._by_end.pop((file.prefix, file.chunk.end), None)
        self.size -= file.size
        with contextlib.suppress(OSError):
            self._system.files.unlink(f"{self.directory}/{file.chunk.name}")

"""The cache of chunks, its files, and the search by time, over hand-made remote segments."""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.runtime.loop.pacer import Line
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.settings.tiering import TieringSection
from logeion.actors.storage import chunk_file
from logeion.actors.tiering import cache
from logeion.actors.tiering.time_search import TimeSearch
from logeion.log.disk.files import Files
from logeion.log.formats.txn_index import Ended
from logeion.tiering import objects
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.manifest import Span, build_page_span
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import Stored
from logeion.wire.batch import iter_headers
from logeion.wire.errors import StorageError
from logeion.wire.records import Record, build_batch
from tests.harness.async_polling import until


def batches(start: int, stamps: list[int]) -> bytes:
    """Two records a batch."""
    records = [Record(offset, when, value=b"v") for offset, when in enumerate(stamps, start)]
    return b"".join(build_batch(records[at : at + 2], base_offset=start + at) for at in range(0, len(records), 2))


class World:
    """A store in memory with four records a chunk, two chunks a segment, and two segments a page; and a cache."""

    def __init__(self, folder: Path, stamps: list[int], cache_bytes: int) -> None:
        self.objects: dict[str, bytes] = {}
        self.reads: list[str] = []
        self.open = asyncio.Event()
        self.open.set()
        self.chunks = [
            Chunk(at, at + 4, max(stamps[at : at + 4]), self._put(f"{at}.chunk", batches(at, stamps[at : at + 4])))
            for at in range(0, len(stamps), 4)
        ]
        segments = [self._segment(self.chunks[at : at + 2]) for at in range(0, len(self.chunks), 2)]
        pages = [segments[at : at + 2] for at in range(0, len(segments), 2)]
        self.spans = [
            build_page_span(page, self._put(f"{page[0].start}.page", objects.encode_object(page))) for page in pages
        ]
        self.system = System(asyncio.get_running_loop(), Config(tiering=TieringSection(cache_bytes=cache_bytes)))
        self.remote = RemoteLog(self, "")
        self.cache = cache.Cache(self.system, folder)

    def _put(self, name: str, data: bytes) -> objects.Ref:
        self.objects[name] = data
        return objects.Ref.from_data(name, data)

    def _segment(self, chunks: list[Chunk]) -> Span:
        ref = self._put(f"{chunks[0].start}.index", objects.encode_object(Index(chunks, [], b"")))
        return Span(chunks[0].start, chunks[-1].end, 0, max(chunk.max_timestamp for chunk in chunks), 0, ref)

    async def get(self, key: str, *, bytes_max: int) -> Stored:
        self.reads += [key] * key.endswith(".chunk")
        await self.open.wait()
        return Stored(self.objects[key], "")

    async def chunk(self, number: int) -> m.ChunkCached:
        return await self.cache.get_or_download_chunk(self.remote, Index([], [], b""), self.chunks[number])

    async def search(self, **question: Any) -> int:
        wish, system = m.SearchRemote(topic_id="", partition=0, epoch=0, **question), self.system
        line = Line(system.pacer, system.loop)
        return (await TimeSearch(system.files, self.cache, line, self.remote, self.spans, wish).run()).offset

    def sizes(self) -> list[int]:
        return [path.stat().st_size for path in Path(self.cache.directory).glob("*")]


@contextlib.asynccontextmanager
async def opened(folder: Path, stamps: list[int] | None = None, cache_bytes: int = 2**20) -> AsyncIterator[World]:
    world = World(folder, stamps or list(range(64)), cache_bytes)
    try:
        yield world
    finally:
        await world.cache.close()
    assert not world.sizes()


def test_a_slice_has_whole_batches_within_its_limits_and_only_their_aborts(tmp_path: Path) -> None:
    size = len(batches(0, [0, 0]))
    long, short = Ended(1, 3, 99, 22), Ended(2, 12, 13, 3)
    chunk, pieces = chunk_file.encode_chunk("c", batches(10, [0] * 4) + batches(20, [0] * 2), 11, 22, [long, short])
    (tmp_path / "c").write_bytes(b"".join(pieces))

    def taken(offset: int, end: int, max_bytes: int) -> Any:
        found = chunk_file.read_slice(Files(), str(tmp_path), chunk, offset, end, max_bytes, True)
        if found is None:
            return None
        data = found.piece.read()
        found.piece.release()
        assert found.piece.fd == -1 and not len(data) % size
        return [header.base_offset for _, header in iter_headers(data)], found.aborted

    assert taken(11, 99, 0) == taken(11, 99, 2 * size - 1) == taken(11, 12, 9999) == ([10], [long])
    assert taken(11, 99, 2 * size) == taken(11, 21, 9999) == ([10, 12], [long, short])
    assert taken(15, 99, 9999) == ([20], [long])
    assert taken(15, 20, 9999) is None


@pytest.mark.asyncio
async def test_readers_share_a_download_which_outlives_them(tmp_path: Path) -> None:
    async with opened(tmp_path) as world:
        world.open.clear()
        readers = [asyncio.create_task(world.chunk(0)) for _ in range(3)]
        await until(lambda: world.reads)
        for reader in readers:
            reader.cancel()
        world.open.set()
        await until(lambda: world.cache.size)
        await world.chunk(0)
        assert world.reads == ["0.chunk"]


@pytest.mark.asyncio
async def test_the_cache_keeps_its_limit_and_the_chunks_in_use(tmp_path: Path) -> None:
    async with opened(tmp_path, cache_bytes=600) as world:
        for number in range(16):
            await asyncio.gather(world.chunk(0), world.chunk(number))
            assert sum(world.sizes()) == world.cache.size <= 600
        assert len(world.reads) == 16


@pytest.mark.asyncio
async def test_a_long_read_leaves_only_a_few_chunks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "PASSED_MAX", 2)
    async with opened(tmp_path) as world:
        for number, chunk in enumerate(world.chunks):
            await world.chunk(number)
            world.cache.on_reader_reached_offset(world.remote, chunk.start)
        assert len(world.sizes()) == 3


@pytest.mark.asyncio
async def test_reading_ahead_takes_only_a_share_of_the_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "TRIM_S", 0.001)
    async with opened(tmp_path, cache_bytes=8 * len(batches(0, [0] * 4))) as world:

        def ahead(number: int) -> bool:
            return world.cache.read_ahead(world.remote, Index([], [], b""), world.chunks[number])

        assert [ahead(number) for number in range(3)] == [True, True, False]
        await world.chunk(0)
        assert ahead(2) and not ahead(3)
        monkeypatch.setattr(cache, "AHEAD_S", 0.0)
        await until(lambda: ahead(3))


@pytest.mark.asyncio
async def test_a_lost_file_comes_back_and_an_unused_one_goes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "TRIM_S", 0.001)
    async with opened(tmp_path) as world:
        Path(world.cache.directory, (await world.chunk(0)).name).unlink()
        assert Path(world.cache.directory, (await world.chunk(0)).name).exists()
        monkeypatch.setattr(cache, "UNUSED_S", 0.0)
        await until(lambda: not world.sizes())


@pytest.mark.asyncio
async def test_a_full_disk_empties_the_cache_and_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with opened(tmp_path) as world:
        await world.chunk(0)
        monkeypatch.setattr(world.system.files, "free_and_total_bytes", lambda path: (0, 2**40))
        with pytest.raises(StorageError, match="No space left"):
            await world.chunk(1)
        assert not world.sizes()


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.asyncio
async def test_a_search_finds_what_reading_all_records_finds(tmp_path: Path, seed: int) -> None:
    stamps = random.Random(seed).choices(range(50), k=48)
    async with opened(tmp_path, stamps) as world:
        for start in range(40):
            for when in range(0, 52, 3):
                first = next((offset for offset in range(start, 42) if stamps[offset] >= when), -1)
                assert await world.search(start=start, end=42, timestamp=when) == first
            newest = stamps.index(max(stamps[start:]), start)
            found = await world.search(start=start, end=42, timestamp=max(stamps[42:]), newest=True)
            assert found == (newest if newest < 42 else -1)


@pytest.mark.asyncio
async def test_a_search_downloads_one_chunk(tmp_path: Path) -> None:
    async with opened(tmp_path) as world:
        assert await world.search(start=0, end=64, timestamp=37) == 37
        assert await world.search(start=0, end=64, timestamp=0, newest=True) == 63
        assert world.reads == ["36.chunk", "60.chunk"]

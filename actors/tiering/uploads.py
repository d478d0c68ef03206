"""Writes a leader's immutable objects. Each one is read back before anything names it."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

from logeion.log.disk.store import Store
from logeion.log.restart.tier import snapshot_at
from logeion.tiering import names, objects
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.manifest import Span, full_page, page_span
from logeion.tiering.names import Stem
from logeion.tiering.objects import Ref
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import PAGE_MAX, StoreError
from logeion.wire.errors import StorageError

from ..messages import ClosedSegment, LocalTier
from .context import Context
from .segments import Batches, Outcomes, SegmentReader, between

# The chunks of one segment that are sent at the same time.
WINDOW = 4
# A segment has hundreds of chunks, so one failed request must not end its upload.
PUT_ATTEMPTS = 3


class Uploader:
    """All methods raise ``StoreError`` and ``StorageError``."""

    def __init__(self, context: Context, remote: RemoteLog, local: LocalTier) -> None:
        self.remote = remote
        self.writer: tuple[int, int] = context.generation, local.epoch
        self._context = context
        self._directory = Store(context.system.files, local.directory)
        self._outcomes: Outcomes = {}

    def stem(self, start: int, end: int) -> Stem:
        """The stem of a new attempt."""
        return Stem(start, end, *self.writer, self._context.system.chance.getrandbits(64))

    async def put(self, name: str, data: bytes) -> Ref:
        """Write an object, and check what the store has."""
        for _ in range(PUT_ATTEMPTS - 1):
            with contextlib.suppress(StoreError):
                return await self._put(name, data)
        return await self._put(name, data)

    async def _put(self, name: str, data: bytes) -> Ref:
        ref = Ref.to(name, data)
        await self.remote.store.put(self.remote.prefix + name, data)
        await self.remote.read(ref)
        return ref

    async def segment(self, segment: ClosedSegment, start: int, epochs: list[tuple[int, int]]) -> Span:
        """Upload a local segment from offset ``start`` on."""
        context, stem = self._context, self.stem(start, segment.end)
        chunks: list[Chunk] = []
        opened = partial(SegmentReader, self._directory, segment, start, epochs, context.system.true_ms())
        async with context.uploads:
            reader = await context.in_thread(opened)
            try:
                while reader.offset < segment.end:
                    chunks += await self._chunks(
                        stem, len(chunks), await context.in_thread(lambda: reader.take(WINDOW))
                    )
                aborted, self._outcomes = await context.in_thread(partial(reader.aborted, self._outcomes))
                return await self._index(
                    stem, Index(chunks, aborted, reader.snapshot), reader.modified_ms, reader.last_crc
                )
            except (StoreError, StorageError):
                if reader.offset > start:
                    await self._discard(stem, len(chunks) + WINDOW)
                raise

    async def part(self, segment: Span, start: int, end: int) -> Span:
        """Copy a part of a remote segment. ``end`` is the segment's end, or the base of a local segment."""
        context, stem, index = self._context, self.stem(start, end), await self.remote.index(segment)
        snapshot, crc = index.snapshot, segment.last_crc if end == segment.end else None
        if end < segment.end:
            snapshot = await context.in_thread(partial(snapshot_at, self._directory, end, context.system.true_ms()))
        chunks: list[Chunk] = []
        async with context.uploads:
            for chunk in index.chunks_from(start):
                if chunk.start < end:
                    data = bytes(await self.remote.read(chunk.ref))
                    batches = between(data, max(chunk.start, start), min(chunk.end, end))
                    chunks += await self._chunks(stem, len(chunks), [batches])
        return await self._index(stem, Index(chunks, index.aborted_in(start, end), snapshot), segment.youngest_ms, crc)

    async def paged(self, spans: list[Span]) -> list[Span]:
        """The same segments, after the last spans have moved into the pages that they fill."""
        while full := full_page(spans):
            ref = await self.put(f"{self.stem(full[0].start, full[-1].end)}{names.PAGE}", objects.encode(full))
            spans = [*spans[: -len(full)], page_span(full, ref)]
        return spans

    async def _chunks(self, stem: Stem, first: int, contents: list[Batches]) -> list[Chunk]:
        puts = [self.put(stem.chunk(number), batches.data) for number, batches in enumerate(contents, first)]
        chunks = []
        for batches, ref in zip(contents, await asyncio.gather(*puts, return_exceptions=True), strict=True):
            if isinstance(ref, BaseException):
                raise ref
            chunks.append(Chunk(batches.start, batches.end, batches.max_timestamp, ref))
        return chunks

    async def _index(self, stem: Stem, index: Index, modified_ms: int, last_crc: int | None) -> Span:
        ref = await self.put(f"{stem}{names.INDEX}", objects.encode(index))
        size = sum(chunk.ref.size for chunk in index.chunks)
        newest = max(chunk.max_timestamp for chunk in index.chunks)
        return Span(stem.start, stem.end, size, newest, newest if newest >= 0 else modified_ms, ref, last_crc=last_crc)

    async def _discard(self, stem: Stem, count: int) -> None:
        """Delete the chunks of a failed attempt. Otherwise a lasting failure would fill the store before a sweep."""
        keys = [self.remote.prefix + stem.chunk(number) for number in range(count)]
        with contextlib.suppress(StoreError):
            for first in range(0, count, PAGE_MAX):
                await self.remote.store.delete(keys[first : first + PAGE_MAX])

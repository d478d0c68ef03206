"""Writes a leader's immutable objects. Each one is read back before anything names it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

from logeion.log.disk.store import Store
from logeion.log.restart.tier import producer_snapshot_at
from logeion.tiering import names, objects
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.manifest import Span, build_page_span, spans_filling_page
from logeion.tiering.names import Stem
from logeion.tiering.objects import DamagedObjectError, Ref
from logeion.tiering.remote_log import RemoteLog
from logeion.tiering.stores import PAGE_MAX, ConflictError, MissingObjectError, StoreError
from logeion.wire.errors import StorageError

from ..backoff import backoff_delay_s
from ..messages import ClosedSegment, LocalTier
from . import machine
from .context import Context
from .machine import Retry
from .segments import Batches, Outcomes, SegmentReader, batches_in_range

# The chunks of one segment that are sent at the same time.
WINDOW = 4
# The number of failures in a row (about a minute of pauses) after which an upload gives its turn to other partitions.
FAILURES_MAX = 16
# The attempts, within about six seconds, for the small writes that record a segment.
ATTEMPTS = 7


async def retry_write[T](write: Callable[[], Awaitable[T]], attempts: int) -> T:
    """Try a write again after pauses. A throttled store may never take two writes in a row."""
    for failures in range(1, attempts):
        try:
            return await write()
        except ConflictError:
            raise
        except StoreError:
            pause = backoff_delay_s(failures, machine.RETRY_S, machine.RETRY_MAX_S)
        await asyncio.sleep(pause)
    return await write()


@dataclass
class Upload:
    """The progress of one remote segment. It outlasts failures, so no object is sent twice without need."""

    stem: Stem
    # Raises ``StoreError`` if nothing more may be sent.
    check: Callable[[], Awaitable[None]] | None = None
    retry: Retry = field(default_factory=Retry)
    # What each name was first tried with; the names that the store has taken; those that were read back.
    refs: dict[str, Ref] = field(default_factory=dict)
    written: set[str] = field(default_factory=set)
    verified: set[str] = field(default_factory=set)
    has_waited: bool = False
    # Set once all objects are in the store.
    span: Span | None = None


class Uploader:
    """All methods raise ``StoreError`` and ``StorageError``."""

    def __init__(self, context: Context, remote: RemoteLog, local: LocalTier) -> None:
        self.remote = remote
        self.writer: tuple[int, int] = context.generation, local.epoch
        self._context = context
        self._directory = Store(context.system.files, local.directory)
        self._outcomes: Outcomes = {}

    def new_object_stem(self, start: int, end: int) -> Stem:
        """The stem of a new attempt."""
        return Stem(start, end, *self.writer, self._context.system.chance.getrandbits(64))

    async def put_and_verify(self, name: str, data: bytes) -> Ref:
        """Write a small object, and check what the store has."""
        ref = Ref.from_data(name, data)
        await retry_write(partial(self.remote.store.put, self.remote.prefix + name, data), ATTEMPTS)
        await self._verify_by_reading_back(ref)
        return ref

    async def _verify_by_reading_back(self, ref: Ref) -> None:
        await self.remote.read_verified_object(ref)

    async def upload_segment(self, upload: Upload, segment: ClosedSegment, epochs: list[tuple[int, int]]) -> None:
        """Send what the store lacks of a local segment, and set ``upload.span``."""
        context = self._context
        chunks: list[Chunk] = []
        opened = partial(
            SegmentReader, self._directory, segment, upload.stem.start, epochs, context.system.unskewed_now_ms()
        )
        async with context.uploads:
            if upload.check is not None:
                await upload.check()
            try:
                reader = await context.run_in_thread(opened)
                while reader.offset < segment.end:
                    contents = await context.run_in_thread(partial(reader.read_next_chunks, WINDOW))
                    chunks += await self._upload_chunks(upload, len(chunks), contents)
                aborted, self._outcomes = await context.run_in_thread(
                    partial(reader.find_aborted_transactions, self._outcomes)
                )
            except StorageError:
                await self._delete_objects_and_restart(upload)
                raise
            index = Index(chunks, aborted, reader.snapshot)
            upload.span = await self._upload_index(upload, index, reader.modified_ms, reader.last_crc)

    async def check_objects_exist(self, upload: Upload) -> None:
        """Look whether the objects are still there. Somebody may have deleted them meanwhile, to make room."""
        prefix, missing = self.remote.prefix, set(upload.refs)
        after = first = f"{prefix}{upload.stem}"
        while (
            missing
            and after.startswith(first)
            and (page := await self.remote.store.list(prefix, after=after, limit=PAGE_MAX))
        ):
            missing -= {listed.key.removeprefix(prefix) for listed in page}
            if len(page) < PAGE_MAX:
                break
            after = page[-1].key
        if missing:
            upload.written -= missing
            upload.verified -= missing
            upload.span = None
            raise StoreError(f"{prefix}{min(missing)} was deleted during its upload")

    async def copy_segment_range(self, segment: Span, start: int, end: int) -> Span:
        """Copy a part of a remote segment. ``end`` is the segment's end, or the base of a local segment."""
        context, upload, index = (
            self._context,
            Upload(self.new_object_stem(start, end)),
            await self.remote.read_index(segment),
        )
        snapshot, crc = index.snapshot, segment.last_crc if end == segment.end else None
        if end < segment.end:
            snapshot = await context.run_in_thread(
                partial(producer_snapshot_at, self._directory, end, context.system.unskewed_now_ms())
            )
        chunks: list[Chunk] = []
        async with context.copies:
            try:
                for chunk in index.chunks_from(start):
                    if chunk.start < end:
                        data = bytes(await self.remote.read_verified_object(chunk.ref))
                        batches = batches_in_range(data, max(chunk.start, start), min(chunk.end, end))
                        chunks += await self._upload_chunks(upload, len(chunks), [batches])
                index = Index(chunks, index.aborted_in_range(start, end), snapshot)
                return await self._upload_index(upload, index, segment.youngest_ms, crc)
            except StoreError:
                await self._delete_objects_and_restart(upload)
                raise

    async def pack_spans_into_pages(self, spans: list[Span]) -> list[Span]:
        """The same segments, after the last spans have moved into the pages that they fill."""
        while full := spans_filling_page(spans):
            ref = await self.put_and_verify(
                f"{self.new_object_stem(full[0].start, full[-1].end)}{names.PAGE}", objects.encode_object(full)
            )
            spans = [*spans[: -len(full)], build_page_span(full, ref)]
        return spans

    async def _upload_chunks(self, upload: Upload, first: int, contents: list[Batches]) -> list[Chunk]:
        named = {upload.stem.chunk_name(number): batches.data for number, batches in enumerate(contents, first)}
        await self._put_objects_with_retries(upload, named)
        return [
            Chunk(batches.start, batches.end, batches.max_timestamp, upload.refs[name])
            for name, batches in zip(named, contents, strict=True)
        ]

    async def _upload_index(self, upload: Upload, index: Index, modified_ms: int, last_crc: int | None) -> Span:
        stem, name = upload.stem, f"{upload.stem}{names.INDEX}"
        await self._put_objects_with_retries(upload, {name: objects.encode_object(index)})
        size = sum(chunk.ref.size for chunk in index.chunks)
        newest = max(chunk.max_timestamp for chunk in index.chunks)
        youngest = newest if newest >= 0 else modified_ms
        return Span(stem.start, stem.end, size, newest, youngest, upload.refs[name], last_crc=last_crc)

    async def _put_objects_with_retries(self, upload: Upload, named: dict[str, bytes]) -> None:
        """Write these objects. After a failure it pauses, and goes on with those that the store lacks."""
        for name, data in named.items():
            if upload.refs.setdefault(name, ref := Ref.from_data(name, data)) != ref:
                # A late write of the first content could replace the second.
                await self._delete_objects_and_restart(upload)
                raise StoreError(f"the content of {name} has changed during its upload")
        failures = 0
        while lacking := [name for name in named if name not in upload.verified]:
            if failures >= FAILURES_MAX:
                raise StoreError(upload.retry.error.partition(": ")[2])
            if failures:
                upload.has_waited = True
                await asyncio.sleep(upload.retry.pause_s)
            with self._context.record_failures(upload.retry, "upload a segment"):
                if failures and upload.check is not None:
                    await upload.check()
                sends = [self._put_object_once(upload, name, named[name]) for name in lacking]
                for error in await asyncio.gather(*sends, return_exceptions=True):
                    if error is not None:
                        raise error
                upload.retry.reset()
            failures = failures + 1 if upload.verified.isdisjoint(lacking) else 1

    async def _put_object_once(self, upload: Upload, name: str, data: bytes) -> None:
        async with self._context.flow.acquire_transfer_slot(len(data)):
            if name not in upload.written:
                await self.remote.store.put(self.remote.prefix + name, data)
                upload.written.add(name)
            try:
                await self._verify_by_reading_back(upload.refs[name])
            except MissingObjectError, DamagedObjectError:
                upload.written.remove(name)
                raise
            upload.verified.add(name)

    async def _delete_objects_and_restart(self, upload: Upload) -> None:
        """Delete the objects, and begin anew. Otherwise a lasting failure would fill the store before a sweep."""
        keys = [self.remote.prefix + name for name in upload.refs]
        upload.stem = self.new_object_stem(upload.stem.start, upload.stem.end)
        upload.refs, upload.written, upload.verified = {}, set(), set()
        with contextlib.suppress(StoreError):
            for first in range(0, len(keys), PAGE_MAX):
                await self.remote.store.delete(keys[first : first + PAGE_MAX])

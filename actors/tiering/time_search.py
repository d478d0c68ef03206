"""The search by time in a partition's remote records. The largest timestamps lead to one chunk, as a rule."""

from __future__ import annotations

from functools import partial

from logeion.log.batches.bodies import UNREADABLE, check_record_count, with_decompressed_body
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.disk.store import wrap_os_error
from logeion.log.disk.walk import Walk
from logeion.log.reading.view import Descriptor
from logeion.log.steps import Steps
from logeion.tiering.chunks import Chunk, Index
from logeion.tiering.manifest import Span
from logeion.tiering.remote_log import RemoteLog
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import StorageError
from logeion.wire.spans import iter_record_pages

from ..messages import OffsetFound, SearchRemote
from ..runtime.loop.pacer import Line
from .cache import Cache


class TimeSearch:
    """One search. ``line`` does the decoding."""

    def __init__(
        self, files: Files, cache: Cache, line: Line, remote: RemoteLog, spans: list[Span], wish: SearchRemote
    ) -> None:
        self._files, self._cache, self._line = files, cache, line
        self._remote, self._spans = remote, spans
        self._config = LogConfig()
        self._wish = wish
        # A record must have at least this timestamp to replace what was found.
        self._least = wish.timestamp
        self._found = OffsetFound(offset=-1)

    async def run(self) -> OffsetFound:
        """Raises ``StoreError`` or ``StorageError``."""
        if self._wish.newest:
            self._least = max(self._least, await self._max_known_timestamp())
        offset, end = self._wish.start, self._wish.end
        while (segment := await self._remote.find_segment(self._spans, offset, self._least)) and segment.start < end:
            index = await self._remote.read_index(segment)
            for chunk in index.chunks_from(offset):
                if chunk.start < end and chunk.max_timestamp >= self._least and await self._search_chunk(index, chunk):
                    return self._found
            offset = segment.end
        return self._found

    async def _max_known_timestamp(self) -> int:
        """The largest timestamp of the chunks that have lost no record to the log start."""
        remote, start = self._remote, self._wish.start
        stamps = [
            span.max_timestamp for span in await remote.unpack_pages_at(self._spans, start + 1) if span.start > start
        ]
        if first := await remote.find_segment(self._spans, start):
            stamps += [chunk.max_timestamp for chunk in (await remote.read_index(first)).chunks_from(start)[1:]]
        return max(stamps, default=-1)

    async def _search_chunk(self, index: Index, chunk: Chunk) -> bool:
        """Whether the search ends here."""
        cached = await self._cache.get_or_download_chunk(self._remote, index, chunk)
        path = f"{self._cache.directory}/{cached.name}"
        try:
            return await self._line.run_job(self._search_file(Descriptor(self._files, path), cached.size, path))
        except OSError as error:
            raise wrap_os_error(error, "read", path) from error

    def _search_file(self, file: Descriptor, size: int, path: str) -> Steps[bool]:
        try:
            walk = Walk(self._files, file.fd, 0, size, next_offset=0)
            for position, header in walk:
                wanted = header.count and header.max_timestamp >= self._least and header.last_offset >= self._wish.start
                if wanted and (yield from self._search_batch(file.read(header.size, position), header)):
                    return True
                yield None
        finally:
            file.release()
        if walk.fault:
            raise StorageError(f"{path} is damaged at byte {walk.position}: {walk.fault}", path)
        return False

    def _search_batch(self, data: bytes, header: BatchHeader) -> Steps[bool]:
        try:
            check_record_count(header, self._config)
            return (
                yield from with_decompressed_body(data, header, self._config, partial(self._search_records, header))
            )
        except UNREADABLE:
            # As in the local search: a reader that starts at the batch misses no record that is new enough.
            return self._record_match(max(header.base_offset, self._wish.start), header.max_timestamp, header)

    def _search_records(self, header: BatchHeader, body: memoryview) -> Steps[bool]:
        for page in iter_record_pages(body, header):
            for delta, when, _, _, _, _ in page:
                if when >= self._least and self._record_match(header.base_offset + delta, when, header):
                    return True
            yield None
        return False

    def _record_match(self, offset: int, timestamp: int, header: BatchHeader) -> bool:
        if not self._wish.start <= offset < min(header.next_offset, self._wish.end):
            return False
        self._found = OffsetFound(offset=offset, timestamp=timestamp, leader_epoch=header.leader_epoch)
        self._least = timestamp + 1
        return not self._wish.newest

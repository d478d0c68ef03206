"""Tiering's answers to the readers of the partitions that its node leads."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from pathlib import Path

from logeion.tiering.stores import StoreError
from logeion.wire.errors import KafkaStorageError, StorageError

from .. import messages as m
from ..component import Component
from ..lanes.lane import Lane
from ..runtime.loop.pacer import Line
from ..runtime.system import System
from .cache import Cache, Failure
from .claim import Claim
from .time_search import TimeSearch

log: logging.Logger = logging.getLogger(__name__)

REQUESTS_MAX = 4_096
# The maximum number of requests that read indexes at a time, and of those that search.
LOOKUPS_MAX, SEARCHES_MAX = 16, 8
# How many chunks are read ahead, once a reader has gone on from one chunk to the next.
AHEAD = 4
# The maximum number of reported failures, and how long each is reported.
FAILURES_MAX, FAILURE_S = 10, 60.0


class Reads(Component):
    """``claimed`` finds the claim of a topic id and partition."""

    def __init__(self, system: System, run_dir: Path, claimed: Callable[[str, int], Claim | None]) -> None:
        super().__init__(system.loop)
        self.cache: Cache = Cache(system, run_dir)
        self._system = system
        self._claimed = claimed
        self._line = Line(system.pacer, system.loop)
        self._lookups, self._searches = asyncio.Semaphore(LOOKUPS_MAX), asyncio.Semaphore(SEARCHES_MAX)
        # When and why reads have failed, by topic id, partition and offset.
        self._failures: dict[tuple[str, int, int], tuple[float, str]] = {}
        self._warn_at = 0.0
        self.errors: int = 0

    async def close(self) -> None:
        """Answer no more, and empty the cache."""
        self._claimed = lambda topic_id, partition: None
        self.cancel_tasks()
        self._line.close()
        await self.cache.close()

    def handle_request(self, lane: Lane, request: int, message: m.ReadRemote | m.SearchRemote) -> None:
        """Answer this request, now or later."""
        claim = self._claimed(message.topic_id, message.partition)
        if claim is None or claim.manifest.epoch != message.epoch:
            _reply_storage_error(
                lane, request, f"this node has not claimed the manifest in leader epoch {message.epoch}"
            )
        elif len(self.tasks) >= REQUESTS_MAX:
            _reply_storage_error(lane, request, f"{REQUESTS_MAX} reads wait for the store")
        else:
            self.spawn(self._serve_request(lane, request, message, claim))

    async def _serve_request(
        self, lane: Lane, request: int, message: m.ReadRemote | m.SearchRemote, claim: Claim
    ) -> None:
        offset = message.offset if isinstance(message, m.ReadRemote) else message.start
        try:
            if isinstance(message, m.ReadRemote):
                await self._serve_chunk_read(lane, request, message, claim)
            else:
                lane.reply(request, await self._search_by_timestamp(message, claim))
        except (StoreError, StorageError) as error:
            _reply_storage_error(lane, request, str(error))
            # Otherwise retention has removed the records, and the reader will hear that from the leader.
            if offset >= claim.manifest.log_start:
                self._record_read_failure(claim, offset, error)
        else:
            self._failures.pop((message.topic_id, message.partition, offset), None)

    def _record_read_failure(self, claim: Claim, offset: int, error: Failure) -> None:
        source, now = claim.manifest.source, self.loop.time()
        problem = f"{source.topic}-{source.partition} cannot be read from offset {offset}: {error}"
        self.errors += 1
        self._failures[source.topic_id, source.partition, offset] = now, problem
        if len(self._failures) > FAILURES_MAX:
            del self._failures[next(iter(self._failures))]
        if now >= self._warn_at:
            self._warn_at = now + FAILURE_S
            log.warning("%s", problem)

    def recent_read_failures(self) -> list[str]:
        """The reads that have failed lately, unless they have succeeded since, or their records are gone."""
        since = self.loop.time() - FAILURE_S
        return [
            problem
            for (topic_id, partition, offset), (failed_at, problem) in self._failures.items()
            if failed_at > since
            and (claim := self._claimed(topic_id, partition))
            and offset >= claim.manifest.log_start
        ]

    async def _serve_chunk_read(self, lane: Lane, request: int, wish: m.ReadRemote, claim: Claim) -> None:
        remote, offset = claim.remote, wish.offset
        async with self._lookups:
            segment = await remote.find_segment(claim.manifest.spans, offset)
            if segment is None or offset < segment.start:
                raise _missing_offset_error(claim, offset)
            index = await remote.read_index(segment)
        chunk = index.chunks_from(offset)[0]
        count = AHEAD if self.cache.is_unused_prefetch(remote, chunk) else 1
        lane.reply(request, await self.cache.get_or_download_chunk(remote, index, chunk))
        if wish.ahead:
            self.cache.on_reader_reached_offset(remote, offset)
            # The reader meets an error itself, if it gets that far.
            with contextlib.suppress(StoreError):
                await self._read_ahead(claim, chunk.end, count)

    async def _read_ahead(self, claim: Claim, offset: int, count: int) -> None:
        async with self._lookups:
            while count and (segment := await claim.remote.find_segment(claim.manifest.spans, offset)):
                index = await claim.remote.read_index(segment)
                for chunk in index.chunks_from(offset)[:count]:
                    if not self.cache.read_ahead(claim.remote, index, chunk):
                        return
                    count -= 1
                offset = segment.end

    async def _search_by_timestamp(self, wish: m.SearchRemote, claim: Claim) -> m.OffsetFound:
        async with self._searches:
            if claim.manifest.remote_end_offset < wish.end:
                raise _missing_offset_error(claim, wish.end - 1)
            search = TimeSearch(self._system.files, self.cache, self._line, claim.remote, claim.manifest.spans, wish)
            return await search.run()


def _missing_offset_error(claim: Claim, offset: int) -> StoreError:
    manifest = claim.manifest
    return StoreError(
        f"offset {offset} is not in {claim.remote.prefix}, "
        f"which has {manifest.log_start} up to {manifest.remote_end_offset}"
    )


def _reply_storage_error(lane: Lane, request: int, reason: str) -> None:
    lane.reply(request, m.Refused(code=KafkaStorageError.code, reason=reason))

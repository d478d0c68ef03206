"""The console's search in one partition that this node leads, in both tiers."""

from __future__ import annotations

import asyncio
import contextlib
from concurrent.futures import Executor
from functools import partial
from pathlib import Path

from logeion.admin_api.shapes import Found, Search
from logeion.console.search import BUDGET, begin_search, search_records
from logeion.log.formats.txn_index import Ended
from logeion.log.reading.view import ByteRange, LogView
from logeion.wire.batch import BatchHeader

from ... import messages as m
from ...lanes.lane import LaneError
from ...storage.remote_view import RemoteReadError, RemoteReads

# The maximum total time that a search waits for the store.
STORE_S = 3.0


class _NotCachedError(Exception):
    """The search needs the remote chunk with the offset in ``args``."""


class LogSearch:
    """A thread reads the files. It stops at a chunk that is not cached, and goes on after the download."""

    def __init__(self, remote: RemoteReads, directory: Path, topic_id: str, state: m.Advanced, wanted: Search) -> None:
        self._remote = remote
        self._directory = directory
        self._state = state
        self._wanted = wanted
        self._question = partial(m.ReadRemote, topic_id=topic_id, partition=wanted.partition, epoch=state.epoch)
        self._found = begin_search(wanted)
        self._chunks: list[m.ChunkCached] = []
        # The aborted transactions of the last batch, if that is remote.
        self._aborted: list[Ended] | None = None

    async def run(self, thread: Executor) -> Found:
        """What was found within the budget. Raises ``LaneError``, ``LogeionError``, ``OSError``."""
        loop, found, wanted = self._remote.system.loop, self._found, self._wanted
        deadline = loop.time() + STORE_S
        while (offset := await loop.run_in_executor(thread, self._search_until_cache_miss)) is not None:
            has_moved = (found.low, found.high) != (wanted.low, wanted.high)
            if has_moved and sum(chunk.size for chunk in self._chunks) >= BUDGET * wanted.share:
                break
            try:
                async with asyncio.timeout_at(deadline):
                    self._chunks.append(await self._remote.fetch_chunk(self._question(offset=offset, ahead=False)))
            except (TimeoutError, RemoteReadError) as error:
                if has_moved:
                    break  # the next page begins here, and names the error
                raise LaneError(str(error) or "the store has not sent these records yet; search again") from error
        return found

    def _search_until_cache_miss(self) -> int | None:
        """Search on. Returns the offset whose chunk is needed next."""
        with contextlib.closing(LogView(self._directory)) as view:
            try:
                search_records(
                    partial(self._batch_at, view), partial(self._transaction_outcome, view), self._wanted, self._found
                )
            except _NotCachedError as missing:
                return int(missing.args[0])
        return None

    def _batch_at(self, view: LogView, offset: int) -> ByteRange | None:
        state, self._aborted = self._state, None
        if offset >= state.local_start:
            return view.locate_batches(
                offset, 0, end_offset=state.high_watermark, end_segment=state.segment, end_position=state.position
            )
        for chunk in self._chunks:
            if chunk.start <= offset < chunk.end:
                with contextlib.suppress(FileNotFoundError):
                    found = self._remote.read_slice(chunk, offset, chunk.end, 0, True)
                    assert found is not None
                    self._aborted = found.aborted
                    return found.piece
        raise _NotCachedError(offset)

    def _transaction_outcome(self, view: LogView, batch: ByteRange, header: BatchHeader) -> str:
        state, aborted = self._state, self._aborted
        # An aborted transaction may lie behind one that is still open.
        unless_aborted = "unstable" if header.base_offset >= state.last_stable else "committed"
        if aborted is None:
            if header.base_offset > state.last_abort:
                return unless_aborted
            aborted = view.aborted_transactions(
                batch, last_stable=state.high_watermark, last_abort=state.last_abort, end_segment=state.segment
            )
        if aborted is None:
            raise LaneError("the log was compacted during the search; search again")
        return "aborted" if any(abort.producer_id == header.producer_id for abort in aborted) else unless_aborted

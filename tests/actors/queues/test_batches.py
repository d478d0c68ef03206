"""What a Queue finds in a real log: transactions, holes, cold pages and damage."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.queues.batches import BETWEEN_MAX, Batches, merge_adjacent_spans
from logeion.actors.queues.machine import QueueMachine
from logeion.actors.rules.queue_settings import QueueSettings
from logeion.actors.runtime.system import System
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.log.reading.view import LogView
from logeion.wire.batch import read_header
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.records import Record, build_batch, read_records
from tests.log.world import NOW, append, compact, open_log


class Partition:
    """A log, and a group that reads it."""

    def __init__(self, directory: Path, loop: asyncio.AbstractEventLoop) -> None:
        self.directory = directory
        self.log: Log = open_log(None, directory)
        self.log.become_leader(1)
        self.system = System(loop)
        self.loaded = asyncio.Event()
        self.batches = Batches(self.system, str(directory), directory, ("id", 0), self.state(), self.loaded.set)
        self.machine = QueueMachine(m.QueueProgress(0), QueueSettings(), 0)
        self.spans: list[m.FileSpan] = []

    def state(self) -> m.Advanced:
        log = self.log
        end = log.sync()
        log.advance_high_watermark(end)
        stable = (
            (log.last_stable_offset, *log.watermark.last_stable_file_position()) if log.last_stable_offset < end else ()
        )
        places = dict(zip(("segment", "position"), log.watermark.file_position(), strict=True))
        places |= dict(zip(("unstable_from", "stable_segment", "stable_position"), stable, strict=False))
        return m.Advanced(
            epoch=1,
            epoch_start=0,
            log_start=0,
            high_watermark=end,
            end=end,
            last_abort=log.aborted_transactions.last_offset,
            **places,
        )

    def transact(self, producer: int, commit: bool | None) -> None:
        records = [Record(offset, NOW, b"k", b"v") for offset in range(2)]
        self._put(build_batch(records, producer_id=producer, producer_epoch=0, base_sequence=0, transactional=True))
        if commit is not None:
            self.end(producer, commit)

    def end(self, producer: int, commit: bool) -> None:
        self._put(build_txn_marker_batch(producer, 0, commit=commit, coordinator_epoch=0, timestamp=NOW))

    def _put(self, batch: bytes) -> None:
        self.log.append(batch, read_header(batch), epoch=1, now_ms=NOW)

    def fetch(self, *, read_committed: bool = False) -> list[tuple[int, int, int]]:
        self.batches.update_log_state(self.state())
        self.batches.refresh_log_state(read_committed=read_committed)
        self.batches.begin_acquisition(self.machine.end)
        wish = m.Acquire(member="a", max_records=500, max_bytes=1 << 20)
        ranges, spans = self.machine.acquire_records(wish, "lane", self.batches.batch_at, 0)
        self.spans = merge_adjacent_spans(spans, wish.max_bytes)
        return ranges

    def sent(self) -> list[int] | None:
        """The offsets that a gateway sends for the last fetch; None if it finds the spans outdated."""
        view, offsets = LogView(self.directory), []
        try:
            for span in self.spans:
                piece = view.reopen_range(span.segment, span.identity, span.position, span.size, span.first_offset)
                if piece is None:
                    return None
                offsets += [record.offset for record in read_records(piece.read(), max_bytes=1 << 20, control=True)]
                piece.release()
        finally:
            view.close()
        return offsets


@pytest.fixture
def partition(tmp_path: Path) -> Iterator[Partition]:
    loop = asyncio.new_event_loop()
    made = Partition(tmp_path / "jobs-0", loop)
    yield made
    made.batches.close()
    made.log.close()
    loop.close()


@pytest.mark.parametrize(("read_committed", "ranges"), [(False, [(0, 10, 1)]), (True, [(0, 2, 1), (5, 8, 1)])])
def test_read_committed_leaves_out_aborted_and_open_transactions(
    partition: Partition, read_committed: bool, ranges: list[tuple[int, int, int]]
) -> None:
    for producer, commit in enumerate((True, False, True, None)):
        partition.transact(producer, commit)
    assert partition.fetch(read_committed=read_committed) == ranges
    assert partition.sent() == list(range(ranges[-1][1] + 1))
    partition.end(3, commit=False)
    assert partition.fetch(read_committed=read_committed) == [(11, 11, 1)]


def test_a_span_is_outdated_after_a_compaction_and_the_next_fetch_skips_the_holes(partition: Partition) -> None:
    partition.log.update_config(replace(partition.log.config, compact=True))
    for key in b"abbcbb":
        append(partition.log, b"job", key=bytes([key]))
    ranges = partition.fetch()
    partition.log.roll()
    partition.state()
    compact(partition.log, NOW)
    assert partition.sent() is None
    partition.machine.return_unsent_records("a", ranges)
    partition.batches.clear_header_cache()
    assert partition.fetch() == [(0, 0, 1), (3, 3, 1), (5, 5, 1)]
    assert partition.sent() == [0, 3, 5] and not partition.machine.ready.all


def test_a_page_keeps_its_file_open_so_that_no_later_file_gets_its_identity(partition: Partition) -> None:
    append(partition.log, b"job")
    partition.fetch()
    (_, file), *_ = partition.batches._pages
    partition.batches._view.close()
    assert file is not None and Files().device_and_inode(file.fd) == partition.spans[0].identity
    partition.batches.clear_header_cache()
    assert file.fd == -1


def test_a_lost_segment_is_reported_and_its_records_are_not_taken_for_compacted(partition: Partition) -> None:
    for _ in range(3):
        append(partition.log, b"job")
        partition.log.roll()
    append(partition.log, b"job")
    partition.state()
    os.unlink(partition.directory / f"{1:020}.log")
    assert (partition.fetch(), partition.fetch(), partition.machine.end) == ([(0, 0, 1)], [], 1)
    assert partition.batches.damage is not None and "offset 1 is missing" in str(partition.batches.damage[0])


def test_a_cold_page_is_read_by_a_thread_and_then_used(partition: Partition, monkeypatch: pytest.MonkeyPatch) -> None:
    append(partition.log, b"job")
    monkeypatch.setattr(Files, "is_in_page_cache", lambda *_: False)
    assert partition.fetch() == [] and partition.batches.loading
    partition.system.loop.run_until_complete(partition.loaded.wait())
    assert partition.fetch() == [(0, 0, 1)]
    assert read_header(partition.system.loop.run_until_complete(partition.batches.read_batch_bytes(0))).count == 1


def test_spans_are_joined_within_one_file_and_within_the_limit_of_bytes() -> None:
    def sizes(max_bytes: int, *places: tuple[int, int]) -> list[int]:
        spans = [m.FileSpan(segment, (1, segment), position, 10, 0) for segment, position in places]
        return [span.size for span in merge_adjacent_spans(spans, max_bytes)]

    assert sizes(1, (0, 0), (0, 10), (1, 20)) == [20, 10]
    assert sizes(35, (0, 0), (0, 15), (0, 26)) == [25, 10]
    assert sizes(1 << 20, (0, 0), (0, 11 + BETWEEN_MAX)) == [10, 10]

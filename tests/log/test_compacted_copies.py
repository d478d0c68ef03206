"""A copy of a compacted log has the leader epochs and the producer states of its leader."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.log.checks.scrub import Scrub
from logeion.log.checks.survey import Survey
from logeion.log.log import Log
from logeion.log.reading.gap_notes import GapNotes
from logeion.wire.batch import read_header
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.records import Record, build_batch
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.world import NOW, append, batches_of, compact, compact_as_0_4_0, open_log, settle

COMPACTED: dict[str, Any] = {"compact": True, "delete": False, "min_cleanable_dirty_ratio": 0.0}
# The copy does not roll, and so has no snapshot from a roll.
ONE_SEGMENT: dict[str, Any] = {**COMPACTED, "segment_bytes": 100_000}
EPOCHS = [(0, 0), (2, 2), (3, 4), (5, 6)]


def copy_of(leader: Log, disk: MemoryDisk | None = None, *, notes: bool) -> Log:
    """Fetch batch by batch. Without ``notes`` the copy has only the batches, as on a node of 0.4.0."""
    copy = open_log(disk or MemoryDisk(), **ONE_SEGMENT)
    for header, data in batches_of(leader):
        told = GapNotes(leader, copy.end_offset)
        if notes:
            told.add_batch(header)
        expired = told.list_expired_producers(NOW)
        copy.append_fetched(data, now_ms=NOW, gap_epochs=told.epochs.entries, expired_producers=expired)
    return copy


def new_leader() -> Log:
    log = open_log(MemoryDisk(), **COMPACTED)
    log.become_leader(0)
    return log


def with_epochs() -> Log:
    """Only the first and the last record are their key's newest. The second epoch begins with an expired producer."""
    log = new_leader()
    for epoch, _start in EPOCHS:
        log.become_leader(epoch)
        append(log, b"first", key=b"busy" if epoch else b"quiet", producer=(7, 0, 0) if epoch == 2 else (-1, -1, -1))
        append(log, b"second", key=b"busy")
    log.producer_states.expire_idle_producers(NOW + 1)
    settle(log)
    return log


def with_expired_producer() -> Log:
    """The producer's first batch has a live record, and its second one has none."""
    log = new_leader()
    append(log, b"stays", key=b"a", producer=(7, 0, 0))
    append(log, b"goes", key=b"b", producer=(7, 0, 1))
    append(log, b"stays", key=b"b")
    log.producer_states.expire_idle_producers(NOW + 1)
    settle(log)
    return log


def next_offset_of_producer(log: Log, sequence: int) -> int:
    log.become_leader(9)
    return append(log, b"next", producer=(7, 0, sequence)).first_offset


def test_the_batches_that_compaction_leaves_tell_all_leader_epochs() -> None:
    leader = with_epochs()
    for _ in range(2):
        compact(leader, NOW)
        copy = copy_of(leader, notes=False)
        assert copy.leader_epoch_cache.entries == EPOCHS and len(copy.producer_states) == 0
        append(leader, b"more", key=b"busy")
        settle(leader)


@pytest.mark.plain_build
@pytest.mark.parametrize("crash", HOST_CRASHES)
def test_a_copy_keeps_the_epochs_that_only_its_leader_could_tell(crash: tuple[str, str]) -> None:
    leader, disk = with_epochs(), MemoryDisk()
    compact_as_0_4_0(leader)
    assert copy_of(leader, notes=False).leader_epoch_cache.entries == [(0, 0), (5, 7)]
    copy = copy_of(leader, disk, notes=True)
    assert copy.leader_epoch_cache.entries == EPOCHS
    copy.become_leader(6)
    append(copy, b"later")
    copy.sync()
    disk.crash_host(*crash)
    again = open_log(disk, **ONE_SEGMENT)
    assert again.leader_epoch_cache.entries == [*EPOCHS, (6, 8)]
    # A repair writes the epochs that the scrubber has found.
    scrub = Scrub(Survey(again.store, again.config), replicated=True)
    list(scrub.scan_in_steps())
    assert scrub.epochs.entries == [*EPOCHS, (6, 8)]


@pytest.mark.plain_build
@pytest.mark.parametrize("crash", HOST_CRASHES)
def test_a_batch_that_outlives_a_power_cut_unsynced_has_the_epochs_of_its_gap(crash: tuple[str, str]) -> None:
    leader, disk = with_epochs(), MemoryDisk()
    compact_as_0_4_0(leader)
    copy_of(leader, disk, notes=True)
    disk.crash_host(*crash)
    again = open_log(disk, **ONE_SEGMENT)
    assert again.leader_epoch_cache.entries == [entry for entry in EPOCHS if entry[1] < again.end_offset]


def test_an_expired_producers_last_batch_stays_as_long_as_an_earlier_one() -> None:
    leader = with_expired_producer()
    compact(leader, NOW)
    assert next_offset_of_producer(copy_of(leader, notes=False), 2) == 3
    append(leader, b"newer", key=b"a")
    settle(leader)
    compact(leader, NOW)
    assert [header.base_offset for header, _data in batches_of(leader)] == [2, 3]


@pytest.mark.plain_build
@pytest.mark.parametrize("event", ["nothing", "crash", "truncation", "truncation and crash"])
def test_a_copy_forgets_a_producer_whose_last_batch_is_gone(event: str) -> None:
    leader, disk = with_expired_producer(), MemoryDisk()
    compact_as_0_4_0(leader)
    copy = copy_of(leader, disk, notes=True)
    if "truncation" in event:
        copy.become_leader(1)
        append(copy, b"never committed")
        copy.close()  # its snapshot replaces the one before
        copy = open_log(disk, **ONE_SEGMENT)
        copy.truncate(3)
    if "crash" in event:
        disk.crash_process()
        copy = open_log(disk, **ONE_SEGMENT)
    assert next_offset_of_producer(copy, 2) == 3


def test_a_copy_follows_the_transactions_of_an_expired_producer_to_their_end() -> None:
    leader = new_leader()
    append(leader, b"compacted")
    settle(leader)
    compact(leader, NOW)
    record = build_batch(
        [Record(0, NOW, b"a", b"v")], producer_id=7, producer_epoch=0, base_sequence=0, transactional=True
    )
    for data in record, build_txn_marker_batch(7, 0, commit=False, coordinator_epoch=0, timestamp=NOW):
        leader.append(data, read_header(data), epoch=0, now_ms=NOW)
    copy = open_log(MemoryDisk(), **ONE_SEGMENT)
    for _header, fetched in batches_of(leader):
        copy.append_fetched(fetched, now_ms=NOW, expired_producers=[7])
    assert [(ended.first_offset, ended.last_offset) for ended in copy.aborted_transactions.read_aborts_from(0)] == [
        (1, 2)
    ]
    assert 7 not in copy.producer_states


def test_a_copy_recognises_the_retry_of_each_remembered_batch() -> None:
    leader = new_leader()
    for sequence in range(8):
        append(leader, b"v", producer=(7, 0, sequence))
    settle(leader)
    compact(leader, NOW)
    copy = copy_of(leader, notes=False)
    assert [header.base_offset for header, _data in batches_of(copy)] == [3, 4, 5, 6, 7]
    assert [next_offset_of_producer(copy, sequence) for sequence in range(3, 9)] == [3, 4, 5, 6, 7, 8]


def test_a_producers_last_committed_batch_stays_while_its_later_ones_may_be_truncated() -> None:
    leader = new_leader()
    append(leader, b"stays", key=b"a", producer=(7, 0, 0))
    append(leader, b"goes", key=b"b", producer=(7, 0, 1))
    append(leader, b"stays", key=b"b")
    settle(leader)
    for sequence in range(2, 7):
        append(leader, b"never committed", producer=(7, 0, sequence))
    compact(leader, NOW)
    leader.truncate(3)
    assert next_offset_of_producer(copy_of(leader, notes=False), 2) == 3

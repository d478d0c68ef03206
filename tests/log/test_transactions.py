"""Transactions in one log: what a read_committed reader gets after appends, cuts, compactions, faults and crashes."""

from __future__ import annotations

import errno
import random
from contextlib import closing, suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.log.checks.dump import dump_batches
from logeion.log.checks.verify import verify_log_directory
from logeion.log.formats import txn_index
from logeion.log.formats.txn_index import Ended
from logeion.log.log import Log
from logeion.log.reading.view import ByteRange, Descriptors, LogView
from logeion.log.transactions.producers import ProducerStates
from logeion.wire.batch import BatchHeader, iter_headers, read_header
from logeion.wire.errors import (
    CorruptMessageError,
    InvalidProducerEpochError,
    InvalidTxnStateError,
    OutOfOrderSequenceNumberError,
    StorageError,
    TransactionCoordinatorFencedError,
)
from logeion.wire.markers import build_txn_marker_batch, read_txn_marker
from logeion.wire.records import Record, build_batch, read_records
from tests.harness.disk import Crash
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.world import DIRECTORY, NOW, append, batches_of, compact, open_log

COMPACTED: dict[str, Any] = {"compact": True, "min_cleanable_dirty_ratio": 0.0, "delete_retention_ms": 10}
INDEX = f"{DIRECTORY}/{0:020d}.txnindex"


def leader(disk: MemoryDisk | None = None, **changes: Any) -> Log:
    disk = disk or MemoryDisk()
    log = open_log(disk, **changes)
    log.become_leader(1)
    return log


def put(log: Log, batch: bytes) -> int:
    return log.append(batch, read_header(batch), epoch=1, now_ms=NOW).first_offset


def write(log: Log, producer: int, key: bytes = b"k", epoch: int = 0, sequence: int = -1) -> int:
    record = Record(0, NOW, key, b"v")
    return put(
        log,
        build_batch(
            [record], producer_id=producer, producer_epoch=epoch, base_sequence=sequence, transactional=producer >= 0
        ),
    )


def end(log: Log, producer: int, commit: bool, epoch: int = 0, coordinator: int = 0) -> int:
    return put(
        log, build_txn_marker_batch(producer, epoch, commit=commit, coordinator_epoch=coordinator, timestamp=NOW)
    )


def settle(log: Log) -> None:
    log.advance_high_watermark(log.sync())


def compact_all(log: Log, now_ms: int = NOW) -> None:
    log.roll()
    settle(log)
    compact(log, now_ms)


def view_of(log: Log) -> LogView:
    return LogView(DIRECTORY, descriptors=Descriptors(log.store.files))


def aborted_in(log: Log, view: LogView, piece: ByteRange) -> list[Ended] | None:
    return view.aborted_transactions(
        piece,
        last_stable=log.last_stable_offset,
        last_abort=log.aborted_transactions.last_offset,
        end_segment=log.watermark.file_position()[0],
    )


def committed(log: Log, size: int = 300) -> list[int]:
    """The offsets that a client gets which remembers nothing from one fetch to the next."""
    found: list[int] = []
    offset, (segment, position) = log.start_offset, log.watermark.last_stable_file_position()
    with closing(view_of(log)) as view:
        while piece := view.locate_batches(
            offset, size, end_offset=log.last_stable_offset, end_segment=segment, end_position=position
        ):
            data, listed = piece.read(), aborted_in(log, view, piece)
            piece.release()
            assert listed is not None
            dropping = set()
            for at, header in iter_headers(data):
                while listed and listed[0].first_offset <= header.last_offset:
                    dropping.add(listed.pop(0).producer_id)
                if header.is_control and read_txn_marker(data[at:], header) == (False, 0):
                    dropping.discard(header.producer_id)
                elif header.producer_id not in dropping:
                    found += [record.offset for record in read_records(data[at : at + header.size], max_bytes=1000)]
                offset = header.next_offset
    return found


def markers_of(log: Log) -> list[BatchHeader]:
    return [header for header, _data in batches_of(log) if header.is_control]


def test_the_last_stable_offset_waits_until_the_marker_is_below_the_watermark() -> None:
    log = leader()
    assert [write(log, -1), write(log, 1), write(log, 2), end(log, 1, True), end(log, 2, False)] == [0, 1, 2, 3, 4]
    seen = []
    for watermark in range(6):
        log.advance_high_watermark(watermark)
        seen.append(log.last_stable_offset)
    assert (seen, committed(log)) == ([0, 1, 1, 1, 2, 5], [0, 1])


@pytest.mark.parametrize("clean", [True, False])
def test_a_marker_fences_older_producers_and_coordinators_also_after_a_restart(clean: bool) -> None:
    log = leader(disk := MemoryDisk())
    write(log, 1, sequence=0)
    with pytest.raises(InvalidTxnStateError):
        append(log, b"plain", producer=(1, 0, 1))
    end(log, 1, False, epoch=1, coordinator=5)
    log.close(clean=clean)
    log = leader(disk)
    with pytest.raises(InvalidProducerEpochError):
        write(log, 1, sequence=1)
    with pytest.raises(InvalidProducerEpochError):
        end(log, 1, True, coordinator=5)
    with pytest.raises(TransactionCoordinatorFencedError):
        end(log, 1, True, epoch=1, coordinator=4)
    with pytest.raises(OutOfOrderSequenceNumberError):
        write(log, 1, epoch=1, sequence=1)
    assert write(log, 1, epoch=1, sequence=0) == 2


def test_no_setting_of_the_topic_refuses_or_changes_a_marker() -> None:
    log = leader(max_message_bytes=10, compression_type="gzip")
    end(log, 1, True)
    assert [header.compression_codec for header in markers_of(log)] == [0]


def test_an_open_transaction_outlives_its_records_and_the_expiry_of_producers() -> None:
    log = leader(retention_ms=1)
    write(log, 1)
    settle(log)
    log.apply_retention(2 * NOW)
    write(log, -1)
    settle(log)
    assert (log.start_offset, log.last_stable_offset, log.high_watermark) == (1, 1, 2)
    after_restart = ProducerStates.decode_snapshot(log.producer_states.encode_snapshot())
    assert after_restart.first_open_txn_offset() == 0


@pytest.mark.parametrize("in_sync", [True, False])
def test_compaction_drops_aborted_records_and_later_their_marker_if_all_replicas_have_it(in_sync: bool) -> None:
    log = leader(**COMPACTED)
    log.replica_is_behind = not in_sync
    assert [write(log, 1), end(log, 1, True), write(log, 1), end(log, 1, False)] == [0, 1, 2, 3]
    left = []
    for later in (0, 100, 105, 200):
        write(log, 1, b"%d" % later)
        end(log, 1, True)
        compact_all(log, NOW + later)
        left.append([header.base_offset for header, _data in batches_of(log) if header.base_offset < 4])
        assert committed(log)[:2] == [0, 4]
    assert left == [[0, 1, 3], [0, 1, 3], [0, 1, 3], [0, 1] if in_sync else [0, 1, 3]]


def test_a_slice_of_a_segment_that_is_compacted_meanwhile_must_be_taken_again() -> None:
    log = leader(**COMPACTED)
    write(log, 1)
    end(log, 1, False)
    settle(log)
    view = view_of(log)
    piece = view.locate_batches(0, 1000, end_offset=log.end_offset, end_segment=0, end_position=log.size)
    assert piece is not None and aborted_in(log, view, piece) == [Ended(1, 0, 1, 2)]
    compact_all(log)
    assert aborted_in(log, view, piece) is None


@pytest.mark.parametrize("deleted", [".snapshot", "index"])
@pytest.mark.parametrize("damage", [b"", txn_index.encode([Ended(1, 0, 3, 4)])], ids=["missing", "too wide"])
def test_verify_finds_a_wrong_index_and_a_start_writes_it_again(damage: bytes, deleted: str) -> None:
    log = leader(disk := MemoryDisk())
    assert [write(log, 1), end(log, 1, True), write(log, 1), end(log, 1, False), write(log, 2)] == [0, 1, 2, 3, 4]
    log.roll()
    log.close()
    assert [row.get("marker") for row in dump_batches(DIRECTORY, files=disk)] == [None, "COMMIT", None, "ABORT", None]
    disk.replace_file(INDEX, damage, durable=True)
    report = verify_log_directory(DIRECTORY, disk)
    assert [problem.path for problem in report.problems] == [INDEX]
    assert report.notes == ["producer 2 has an open transaction from offset 4"]
    for name in [name for name in disk.names if name.endswith(deleted)]:
        disk.unlink(name)
    leader(disk)
    assert txn_index.decode(disk.read_file(INDEX, 100)) == [Ended(1, 2, 3, 4)]


@pytest.mark.second_tier
@given(st.integers(0, 500), st.integers(0, 1600), st.integers(0, 200))
def test_the_search_in_an_index_finds_all_later_entries_also_in_a_shortened_file(
    count: int, offset: int, cut: int
) -> None:
    entries = [Ended(7, 3 * number, 3 * number + 2, 3 * number + 3) for number in range(count)]
    data = txn_index.encode(entries) + b"torn"
    found = txn_index.read_aborts_from(lambda size, at: data[at : at + size], count + cut, offset)
    assert list(found) == [entry for entry in entries if entry.last_offset >= offset]


@given(st.none() | st.binary(max_size=6), st.none() | st.binary(max_size=8))
def test_any_control_record_is_a_marker_or_none_or_a_typed_error(key: bytes | None, value: bytes | None) -> None:
    batch = build_batch([Record(0, NOW, key, value)], control=True)
    with suppress(CorruptMessageError):
        assert (read_txn_marker(batch, read_header(batch)) is None) == ((key or b"")[2:4] not in (b"\0\0", b"\0\1"))


class Life:
    """A log that is used at random, beside a list of all that it was given: a producer, and a key or a decision."""

    def __init__(self, seed: int) -> None:
        self.chance = random.Random(seed)
        self.changes = COMPACTED if seed % 2 else {}
        self.disk = MemoryDisk()
        self.log = leader(self.disk, **self.changes)
        self.given: list[tuple[int, bytes | bool]] = []
        self.decisions: dict[int, bool] = {}
        self.now_ms = NOW
        # A leader never cuts what it had committed, also if a power cut has lowered its watermark.
        self.floor = self.compacted_to = 0

    def end(self, producer: int) -> None:
        """Write a marker. One that was lost is written again with the same decision."""
        first = len(self.given)
        for offset, (who, what) in reversed(list(enumerate(self.given))):
            if who == producer and isinstance(what, bool):
                break
            first = offset if who == producer else first
        commit = self.decisions.setdefault(first, self.chance.random() < 0.4)
        self.given.append((producer, commit))
        end(self.log, producer, commit)

    def act(self) -> None:
        chance, log = self.chance, self.log
        roll = chance.random()
        if roll < 0.42:
            self.given.append((producer := chance.randint(-1, 2), key := b"%d" % chance.randrange(4)))
            write(log, producer, key)
        elif roll < 0.74:
            self.end(chance.randint(0, 2))
        elif roll < 0.84:
            watermark = chance.randint(log.high_watermark, log.sync())
            self.floor = max(self.floor, watermark)
            log.advance_high_watermark(watermark)
        elif roll < 0.88:
            log.truncate(chance.randint(max(self.floor, log.start_offset + 1), log.end_offset + 1))
        elif roll < 0.92:
            log.close()
            self.log = leader(self.disk, **self.changes)
        elif self.changes:
            self.now_ms += 20
            self.compacted_to = max(self.compacted_to, log.last_stable_offset)
            compact(log, self.now_ms)
        else:
            log.delete_records_before(chance.randint(0, log.high_watermark))

    def step(self) -> None:
        chance, disk = self.chance, self.disk
        if chance.random() < 0.25:
            disk.crash_at = disk.steps + chance.choice([chance.randrange(4), chance.randrange(30)])
        elif chance.random() < 0.15:
            disk.fail(*chance.choice([("write", ".log"), ("write", ".txnindex"), ("sync", ".txnindex")]), errno.ENOSPC)
        crashed, given = False, len(self.given)
        try:
            self.act()
        except StorageError:
            crashed = self.log.fatal_error is not None or not disk.device.locks
        except Crash:
            crashed = True
        disk.heal()
        disk.crash_at = None
        if crashed:
            disk.crash_process() if chance.random() < 0.3 else disk.crash_host(*chance.choice(HOST_CRASHES))
            self.log = leader(disk, **self.changes)
            self.log.advance_high_watermark(self.floor)
            if self.log.end_offset < given:
                # Otherwise a power cut could undo an interrupted truncation, which the list does not allow for.
                disk.sync_all(str(DIRECTORY))
        del self.given[self.log.end_offset :]

    def check(self, log: Log) -> None:
        good = {}
        for offset in range(log.start_offset, log.last_stable_offset):
            producer, key = self.given[offset]
            if isinstance(key, bytes):
                later = (what for who, what in self.given[offset:] if who == producer and isinstance(what, bool))
                decision = producer < 0 or next(later, None)
                assert decision is not None, f"offset {offset} is open"
                if decision:
                    good[offset] = key
        needed = {key: offset for offset, key in good.items()}.values() if self.changes else good
        if log.last_stable_offset < self.compacted_to:
            needed = {}  # a truncation has taken a commit marker, so the newest records are hidden again
        assert set(needed) <= set(committed(log, self.chance.choice([1, 300, 5000]))) <= set(good)


def live(seed: int) -> None:
    life = Life(seed)
    for number in range(150):
        life.step()
        if number % 10 == 0:
            life.check(life.log)
    for producer in range(3):
        life.end(producer)
    follower = leader()
    follower.clear_and_start_at(life.log.start_offset)
    follower.append_fetched(b"".join(data for _header, data in batches_of(life.log)), now_ms=NOW)
    for log in (life.log, follower):
        settle(log)
        assert log.last_stable_offset == len(life.given)
        life.check(log)
        assert not [
            problem
            for problem in verify_log_directory(DIRECTORY, log.store.files).problems
            if problem.path.endswith(".txnindex")
        ]


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(40))
def test_a_reader_gets_exactly_the_committed_records_whatever_happens_to_the_log(seed: int) -> None:
    live(seed)


def test_a_truncation_does_not_reopen_a_transaction_whose_marker_is_compacted_away() -> None:
    log = leader(**COMPACTED)
    # The large keys keep the two segments from being merged. The snapshot between them has the open transaction.
    write(log, -1, b"a" * 300)
    write(log, 1, sequence=0)
    log.roll()
    end(log, 1, False)
    kept, removed = write(log, -1, b"b" * 300), write(log, -1)
    write(log, 1, b"next", sequence=1)
    end(log, 1, True)
    for later in (0, 100, 200):
        write(log, -1, b"%d" % later)
        compact_all(log, NOW + later)
    assert 2 in log.segments and markers_of(log)[0].base_offset > removed
    log.truncate(removed)
    assert (log.last_stable_offset, committed(log)) == (removed, [0, kept])

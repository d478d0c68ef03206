"""A short run, stopped at every write, sync and rename: every start afterwards finds all that was reported durable."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import pytest

from logeion.actors.storage import sync_machine
from logeion.log.disk import journal
from logeion.log.log import Log
from tests.harness.disk import Crash
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.sync_world import Served, SyncWorld
from tests.log.world import NOW, append, batches_of, compact, open_log, records_of

pytestmark = pytest.mark.second_tier


@dataclass
class Told:
    """What the run had been told when it was stopped."""

    # Every value ever sent to an offset, newest last: garbage is what is not among them.
    sent: dict[int, list[bytes | None]] = field(default_factory=dict)
    written_end: int = 0
    durable_end: int = 0
    durable_start: int = 0
    watermark: int = 0
    # Offsets that a truncation or a compaction under way may or may not have taken.
    cutting_to: int | None = None
    compacted: bool = False


def _append(log: Log, told: Told, *values: bytes | None, sequence: int = -1, key: bytes = b"k") -> None:
    producer = (7, 0, sequence) if sequence >= 0 else (-1, -1, -1)
    for number, value in enumerate(values):
        told.sent.setdefault(log.end_offset + number, []).append(value)
    append(log, *values, producer=producer, key=key)
    told.written_end = log.end_offset


def _sync(log: Log, told: Told) -> None:
    log.sync()
    told.durable_end = log.synced_end_offset
    if log.advance_high_watermark(log.synced_end_offset):
        told.watermark = log.high_watermark


def _run(disk: MemoryDisk, told: Told, *, compacted: bool) -> None:
    """Everything a log does in its life, in small."""
    changes: dict[str, Any] = {"compact": compacted, "min_cleanable_dirty_ratio": 0.0, "delete": False}
    log = open_log(disk, **changes)
    log.become_leader(1)
    _append(log, told, b"a" * 40, b"b", sequence=0)
    _sync(log, told)
    for number in range(6):
        _append(log, told, b"c%d" % number * 40, b"d", sequence=2 + 2 * number, key=b"k%d" % (number % 2))
    _sync(log, told)
    _append(log, told, b"e")
    log.close()
    told.durable_end = log.end_offset

    log = open_log(disk, **changes)
    log.become_leader(2)
    for value in (b"f" * 100, b"g" * 100, b"h" * 100, b"i" * 100, b"j" * 100):
        _append(log, told, value, key=b"k1")
    _sync(log, told)
    if compacted:
        told.compacted = True
        assert compact(log, NOW) > 0
    else:
        log.delete_records_before(5)
        told.durable_start = 5
    for value in (b"l" * 90, b"m" * 90, b"n" * 90):
        _append(log, told, value)
    log.sync()
    told.durable_end = log.synced_end_offset
    cut = log.end_offset - 2
    told.cutting_to, told.durable_end, told.written_end = cut, cut, cut
    log.truncate(cut)
    told.cutting_to = None
    log.become_leader(3)
    _append(log, told, b"o" * 90, b"p")
    _sync(log, told)
    log.close()


def _run_with_journal(disk: MemoryDisk, told: Told, *, compacted: bool) -> None:
    """The same life in a worker: a neighbour begins the journal, which is full after a few entries."""
    changes: dict[str, Any] = {"compact": compacted, "min_cleanable_dirty_ratio": 0.0, "delete": False}
    world = SyncWorld(disk)
    neighbour = Served(world, 1, segment_bytes=1 << 20)
    neighbour.syncer.set_journal_allowed(True)

    def start() -> Served:
        served = Served(world, 0, **changes)
        served.syncer.set_journal_allowed(True)
        return served

    def produce(served: Served, *values: bytes) -> None:
        for value in values:
            neighbour.produce()
            _append(served.log, told, value)
            served.syncer.sync(1, len(value))
            world.go_on()
            told.durable_end = served.ends[-1]
            served.log.advance_high_watermark(told.durable_end)
            told.watermark = served.log.high_watermark

    def until_in_journal(served: Served) -> None:
        """Until the last record is durable only in the journal."""
        for number in range(5):
            produce(served, b"%d" % number)
            if served.log.durability.stored_end < served.log.synced_end_offset:
                return
        raise AssertionError("the log does not use the journal")

    served = start()
    produce(served, b"a", b"b", b"c" * 300, b"d", b"e", b"f")
    until_in_journal(served)
    # The leader moves: its log is not closed cleanly.
    served.syncer.close()
    served.log.close(clean=False)
    served = start()
    produce(served, b"g", b"h", b"i" * 200, b"j", b"k")
    if compacted:
        told.compacted = True
        assert compact(served.log, NOW) > 0
    else:
        told.durable_start = served.log.delete_records_before(5)
    produce(served, b"l")
    until_in_journal(served)
    cut = served.log.end_offset - 1
    told.cutting_to, told.durable_end, told.written_end, told.watermark = cut, cut, cut, cut
    served.log.truncate(cut)
    told.cutting_to = None
    served.log.become_leader(3)
    produce(served, b"n" * 9, b"o")
    served.syncer.close()
    served.log.close()


RUNS = {
    "delete": partial(_run, compacted=False),
    "compact": partial(_run, compacted=True),
    "delete-journal": partial(_run_with_journal, compacted=False),
    "compact-journal": partial(_run_with_journal, compacted=True),
}


@pytest.fixture(autouse=True)
def small_journals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sync_machine, "JOIN_AFTER", 0)
    monkeypatch.setattr(journal, "STEP_BYTES", 512)
    monkeypatch.setattr(journal, "FULL_BYTES", 1536)


def _check(log: Log, told: Told, *, process_crash: bool) -> None:
    records = records_of(log)
    for offset, value in records.items():
        assert value in told.sent[offset], f"garbage at offset {offset}"
    assert log.start_offset >= told.durable_start
    assert log.end_offset >= told.durable_end
    if not told.compacted:
        assert sorted(records) == list(range(log.start_offset, log.end_offset))
    for offset in range(max(told.durable_start, log.start_offset), told.durable_end):
        if told.compacted:
            newest = told.sent[offset][-1]
            assert offset not in records or records[offset] == newest
        else:
            assert records[offset] == told.sent[offset][-1], f"lost offset {offset}, reported durable"
    if process_crash:
        assert log.end_offset >= told.written_end
        if told.cutting_to is None:
            assert log.high_watermark >= told.watermark
    last_sequence = -1
    for header, _data in batches_of(log):
        assert log.leader_epoch_cache.epoch_at(max(header.base_offset, log.start_offset)) == header.leader_epoch
        if header.producer_id == 7:
            last_sequence = header.last_sequence
    state = log.producer_states.get(7)
    assert (state.batches[-1].last_sequence if state else -1) == last_sequence
    for offset in records:
        segment, position = log.segment_and_position_of(offset)
        found = next(header for _at, header in log.segments[segment].walk_batches(position))
        assert found.base_offset <= offset <= found.last_offset


def _restart(disk: MemoryDisk, told: Told, seen: set[Hashable], *, process_crash: bool) -> None:
    """Two starts and an append between them, unless the same files have been checked for the same promises."""
    case = disk.image(), repr(told), process_crash
    if case in seen:
        return
    seen.add(case)
    log = open_log(disk)
    _check(log, told, process_crash=process_crash)
    end = log.end_offset
    log.become_leader(9)
    append(log, b"after")
    log.sync()
    log.close(clean=False)
    disk.crash_process()
    log = open_log(disk)
    assert log.end_offset == end + 1
    assert records_of(log)[end] == b"after"
    log.close(clean=False)


def _stopped_at(step: int | None, run: str) -> tuple[MemoryDisk, Told]:
    disk, told = MemoryDisk(), Told()
    disk.crash_at = step
    if step is None:
        RUNS[run](disk, told)
    else:
        with pytest.raises(Crash):
            RUNS[run](disk, told)
    return disk, told


@pytest.mark.parametrize(
    ("run", "lost"),
    [
        pytest.param("delete", "host", marks=pytest.mark.release),
        ("delete-journal", "host"),
        ("compact", "host"),
        pytest.param("compact-journal", "host", marks=pytest.mark.release),
        pytest.param("delete-journal", "volume", marks=pytest.mark.release),
    ],
)
def test_every_crash_point_of_a_short_run_recovers_to_all_that_was_reported_durable(run: str, lost: str) -> None:
    steps = _stopped_at(None, run)[0].steps
    seen: set[Hashable] = set()
    assert steps > 100
    for step in range(steps):
        disk, told = _stopped_at(step, run)
        disk.device.is_remote = lost == "volume"
        try:
            for content, names in HOST_CRASHES:
                crashed = disk.fork()
                crashed.crash_host(content, names)
                _restart(crashed, told, seen, process_crash=False)
            disk.crash_process()
            content = names = "process"
            _restart(disk, told, seen, process_crash=True)
        except Exception as error:
            raise AssertionError(
                f"step {step} of {steps}, {content}/{names}, after {disk.trace[-4:]}: {error!r}"
            ) from error


@pytest.mark.release
@pytest.mark.parametrize("run", RUNS)
@pytest.mark.timeout(900)
def test_a_crash_during_recovery_is_recovered_from_too(run: str) -> None:
    steps = _stopped_at(None, run)[0].steps
    seen: set[Hashable] = set()
    for step in range(steps):
        stopped, told = _stopped_at(step, run)
        for content, names in [("torn", "kept"), ("lost", "lost"), ("process", "process")]:
            crashed = stopped.fork()
            if content == "process":
                crashed.crash_process()
            else:
                crashed.crash_host(content, names)
                # A power cut leaves nothing unsynced, so equal images have equal futures.
                if (case := (crashed.image(), repr(told))) in seen:
                    continue
                seen.add(case)
            inner = 0
            while True:
                disk = crashed.fork()
                disk.crash_at = inner
                try:
                    open_log(disk).close(clean=False)
                except Crash:
                    pass
                else:
                    break
                try:
                    again = disk.fork()
                    again.crash_host("torn", "half")
                    _restart(again, told, seen, process_crash=False)
                    disk.crash_process()
                    _restart(disk, told, seen, process_crash=content == "process")
                except Exception as error:
                    where = f"step {step}, {content}/{names}, then step {inner} of the recovery"
                    raise AssertionError(f"{where} after {disk.trace[-4:]}: {error!r}") from error
                inner += 1

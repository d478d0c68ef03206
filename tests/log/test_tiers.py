"""A tiered log: its local start moves, and no crash, lost file or repair raises its log start."""

from __future__ import annotations

import errno
from collections.abc import Callable
from itertools import count
from typing import Any

import pytest
from msgspec.structs import replace

from logeion.log.checks import held
from logeion.log.checks.at_rest import LogAtRest
from logeion.log.checks.verify import verify_log_directory
from logeion.log.config import LogConfig
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats import checkpoints, names
from logeion.log.log import Log
from logeion.log.repair import mending
from logeion.log.restart.tier import producer_snapshot_at
from logeion.log.transactions.producers import ProducerStates
from logeion.wire.errors import MalformedError, OffsetOutOfRangeError, StorageError
from tests.harness.disk import Crash
from tests.log.disk import HOST_CRASHES, MemoryDisk
from tests.log.test_transactions import end as end_transaction
from tests.log.test_transactions import write
from tests.log.world import DIRECTORY, NOW, TOPIC_ID, append, batches_of, compact, find_offset, records_of

CONFIG = LogConfig(retention_ms=-1, local_retention_bytes=0, file_delete_delay_ms=0)
EPOCHS = [(1, 1), (2, 2), (3, 4), (4, 6)]
EARLY = (7, 0, 0)


def opened(disk: MemoryDisk, tier_id: str | None = "a", *, replicated: bool = True) -> Log:
    return Log.open(
        DIRECTORY, CONFIG, files=disk, now_ms=NOW, topic_id=TOPIC_ID, tier_id=tier_id, replicated=replicated
    )


def filled(disk: MemoryDisk, tier_id: str = "a", *, first_ms: int = NOW) -> Log:
    """Offsets 1 to 7 in segments 0, 2, 4 and 6, each with its own epoch. A producer has written only offset 1."""
    log = opened(disk, tier_id)
    for epoch in range(1, 5):
        log.roll()
        log.become_leader(epoch)
        append(log, b"x")
        append(log, b"y", **({"producer": EARLY, "timestamp": first_ms} if epoch == 1 else {}))
    log.advance_high_watermark(log.sync())
    log.delete_records_before(1)
    return log


def offload(log: Log, offset: int = 4) -> Log:
    log.tier.allow_local_delete_below(offset)
    log.apply_retention(NOW)
    return log


def offsets(log: Log) -> tuple[int, int, int]:
    return log.start_offset, log.local_start_offset, log.end_offset


def configure(log: Log, **changes: Any) -> None:
    log.update_config(replace(log.config, **changes))


def jump(log: Log, offset: int, log_start: int) -> None:
    log.clear_and_start_at_remote_end(
        offset, log_start=log_start, epochs=[(0, 0), *EPOCHS], snapshot=producer_snapshot_at(log.store, 4, NOW)
    )


def test_local_retention_removes_only_whole_segments_that_the_store_has() -> None:
    log = filled(MemoryDisk())
    assert log.retention.target_local_start(CONFIG, NOW) == 6
    assert not log.retention.is_due(CONFIG, NOW)
    assert log.apply_retention(NOW) == 0
    log.tier.allow_local_delete_below(5)
    configure(log, file_delete_delay_ms=10)
    assert log.retention.is_due(CONFIG, NOW)
    log.apply_retention(NOW)
    assert (offsets(log), list(log.segments), log.leader_epoch_cache.entries) == ((1, 4, 8), [4, 6], EPOCHS)
    assert not log.retention.is_due(CONFIG, NOW)
    assert log.retention.is_due(CONFIG, NOW + 10)
    assert [find_offset(log, when) for when in (-2, -4, 0)] == [(1, -1, 1), (4, -1, 3), (4, NOW, 3)]
    with pytest.raises(OffsetOutOfRangeError):
        log.segment_and_position_of(3)


@pytest.mark.parametrize("void", [lambda log: log.truncate(7), lambda log: log.set_tier_id("b")])
def test_a_permission_ends_with_the_history_that_it_was_for(void: Callable[[Log], None]) -> None:
    log = filled(MemoryDisk())
    log.tier.allow_local_delete_below(6)
    void(log)
    assert log.apply_retention(NOW) == 0


STEPS: dict[str, tuple[Callable[[Log], object], tuple[int, int, int]]] = {
    "local retention": (lambda log: offload(log, 6), (1, 6, 8)),
    "delete remote records": (lambda log: log.delete_records_before(3), (3, 4, 8)),
    "delete local records": (lambda log: log.delete_records_before(7), (7, 7, 8)),
    "cut below the local start": (lambda log: log.truncate(3), (1, 1, 1)),
    "reset": (lambda log: log.clear_and_start_at(5), (5, 5, 5)),
    "jump ahead": (lambda log: jump(log, 20, 2), (2, 20, 20)),
    "jump back": (lambda log: jump(log, 2, 0), (0, 2, 2)),
    "switch off": (lambda log: log.set_tier_id(""), (4, 4, 8)),
    "new tier id": (lambda log: log.set_tier_id("b"), (4, 4, 8)),
}


@pytest.mark.second_tier
@pytest.mark.parametrize("name", STEPS)
def test_a_crash_at_any_step_leaves_the_log_as_before_or_as_after(name: str) -> None:
    step, after = STEPS[name]
    seen = set()
    for steps in count():
        disk = MemoryDisk()
        log = offload(filled(disk))
        disk.crash_at, allowed = disk.steps + steps, {after}
        try:
            step(log)
            assert offsets(log) == after
        except Crash:
            allowed.add((1, 4, 8))
        for crash in [None, *HOST_CRASHES]:
            left = disk.fork()
            if crash:
                left.crash_host(*crash)
            if (image := (left.image(), len(allowed))) in seen:
                continue
            seen.add(image)
            extent = LogAtRest(DIRECTORY, left).read_offset_range_and_epochs()
            log = opened(left, None)
            start, local, end = offsets(log)
            assert (start, local, end) in allowed, (steps, crash)
            assert (extent.start, extent.end, extent.damaged) == (start, end, False), (steps, crash)
            assert list(records_of(log)) == list(range(local, end))
            assert log.high_watermark >= local
            if start < local:
                assert log.tier_id == "a"
                assert 7 in log.producer_states
                assert all(
                    log.leader_epoch_cache.epoch_at(first) == epoch for epoch, first in EPOCHS if start <= first < end
                )
        if len(allowed) == 1:
            break


@pytest.mark.parametrize("content", [None, b"damaged"])
@pytest.mark.parametrize("name", [names.TIER, names.STATE, names.EPOCHS, names.RECOVERY_POINT, names.SNAPSHOT])
@pytest.mark.parametrize("accepted", [False, True])
def test_any_small_file_may_be_lost(name: str, content: bytes | None, accepted: bool) -> None:
    disk = MemoryDisk()
    log = offload(filled(disk))
    log.close()
    for lost in [entry.name for entry in log.store.list_entries() if entry.name.endswith(name)]:
        log.store.unlink(lost)
        if content:
            log.store.replace_file(lost, content, durable=True)
    if name == names.TIER:
        assert name in mending.scrub_whole_log(log.store, CONFIG).first_damage_message
        assert [problem.path for problem in verify_log_directory(DIRECTORY, disk).problems] == [
            log.store.file_path(name)
        ]
    if accepted:
        assert mending.remove_damaged_batches(log.store, LogConfig()) == []
        opened(disk, None).close()
    log = opened(disk)
    assert (offsets(log), log.leader_epoch_cache.entries, log.tier_id) == ((1, 4, 8), EPOCHS, "a")
    assert append(log, b"y", producer=EARLY).first_offset == 1
    assert not mending.scrub_whole_log(log.store, CONFIG).first_damage_message


def test_the_log_start_comes_from_no_segment_and_no_file_without_a_crc() -> None:
    disk = MemoryDisk()
    log = offload(filled(disk))
    log.close()
    log.store.replace_file(names.LOG_START, checkpoints.encode_offset_checkpoint(5), durable=True)
    assert offsets(opened(disk.fork(), replicated=False)) == (1, 4, 8)
    log.store.unlink(names.STATE)
    log.store.replace_file(names.TIER, b"damaged", durable=True)
    assert mending.remove_damaged_batches(log.store, LogConfig()) == []
    assert offsets(opened(disk.fork(), None)) == (0, 4, 8)
    log.store.unlink(names.TIER)
    assert offsets(opened(disk, replicated=False)) == (0, 4, 8)


def test_a_lost_first_segment_is_damage_and_costs_no_remote_record() -> None:
    disk = MemoryDisk()
    offload(filled(disk)).close()
    report, store = verify_log_directory(DIRECTORY, disk), Store(disk, str(DIRECTORY))
    assert (report.problems, report.notes) == ([], ["offsets 1 to 3 are only in the store, and were not checked"])
    store.unlink(names.segment_stem(4) + names.LOG)
    assert verify_log_directory(DIRECTORY, disk).problems
    for replicated in (True, False):
        with pytest.raises(DamageError, match="missing"):
            opened(disk, replicated=replicated)
    assert [(hole.start, hole.end) for hole in mending.remove_damaged_batches(store, LogConfig())] == [(4, 6)]
    assert offsets(opened(disk)) == (1, 4, 8)


def test_a_release_without_tiers_refuses_the_log_only_while_it_is_tiered() -> None:
    log = filled(MemoryDisk(), "")
    before = log.store.read_small_file(names.STATE, 100)
    log.set_tier_id("a")
    assert names.looks_like_segment(names.TIER)
    assert log.store.read_small_file(names.TIER, 1000)
    log.set_tier_id("")
    assert (log.store.read_small_file(names.STATE, 100), log.store.read_small_file(names.TIER, 1000)) == (before, None)


def test_a_cut_at_the_local_start_keeps_producers_and_epochs() -> None:
    log = offload(filled(MemoryDisk()))
    log.store.replace_file(names.segment_stem(4) + names.SNAPSHOT, b"", durable=False)
    log.truncate(4)
    assert (offsets(log), log.leader_epoch_cache.entries, 7 in log.producer_states) == ((1, 4, 4), EPOCHS[:2], True)


def test_a_transaction_may_begin_below_the_local_start() -> None:
    leader, disk = opened(MemoryDisk()), MemoryDisk()
    leader.become_leader(1)
    write(leader, 9)
    leader.roll()
    write(leader, 9)
    leader.advance_high_watermark(2)
    assert offload(leader, 1).local_start_offset == 0
    follower = opened(disk)
    with pytest.raises(MalformedError):
        follower.clear_and_start_at_remote_end(1, log_start=0, epochs=[(1, 0)], snapshot=b"damaged")
    follower.clear_and_start_at_remote_end(
        1, log_start=0, epochs=[(1, 0)], snapshot=producer_snapshot_at(leader.store, 1, NOW)
    )
    disk.crash_host("lost", "lost")
    follower = opened(disk)
    follower.append_fetched(batches_of(leader)[1][1], now_ms=NOW)
    assert (follower.last_stable_offset, follower.watermark.last_stable_file_position()) == (0, (1, 0))
    end_transaction(follower, 9, commit=False)
    assert [abort[:3] for abort in follower.aborted_transactions.read_aborts_from(0)] == [(9, 0, 2)]
    assert not mending.scrub_whole_log(follower.store, CONFIG).first_damage_message


def test_a_torn_snapshot_is_made_again() -> None:
    log = offload(filled(MemoryDisk()))
    append(log, b"z", producer=(8, 0, 0))
    log.roll()
    append(log, b"z", producer=(9, 0, 0))
    for base in (4, 6, 9):
        log.store.replace_file(names.segment_stem(base) + names.SNAPSHOT, bytes(10), durable=False)
    assert (
        ProducerStates.decode_snapshot(producer_snapshot_at(log.store, 9, NOW)).items()
        == log.producer_states.items()[:2]
    )
    with pytest.raises(StorageError, match="no segment begins at offset 2"):
        producer_snapshot_at(log.store, 2, NOW)


def test_total_retention_without_the_store_spares_younger_remote_records() -> None:
    disk = MemoryDisk()
    offload(offload(filled(disk, first_ms=NOW + 500), 2)).close()
    log = opened(disk)
    configure(log, retention_ms=100)
    log.apply_retention(NOW + 600)
    assert offsets(log) == (1, 4, 8)
    log.apply_retention(NOW + 601)
    assert offsets(log) == (8, 8, 8)


def test_remote_records_of_unknown_age_go_only_by_size() -> None:
    log = offload(filled(MemoryDisk()))
    jump(log, 20, 1)
    append(log, b"x")
    log.advance_high_watermark(21)
    configure(log, retention_ms=1)
    log.apply_retention(NOW + 1000)
    assert log.start_offset == 1
    log.roll()
    configure(log, retention_bytes=0)
    log.apply_retention(NOW)
    assert log.start_offset == 21


@pytest.mark.parametrize("setting", [{"remote_copy_max_lag_ms": 100}, {"local_retention_ms": 99}])
def test_a_quiet_segment_is_closed_in_time_also_after_a_restart(setting: dict[str, int]) -> None:
    disk = MemoryDisk()
    filled(disk).close()
    log = opened(disk)
    configure(log, **setting)
    for began in (NOW, NOW + 100):
        assert not log.retention.is_due(log.config, began if began > NOW else began + 50)
        assert not log.retention.is_due(log.config, began + 99)
        assert not log.retention.is_due(replace(log.config, remote_log_copy_disable=True), began + 100)
        assert log.retention.is_due(log.config, began + 100)
        log.apply_retention(began + 100)
        assert log.active_segment.base == log.end_offset
        append(log, b"an old record closes no segment early", timestamp=1)


def test_local_retention_makes_room_on_a_full_disk() -> None:
    disk = MemoryDisk()
    log = filled(disk)
    disk.capacity = disk.used()
    offload(log)
    assert disk.used() < disk.capacity
    disk.heal()
    disk.crash_host("lost", "kept")
    log = opened(disk)
    assert (offsets(log), log.leader_epoch_cache.entries, 7 in log.producer_states) == ((1, 4, 8), EPOCHS, True)


def reopen_without_state_file(disk: MemoryDisk) -> Log:
    disk.crash_host("lost", "kept")
    Store(disk, str(DIRECTORY)).replace_file(names.STATE, b"torn", durable=True)
    return opened(disk)


@pytest.mark.parametrize("start", [1, 3])
def test_the_state_file_may_be_lost_again_once_a_full_disk_has_room(start: int) -> None:
    disk = MemoryDisk()
    log = filled(disk)
    disk.capacity = disk.used()
    offload(log)
    disk.heal()
    assert log.retention.is_due(CONFIG, NOW)
    if start > log.start_offset:
        log.delete_records_before(start)
    else:
        log.apply_retention(NOW)
    assert not log.retention.is_due(CONFIG, NOW)
    epochs = log.leader_epoch_cache.entries
    log = reopen_without_state_file(disk)
    assert (offsets(log), log.leader_epoch_cache.entries, 7 in log.producer_states) == ((start, 4, 8), epochs, True)


def test_both_files_have_the_log_start_before_an_interrupted_deletion_removes_segments() -> None:
    disk = MemoryDisk()
    filled(disk).state.persist_log_start(5)
    disk.crash_host("lost", "kept")
    assert opened(disk).apply_retention(NOW) > 0
    assert offsets(reopen_without_state_file(disk)) == (5, 5, 8)


def test_a_start_syncs_a_trim_of_remote_records_that_a_kill_has_interrupted() -> None:
    log = offload(filled(disk := MemoryDisk()))
    log.state._overwrite_state_file(3, 4)
    disk.crash_process()
    assert opened(disk).delete_records_before(3) == 3
    disk.crash_host("lost", "kept")
    assert offsets(opened(disk)) == (3, 4, 8)


def test_a_state_file_that_is_lost_on_a_full_disk_is_damage_and_moves_no_log_start() -> None:
    disk = MemoryDisk()
    log = filled(disk)
    disk.capacity = disk.used()
    offload(log)
    disk.heal()
    with pytest.raises(DamageError, match="missing"):
        reopen_without_state_file(disk)
    holes = mending.remove_damaged_batches(Store(disk, str(DIRECTORY)), LogConfig())
    assert [(hole.start, hole.end) for hole in holes] == [(1, 4)]
    assert offsets(offload(opened(disk)))[::2] == (1, 8)


def test_no_segment_goes_if_its_removal_cannot_be_recorded() -> None:
    disk = MemoryDisk()
    log = filled(disk)
    disk.fail("write", names.TIER, errno.EIO)
    with pytest.raises(StorageError):
        offload(log)
    assert list(log.segments) == [0, 2, 4, 6]


def test_a_log_is_compacted_only_after_its_tier_id_has_ended() -> None:
    log = filled(MemoryDisk())
    configure(log, compact=True, min_cleanable_dirty_ratio=0.0)
    assert compact(log, NOW) == 0
    log.set_tier_id("")
    assert compact(log, NOW) > 0


@pytest.mark.parametrize("crash", HOST_CRASHES)
def test_a_power_cut_spares_the_remote_part_of_a_log_that_was_never_synced(crash: tuple[str, str]) -> None:
    disk = MemoryDisk()
    log = opened(disk)
    configure(log, flush="os")
    for epoch in range(3):
        log.roll()
        log.become_leader(epoch)
        append(log, b"x", producer=(epoch, 0, 0))
    log.advance_high_watermark(3)
    offload(log, 2)
    disk.crash_host(*crash)
    log = opened(disk)
    assert (offsets(log)[:2], log.leader_epoch_cache.entries[:2], 0 in log.producer_states) == (
        (0, 2),
        [(0, 0), (1, 1)],
        True,
    )


def test_a_log_whose_reset_was_interrupted_does_not_count_as_gone() -> None:
    for steps in count():
        disk = MemoryDisk()
        log = filled(disk)
        held.write_held_file(log.store, (TOPIC_ID, 0))
        disk.crash_at = disk.steps + steps
        try:
            log.clear_and_start_at(0)
            break
        except Crash:
            assert not held.is_log_lost(Store(disk.fork(), str(DIRECTORY)), (TOPIC_ID, 0)), steps

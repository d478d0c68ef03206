"""A disk that fills up, fails, or holds what is not ours: typed errors with the path, and nothing acked lost."""

from __future__ import annotations

import contextlib
import errno
import itertools
from pathlib import Path

import pytest

from logeion.log.checks.verify import Verifier
from logeion.log.config import LogConfig
from logeion.log.disk.store import SyncNeededError
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.wire.errors import LogeionError, StorageError
from tests.harness.disk import Crash
from tests.log.disk import MemoryDisk
from tests.log.world import DIRECTORY, NOW, append, append_all, batch, open_log, records_of

LOG_FILE = f"{DIRECTORY}/{0:020d}.log"


@pytest.fixture
def disk() -> MemoryDisk:
    return MemoryDisk()


@pytest.fixture
def log(disk: MemoryDisk) -> Log:
    log = open_log(disk, segment_bytes=10_000)
    log.become_leader(1)
    append(log, b"first", producer=(5, 0, 0))
    log.sync()
    return log


def test_a_full_disk_refuses_appends_by_name_and_takes_them_again_when_space_returns(
    disk: MemoryDisk, log: Log
) -> None:
    disk.capacity = disk.used() + 40
    with pytest.raises(StorageError) as raised:
        append(log, b"x" * 200, producer=(5, 0, 1))
    assert str(raised.value.path) == LOG_FILE
    assert LOG_FILE in str(raised.value) and "No space left" in str(raised.value)
    assert records_of(log) == {0: b"first"}
    assert len(disk.names[LOG_FILE].data) == log.size
    disk.heal()
    assert append(log, b"x" * 200, producer=(5, 0, 1)).first_offset == 1
    assert records_of(log) == {0: b"first", 1: b"x" * 200}


def test_after_a_failed_write_a_whole_mailbox_has_its_error_and_none_of_it_is_in_the_log(
    disk: MemoryDisk, log: Log
) -> None:
    disk.fail("write", ".log", errno.EIO)
    results = append_all(log, batch(b"a", producer=(5, 0, 1)), batch(b"b", producer=(5, 0, 2)))
    assert [type(result) for result in results] == [StorageError, StorageError]
    assert log.end_offset == 1
    again = append_all(log, batch(b"a", producer=(5, 0, 1)), batch(b"b", producer=(5, 0, 2)))
    assert not any(isinstance(result, LogeionError) for result in again)
    assert records_of(log) == {0: b"first", 1: b"a", 2: b"b"}


def test_a_write_error_whose_remains_cannot_be_cut_off_at_once_is_cut_off_before_the_next_append(
    disk: MemoryDisk, log: Log
) -> None:
    disk.capacity = disk.used() + 40
    disk.fail("cut", ".log", errno.EIO)
    with pytest.raises(StorageError):
        append(log, b"x" * 200)
    disk.heal()
    append(log, b"y")
    assert records_of(log) == {0: b"first", 1: b"y"}
    log.close(clean=False)
    disk.crash_process()
    assert records_of(open_log(disk)) == {0: b"first", 1: b"y"}


def test_a_roll_that_finds_no_space_leaves_the_log_as_it_was(disk: MemoryDisk, log: Log) -> None:
    log.update_config(open_log(MemoryDisk(), segment_bytes=300).config)
    append(log, b"x" * 100)
    disk.fail("create", "00002.log", errno.ENOSPC)
    with pytest.raises(StorageError) as raised:
        append(log, b"z" * 100)
    assert str(raised.value.path).endswith("00002.log")
    assert records_of(log) == {0: b"first", 1: b"x" * 100}
    append(log, b"z" * 100)
    assert len(log.segments) == 2
    assert records_of(log) == {0: b"first", 1: b"x" * 100, 2: b"z" * 100}


def test_an_index_that_cannot_be_written_costs_no_append(disk: MemoryDisk, log: Log) -> None:
    disk.fail("write", ".index", errno.ENOSPC, times=3)
    for number in range(10):
        append(log, b"%d" % number * 60)
    assert log.segment_and_position_of(8)[1] > 0
    assert len(records_of(log)) == 11


def test_the_newest_timestamp_outlives_a_crash_though_its_index_entry_was_not_written(disk: MemoryDisk) -> None:
    log = open_log(disk, index_interval_bytes=1)
    log.become_leader(1)
    append(log, b"newest", timestamp=9_000)
    disk.fail("write", ".timeindex", errno.ENOSPC)
    append(log, b"older", timestamp=1_000)
    log.close(clean=False)
    disk.crash_process()
    assert open_log(disk).active_segment.max_timestamp_and_offset() == (9_000, 0)


def test_a_failed_index_write_leaves_no_entry_behind(disk: MemoryDisk, monkeypatch: pytest.MonkeyPatch) -> None:
    log = open_log(disk, index_interval_bytes=1)
    log.become_leader(1)
    append(log, b"first", timestamp=1_000)
    write_all = type(disk).write_all

    def write_and_fail(self, fd, buffers, at):
        written = write_all(self, fd, buffers, at)
        if fd == log.active_segment.time_fd:
            raise OSError(errno.ENOSPC, "full")
        return written

    monkeypatch.setattr(type(disk), "write_all", write_and_fail)
    append(log, b"second", timestamp=2_000)
    assert log.store.sizes_by_base_offset(".timeindex") == {0: 0}


def test_a_failed_sync_fences_the_log_for_good_and_the_directory_says_so(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    disk.fail("sync", ".log", errno.EIO)
    with pytest.raises(StorageError) as raised:
        log.sync()
    assert str(raised.value.path) == LOG_FILE
    assert log.synced_end_offset == 1
    for attempt in (lambda: append(log, b"third"), log.sync, lambda: log.become_leader(9)):
        with pytest.raises(StorageError, match="only those before offset 1"):
            attempt()
    assert records_of(log) == {0: b"first", 1: b"second"}
    log.close()
    disk.crash_process()
    with pytest.raises(StorageError, match="a sync failed here") as refused:
        open_log(disk)
    assert str(refused.value.path) == f"{DIRECTORY}/storage-failed"
    accepted = Log.open(DIRECTORY, log.config, files=disk, now_ms=0, accept_cut=True)
    assert records_of(accepted) == {0: b"first"}
    accepted.close()
    assert records_of(open_log(disk)) == {0: b"first"}


def test_an_accept_cut_whose_own_sync_fails_costs_no_further_record(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    disk.fail("sync", LOG_FILE, errno.EIO, times=2)
    with pytest.raises(StorageError):
        log.sync()
    disk.crash_process()
    with pytest.raises(StorageError, match="cannot sync"):
        Log.open(DIRECTORY, log.config, files=disk, now_ms=0, accept_cut=True)
    assert records_of(Log.open(DIRECTORY, log.config, files=disk, now_ms=0, accept_cut=True)) == {0: b"first"}


def test_accept_cut_keeps_what_the_device_had_if_the_first_sync_after_a_power_cut_fails(
    disk: MemoryDisk, log: Log
) -> None:
    disk.crash_host("lost", "lost")
    disk.fail("sync", LOG_FILE, errno.EIO)
    with pytest.raises(StorageError, match="cannot sync"):
        open_log(disk)
    assert records_of(Log.open(DIRECTORY, log.config, files=disk, now_ms=0, accept_cut=True)) == {0: b"first"}


def fail_the_first_sync(disk: MemoryDisk) -> None:
    disk.fail("sync", LOG_FILE, errno.EIO)
    with pytest.raises(StorageError, match="cannot sync"):
        open_log(disk).sync()
    disk.crash_process()


def accept_cut(disk: MemoryDisk, flush: str = "ack") -> Log:
    return Log.open(DIRECTORY, LogConfig(flush=flush), files=disk, now_ms=0, accept_cut=True)


def kept_for_good(disk: MemoryDisk, flush: str = "ack") -> list[bytes | None]:
    """The values that accept-cut keeps. A power cut must take none of them."""
    kept = records_of(accept_cut(disk, flush))
    disk.crash_host("lost", "lost")
    assert records_of(open_log(disk)) == kept
    return list(kept.values())


def test_accept_cut_may_be_killed_at_any_step_after_a_power_cut_has_torn_the_marker(disk: MemoryDisk, log: Log) -> None:
    log.roll()
    append(log, b"second")
    disk.fail("sync", LOG_FILE, errno.EIO)
    with pytest.raises(StorageError):
        log.sync()
    disk.crash_host("lost", "kept")
    assert not disk.names[f"{DIRECTORY}/{names.FAILED}"].data
    whole = disk.fork()
    accept_cut(whole)
    for step in range(whole.steps):
        again = disk.fork()
        again.crash_at = step
        with contextlib.suppress(Crash):
            accept_cut(again)
        again.crash_process()
        accepted = accept_cut(again)
        accepted.become_leader(2)
        append(accepted, b"third")
        accepted.sync()
        again.crash_host("lost", "lost")
        assert records_of(open_log(again)) == {0: b"first", 1: b"third"}, whole.trace[step]


@pytest.mark.parametrize("flush", ["ack", "os"])
@pytest.mark.parametrize("left_out", [(), (names.RECOVERY_POINT, names.SYNCED_END)], ids=["all", "no checkpoints"])
def test_accept_cut_writes_a_copied_log_again_if_its_first_sync_fails(
    disk: MemoryDisk, log: Log, left_out: tuple[str, ...], flush: str
) -> None:
    log.durability.write_recovery_point(1)
    append(log, b"second")
    copy = MemoryDisk()
    copy.device.boot += 1
    copy.mkdir(str(DIRECTORY))
    for path, inode in disk.names.items():
        if not path.endswith(left_out):
            copy.replace_file(path, bytes(inode.data), durable=False)
    fail_the_first_sync(copy)
    assert kept_for_good(copy, flush) == [b"first", b"second"]


def test_accept_cut_keeps_what_lies_above_an_old_synced_end_if_a_power_cut_has_emptied_the_recovery_point(
    disk: MemoryDisk, log: Log
) -> None:
    log.durability.advance_saved_synced_end()
    disk.names[f"{DIRECTORY}/{names.SYNCED_END}"].sync()
    append(log, b"second")
    log.sync()
    disk.crash_host("lost", "kept")
    assert not disk.names[f"{DIRECTORY}/{names.RECOVERY_POINT}"].data
    fail_the_first_sync(disk)
    assert kept_for_good(disk) == [b"first", b"second"]


@pytest.mark.parametrize("dropped", [False, True], ids=["cached", "dropped from the cache"])
def test_accept_cut_keeps_each_whole_batch_if_the_first_sync_after_a_process_crash_fails(
    disk: MemoryDisk, log: Log, dropped: bool
) -> None:
    append(log, b"unsure")
    disk.crash_process()
    fail_the_first_sync(disk)
    if dropped:
        disk.names[LOG_FILE].data[-4:] = bytes(4)
    assert kept_for_good(disk) == ([b"first"] if dropped else [b"first", b"unsure"])


def test_a_failed_sync_names_no_other_offset_than_the_marker_that_stays(disk: MemoryDisk, log: Log) -> None:
    disk.replace_file(f"{DIRECTORY}/{names.FAILED}", b'{"cause":"EIO","synced_end":0,"boot_id":"x"}', durable=True)
    log.on_sync_failed(StorageError("cannot sync", LOG_FILE))
    assert str(log.fatal_error) == "cannot sync"


def test_a_follower_that_fails_to_begin_in_the_middle_of_a_batch_is_fenced(disk: MemoryDisk) -> None:
    follower = open_log(disk)
    follower.clear_and_start_at(1)
    disk.fail("write", "log-start", errno.ENOSPC)
    with pytest.raises(StorageError):
        follower.append_fetched(batch(b"deleted", b"kept")[0], now_ms=0)
    assert follower.fatal_error is not None


def test_a_sync_that_fails_in_another_thread_fences_the_log_too(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    handle = log.prepare_sync()
    assert handle is not None
    disk.fail("sync", ".log", errno.EIO)
    with pytest.raises(StorageError) as raised:
        handle.run()
    log.on_sync_failed(raised.value)
    assert log.fatal_error is not None
    with pytest.raises(StorageError):
        append(log, b"third")


def test_a_truncation_that_fails_half_way_ends_this_start_and_the_next_one_is_right(disk: MemoryDisk, log: Log) -> None:
    for number in range(5):
        append(log, b"%d" % number)
    log.advance_high_watermark(6)
    disk.fail("rename", ".cleaned", errno.EIO)
    with pytest.raises(StorageError, match="cleaned"):
        log.truncate(3)
    with pytest.raises(StorageError):
        append(log, b"x")
    log.close(clean=False)
    disk.crash_process()
    disk.heal()
    again = open_log(disk)
    assert again.end_offset == len(records_of(again)) == 6
    again.truncate(3)
    assert again.end_offset == 3


def test_what_is_appended_while_a_sync_runs_is_not_reported_by_it(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    handle = log.prepare_sync()
    assert handle is not None
    append(log, b"third")
    handle.run()
    assert log.on_synced(handle) == 2
    assert log.sync() == 3


def test_a_truncation_during_a_sync_makes_its_report_worthless(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    handle = log.prepare_sync()
    assert handle is not None
    log.truncate(1)
    append(log, b"other")
    handle.run()
    assert log.on_synced(handle) == 1


@pytest.mark.parametrize("name", ["7.log", "copy of 00000000000000000000.log", "00000000000000000000.index.old"])
def test_a_foreign_file_that_looks_like_data_is_refused_by_name(disk: MemoryDisk, log: Log, name: str) -> None:
    log.close()
    disk.crash_process()
    disk.replace_file(f"{DIRECTORY}/{name}", b"what", durable=True)
    with pytest.raises(StorageError, match="foreign file") as raised:
        open_log(disk)
    assert str(raised.value.path) == f"{DIRECTORY}/{name}"
    disk.unlink(f"{DIRECTORY}/{name}")
    assert records_of(open_log(disk)) == {0: b"first"}


def test_any_other_foreign_file_is_left_alone_and_told(disk: MemoryDisk, log: Log) -> None:
    log.close()
    disk.crash_process()
    disk.replace_file(f"{DIRECTORY}/notes.txt", b"what", durable=True)
    again = open_log(disk)
    assert again.warnings == [f"foreign file {DIRECTORY}/notes.txt is ignored"]
    assert f"{DIRECTORY}/notes.txt" in disk.names


@pytest.mark.parametrize("damage", ["garbage", "missing", "empty", "unreadable", "foreign"])
@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
def test_an_index_that_cannot_be_used_is_written_anew(disk: MemoryDisk, damage: str, suffix: str) -> None:
    log = open_log(disk, segment_bytes=1_000)
    log.become_leader(1)
    for number in range(24):
        append(log, b"%02d" % number * 40, timestamp=1_000 * number)
    log.advance_high_watermark(24)
    expected = records_of(log)
    log.close(clean=False)
    disk.crash_process()
    for path in [path for path in disk.names if path.endswith(suffix)]:
        inode = disk.names[path]
        if damage == "garbage":
            inode.data[:] = bytes(range(7, 7 + len(inode.data)))
        elif damage == "missing":
            disk.unlink(path)
        elif damage == "empty":
            inode.data[:] = b""
        elif damage == "foreign":
            inode.data[:] = bytes(inode.data[8:]) + b"\0\0\0\x7f\0\0\0\x10"
        else:
            disk.fail("read", suffix, errno.EIO)
    again = open_log(disk, segment_bytes=1_000)
    assert records_of(again) == expected
    for offset in expected:
        base, position = again.segment_and_position_of(offset)
        assert next(again.segments[base].walk_batches(position))[1].base_offset == offset
    if damage in ("garbage", "missing", "unreadable"):
        assert any(warning.startswith((DIRECTORY.as_posix(), "cannot read")) for warning in again.warnings)


def test_a_damaged_log_file_is_reported_by_name_and_byte_and_never_cut(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    append(log, b"third")
    log.sync()
    log.close(clean=False)
    disk.crash_process()
    before = bytes(disk.names[LOG_FILE].data)
    disk.names[LOG_FILE].data[len(before) // 2 + 10] ^= 0xFF
    disk.names[LOG_FILE].data[16] = 9
    with pytest.raises(StorageError, match="damaged at byte 0") as raised:
        open_log(disk)
    assert str(raised.value.path) == LOG_FILE
    assert len(disk.names[LOG_FILE].data) == len(before)


def test_damage_below_the_recovery_point_is_reported_after_a_host_crash_too(disk: MemoryDisk, log: Log) -> None:
    append(log, b"second")
    log.sync()
    log.durability.write_recovery_point(log.synced_end_offset)
    log.store.sync_directory()
    log.close(clean=False)
    disk.names[LOG_FILE].data[20] = 0
    disk.names[LOG_FILE].synced = disk.names[LOG_FILE].data[:30]
    disk.crash_host("lost", "lost")
    with pytest.raises(StorageError, match="below the recovery point") as raised:
        open_log(disk)
    assert str(raised.value.path) == LOG_FILE


def test_accepting_a_cut_keeps_the_records_past_the_empty_segment_of_a_failed_roll(disk: MemoryDisk) -> None:
    log = open_log(disk, segment_bytes=10**7)
    log.become_leader(1)
    for _ in range(4):
        append(log, b"x" * 40_000)
        log.sync()
    disk.replace_file(f"{DIRECTORY}/{1:020d}.log", b"", durable=True)
    append(log, b"never acknowledged")
    disk.fail("sync", ".log", errno.EIO)
    with pytest.raises(StorageError):
        log.sync()
    disk.crash_process()
    assert list(records_of(Log.open(DIRECTORY, log.config, files=disk, now_ms=0, accept_cut=True))) == [0, 1, 2, 3]


def test_a_host_crash_keeps_the_records_past_the_empty_segment_of_a_failed_roll(disk: MemoryDisk) -> None:
    log = open_log(disk, segment_bytes=10**7)
    log.become_leader(1)
    for _ in range(4):
        append(log, b"x")
    log.sync()
    log.durability.write_recovery_point(3)
    disk.replace_file(f"{DIRECTORY}/{1:020d}.log", b"", durable=True)
    disk.crash_host("lost", "kept")
    log = open_log(disk)
    assert log.end_offset == 4 and list(records_of(log)) == [0, 1, 2, 3]


def test_a_directory_in_use_is_refused(disk: MemoryDisk, log: Log) -> None:
    with pytest.raises(StorageError, match="in use by another process") as raised:
        open_log(disk)
    assert str(raised.value.path) == f"{DIRECTORY}/.lock"


def test_a_directory_of_another_topic_is_refused(disk: MemoryDisk, log: Log) -> None:
    log.close()
    disk.crash_process()
    with pytest.raises(StorageError, match="belongs to topic id 0011") as raised:
        Log.open(DIRECTORY, log.config, files=disk, now_ms=0, topic_id="f" * 32)
    assert str(raised.value.path) == f"{DIRECTORY}/partition.metadata"


def test_a_disk_that_cannot_be_read_is_reported_by_name(disk: MemoryDisk, log: Log) -> None:
    log.close()
    disk.crash_process()
    disk.fail("read", LOG_FILE, errno.EIO, times=9)
    with pytest.raises(StorageError) as raised:
        open_log(disk)
    assert str(raised.value.path) == LOG_FILE
    disk.heal()
    assert records_of(open_log(disk)) == {0: b"first"}


def test_no_descriptor_left_is_reported_by_name_and_passes(disk: MemoryDisk, log: Log) -> None:
    append(log, b"x" * 9_900)
    disk.fail("open", "00002.log", errno.EMFILE)
    with pytest.raises(StorageError, match="ulimit"):
        append(log, b"y" * 200)
    append(log, b"y" * 200)
    assert len(records_of(log)) == 3


@pytest.mark.parametrize("content", ["lost", "zeroed"])
def test_a_segment_that_is_truncated_and_closed_at_the_recovery_point_keeps_its_age(content: str) -> None:
    disk = MemoryDisk()
    log = open_log(disk)
    log.become_leader(1)
    for timestamp in (1000, 2000, 3000):
        append(log, b"v", timestamp=timestamp)
    log.sync()
    log.advance_recovery_point()
    log.truncate(2)
    log.roll()
    disk.crash_host(content, "kept")
    assert open_log(disk).segments[0].max_timestamp_and_offset() == (2000, 1)


def batch_at(offset: int, epoch: int) -> bytes:
    data = bytes(batch(b"x" * 600)[0])
    return offset.to_bytes(8, "big") + data[8:12] + epoch.to_bytes(4, "big") + data[16:]


def test_a_mirrors_leader_keeps_its_epoch_when_its_first_write_fails(disk: MemoryDisk, log: Log) -> None:
    log.become_leader(2)
    disk.fail("write", ".log", errno.ENOSPC)
    with pytest.raises(StorageError):
        log.append_fetched(batch_at(1, 2), now_ms=0)
    disk.heal()
    append(log, b"after the promotion")
    log.become_leader(3)
    assert log.leader_epoch_cache.entries == [(1, 0), (2, 1), (3, 2)]


@pytest.mark.parametrize("clean", [False, True])
@pytest.mark.parametrize("full_at", [names.EPOCHS, "00.log", "02.log"])
def test_a_follower_keeps_the_epochs_of_a_fetch_that_is_written_in_part(disk: MemoryDisk, full_at, clean) -> None:
    fetched = [batch_at(0, 1), batch_at(1, 2), batch_at(2, 2)]
    log = open_log(disk, segment_bytes=1500)
    log.append_fetched(fetched[0], now_ms=0)
    log.close()
    log = open_log(disk, segment_bytes=1500)
    disk.fail("write", full_at, errno.ENOSPC)
    with pytest.raises(StorageError):
        log.append_fetched(b"".join(fetched[1:]), now_ms=0)
    disk.heal()
    log.close(clean=clean)
    log = open_log(disk)
    assert log.leader_epoch_cache.entries == [(1, 0), (2, 1)][: log.end_offset]


def test_a_follower_forgets_the_epoch_of_a_failed_write_also_on_disk(disk: MemoryDisk) -> None:
    """The next leader may have older records at that offset."""
    log = open_log(disk, segment_bytes=10_000)
    log.append_fetched(batch_at(0, 1), now_ms=0)
    log.close()
    log = open_log(disk, segment_bytes=10_000)
    disk.fail("write", ".log", errno.ENOSPC)
    with pytest.raises(StorageError):
        log.append_fetched(batch_at(1, 2), now_ms=0)
    disk.heal()
    with pytest.raises(SyncNeededError):
        log.append_fetched(batch_at(1, 1), now_ms=0, may_sync=False)
    log.append_fetched(batch_at(1, 1), now_ms=0)
    log.append_fetched(batch_at(2, 1), now_ms=0, may_sync=False)
    log.close(clean=False)
    assert open_log(disk).leader_epoch_cache.entries == [(1, 0)]


def test_a_follower_knows_the_epoch_of_each_record_after_a_crash_at_any_step_of_a_fetch() -> None:
    epochs = [1, 2, 3, 3, 4, 5]
    for step in itertools.count():
        disk = MemoryDisk()
        open_log(disk).close()
        log = open_log(disk, segment_bytes=1500)
        disk.crash_at = disk.steps + step
        with contextlib.suppress(Crash):
            log.append_fetched(b"".join(itertools.starmap(batch_at, enumerate(epochs))), now_ms=0)
            break
        disk.crash_process()
        log = open_log(disk)
        assert list(map(log.leader_epoch_cache.epoch_at, range(log.end_offset))) == epochs[: log.end_offset]
    assert len(log.segments) == 3


def test_a_wrong_epoch_file_is_reported_and_a_start_without_it_rebuilds_it(disk: MemoryDisk) -> None:
    log = open_log(disk, segment_bytes=1500)
    log.append_fetched(batch_at(0, 1) + batch_at(1, 2) + batch_at(2, 2), now_ms=0)
    log.close()
    log.store.replace_file(names.EPOCHS, b"0\n1\n1 0\n", durable=True)
    (problem,) = Verifier(Path(DIRECTORY), log.store.files).run().problems
    assert problem.what == "offset 1 was written in epoch 2, not 1"
    log.store.unlink(names.EPOCHS)
    assert open_log(disk).leader_epoch_cache.entries == [(1, 0), (2, 1)]


@pytest.mark.parametrize("full_during_retention", [False, True])
@pytest.mark.parametrize("leads", [False, True])
def test_a_log_that_retention_emptied_opens_on_a_full_disk(disk: MemoryDisk, full_during_retention, leads) -> None:
    log = open_log(disk)
    log.append_fetched(batch_at(0, 3), now_ms=0)
    log.advance_high_watermark(1)
    log.sync()
    if full_during_retention:
        disk.fail("write", names.EPOCHS, errno.ENOSPC)
    log.apply_retention(2 * NOW)
    log.close()
    disk.fail("write", names.EPOCHS, errno.ENOSPC)
    log = open_log(disk)
    assert (log.start_offset, log.end_offset, log.leader_epoch_cache.entries) == (1, 1, [])
    disk.heal()
    if leads:
        log.become_leader(4)
        append(log, b"new")
    else:
        log.append_fetched(batch_at(1, 2), now_ms=0)
    disk.crash_host("kept", "lost")
    assert open_log(disk).leader_epoch_cache.entries == [(4 if leads else 2, 1)]


def bring_back_expired_segments(disk: MemoryDisk, now_ms: int) -> None:
    """As power cuts do that undo the removal, and tear the state file."""
    log = open_log(disk, segment_bytes=1500, retention_bytes=1500)
    log.append_fetched(b"".join(itertools.starmap(batch_at, enumerate([1, 2, 2, 3, 4]))), now_ms=0)
    log.advance_high_watermark(5)
    log.sync()
    files = disk.device.names[str(DIRECTORY)]
    segments = {name: inode for name, inode in files.items() if name.endswith((names.LOG, "index"))}
    log.apply_retention(now_ms)
    assert log.start_offset == (5 if now_ms else 2)
    log.close()
    files.update(segments)
    log.store.replace_file(names.STATE, b"torn", durable=True)


@pytest.mark.parametrize("now_ms", [0, 2 * NOW])
def test_expired_segments_that_come_back_have_their_epochs(disk: MemoryDisk, now_ms: int) -> None:
    bring_back_expired_segments(disk, now_ms)
    log = open_log(disk)
    assert (log.start_offset, log.leader_epoch_cache.entries) == (0, [(1, 0), (2, 1), (3, 3), (4, 4)])


@pytest.mark.parametrize("position", [15, 16], ids=["epoch", "magic"])
def test_a_corrupt_expired_segment_that_comes_back_stops_no_leader(disk: MemoryDisk, position: int) -> None:
    bring_back_expired_segments(disk, 2 * NOW)
    disk.names[LOG_FILE].data[position] ^= 64
    log = open_log(disk)
    log.become_leader(5)
    assert append(log, b"new").first_offset == 5

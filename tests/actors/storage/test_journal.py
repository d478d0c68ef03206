"""Small appends of many logs become durable by one sync of the journal, and a start finds them there."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.actors.storage.journal_syncs import ENOUGH_LOGS, MAX_AGE_S, PAUSE_S, RENEWALS_BY
from logeion.actors.storage.sync_machine import JOIN_AFTER, JOIN_PAUSE_S
from logeion.actors.storage.sync_pace import LATE_S
from logeion.log.checks.dump import dump_batches
from logeion.log.checks.verify import verify_log_directory
from logeion.log.config import LogConfig
from logeion.log.disk import journal, redo
from logeion.log.disk.journal import ENTRY_BYTES
from logeion.log.disk.store import DamageError, Store
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.log.repair import mending
from logeion.wire.errors import StorageError
from tests.log.disk import MemoryDisk
from tests.log.sync_world import Served, SyncWorld
from tests.log.world import NOW, append, compact, records_of

# The records that a log has when it has joined.
JOINED = JOIN_AFTER + 1


@pytest.fixture
def world(request) -> SyncWorld:
    world = SyncWorld()
    world.system.waits_for_disk = getattr(request, "param", "inline") == "inline"
    return world


# The loop syncs the journal on a quick disk, and a thread on a slow one.
inline_and_in_thread = pytest.mark.parametrize("world", ["inline", "thread"], indirect=True)


def produce(world, served, value=b"v", times=1):
    for _ in range(times):
        for replica in served:
            replica.produce(value)
        world.go_on()


def joined(world, count, *, allowed=True):
    served = [Served(world, number, segment_bytes=1 << 24) for number in range(count)]
    for replica in served:
        replica.syncer.set_journal_allowed(allowed)
    produce(world, served, times=JOINED)
    return served


def links(disk):
    return sorted(path for path in disk.names if path.endswith(".journal"))


def wait(world, seconds):
    for _ in range(int(seconds * 16)):
        world.system.loop.pass_time(1 / 16)
        world.go_on()


def reopen(disk, replica, **options):
    return Log.open(replica.directory, replica.log.config, files=disk, now_ms=NOW, **options)


def after_power_cut(world) -> MemoryDisk:
    disk = world.disk.fork()
    disk.crash_host("lost", "lost")
    return disk


def flip(disk, value):
    """Damage the entry that has this value."""
    inode = disk.names[links(disk)[0]]
    inode.data[inode.data.index(value)] ^= 1


@inline_and_in_thread
def test_a_turn_of_many_logs_is_one_write_and_one_sync(world):
    served = joined(world, 20)
    for replica in served:
        replica.produce(b"new")
    before = world.disk.steps
    world.go_on()
    assert world.disk.trace[before:] == [f"{kind} {links(world.disk)[0]}" for kind in ("write", "sync")]
    assert [replica.ends[-1] for replica in served] == [JOINED + 1] * 20
    disk = after_power_cut(world)
    assert [records_of(reopen(disk, replica))[JOINED] for replica in served] == [b"new"] * 20
    assert links(disk) == []


def test_there_is_no_journal_before_its_feature_level_and_none_after_a_downgrade(world):
    served = joined(world, 2, allowed=False)
    assert links(world.disk) == []
    for replica in served:
        replica.syncer.set_journal_allowed(True)
    produce(world, served, times=JOINED + 1)
    assert len(links(world.disk)) == 2
    for replica in served:
        replica.syncer.set_journal_allowed(False)
    world.go_on()
    assert links(world.disk) == []
    assert [replica.log.durability.stored_end for replica in served] == [2 * JOINED + 1] * 2


@inline_and_in_thread
def test_a_large_append_is_written_once_and_the_next_small_one_waits_for_it(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"L" * ENTRY_BYTES)
    replica.produce(b"L" * ENTRY_BYTES)
    world.system.loop.run()
    replica.produce(b"small")
    world.system.loop.run()
    assert replica.ends[-1] == JOINED + 1
    world.go_on()
    assert replica.ends[-1] == JOINED + 3
    kept = world.disk.names[links(world.disk)[0]].data
    assert b"small" in kept and b"LLL" not in kept
    assert reopen(after_power_cut(world), replica).end_offset == JOINED + 3


def test_a_log_of_large_appends_does_not_join(world):
    replica = Served(world, 0, segment_bytes=1 << 24)
    replica.syncer.set_journal_allowed(True)
    produce(world, [replica], b"L" * ENTRY_BYTES, times=2 * JOINED)
    assert links(world.disk) == []


@pytest.mark.second_tier
@inline_and_in_thread
def test_a_full_journal_goes_once_all_its_logs_are_synced_also_idle_ones(world):
    busy, idle, never = joined(world, 3)
    produce(world, [idle])
    first = world.disk.names[links(world.disk)[0]]
    produce(world, [busy], bytes(30_000), times=int(journal.FULL_BYTES * (1 + RENEWALS_BY)) // 30_000 + 5)
    assert len(first.data) <= journal.FULL_BYTES + journal.STEP_BYTES
    assert first not in world.disk.names.values()
    # No actor is told of a sync that it has not asked for.
    assert (len(idle.ends), len(never.ends)) == (JOINED + 1, JOINED)
    disk = after_power_cut(world)
    assert [reopen(disk, replica).end_offset for replica in (busy, idle)] == [busy.log.end_offset, JOINED + 1]


@pytest.mark.parametrize("syncing", [False, True])
def test_deleted_records_leave_the_journal_within_a_minute_and_the_others_stay_durable(world, syncing):
    deleted, other = joined(world, 2)
    produce(world, [deleted], b"secret")
    deleted.syncer.close()
    deleted.log.close(clean=False)
    for path in [path for path in world.disk.names if path.startswith(deleted.directory)]:
        world.disk.unlink(path)
    wait(world, MAX_AGE_S - LATE_S / 4)
    world.system.waits_for_disk = not syncing
    other.produce(b"stays")
    world.system.loop.run()
    assert other.syncer.sync_in_progress == syncing and any(
        b"secret" in file.data for file in world.disk.names.values()
    )
    world.system.loop.pass_time(LATE_S / 2)
    wait(world, MAX_AGE_S * RENEWALS_BY + 1)
    assert world.system.loop.time() < 60 and not any(b"secret" in file.data for file in world.disk.names.values())
    assert records_of(reopen(after_power_cut(world), other))[JOINED] == b"stays"


@pytest.mark.parametrize("megabytes", [8, 40])
def test_the_journal_takes_a_small_share_of_a_small_disk(world, megabytes):
    world.disk.capacity = megabytes << 20
    served, largest = joined(world, 2), 0
    for _ in range(100):
        produce(world, served, bytes(10_000))
        largest = max([largest, *(len(world.disk.names[path].data) for path in links(world.disk))])
    assert largest == {8: 0, 40: 2 * journal.STEP_BYTES}[megabytes]
    assert served[0].ends[-1] == JOINED + 100


@inline_and_in_thread
def test_a_failed_sync_of_the_journal_fences_the_logs_of_that_turn_and_loses_nothing(world):
    served = joined(world, 3)
    produce(world, served, b"acknowledged")
    world.disk.fail("sync", ".journal", errno.EIO)
    produce(world, served[:2], b"unsure")
    assert [len(replica.errors) for replica in served] == [1, 1, 0]
    assert [replica.ends[-1] for replica in served] == [JOINED + 1] * 3
    assert served[2].log.durability.stored_end == JOINED + 1
    disk = world.disk.fork()
    disk.crash_process()
    with pytest.raises(StorageError, match="a sync failed here"):
        reopen(disk, served[0])
    disk.crash_host("lost", "kept")
    assert list(records_of(reopen(disk, served[0], accept_cut=True)).values())[JOINED:] == [b"acknowledged"]


@pytest.mark.parametrize("meanwhile", ["it hangs", "an actor ends", "a disk job runs"])
def test_a_sync_of_the_journal_that_fails_late_acknowledges_nothing(world, meanwhile):
    served = joined(world, 2)
    world.system.waits_for_disk = False
    world.disk.fail("sync", ".journal", errno.EIO)
    for replica in served:
        replica.produce()
    world.system.loop.run()
    if meanwhile == "it hangs":
        world.system.loop.pass_time(LATE_S)
    elif meanwhile == "an actor ends":
        served[0].syncer.close()
    else:
        served[0].syncer.suspend()
        world.go_on()
        served[0].syncer.resume()
    world.go_on()
    assert [(replica.ends[-1], replica.log.synced_end_offset) for replica in served] == [(JOINED, JOINED)] * 2
    assert all(replica.log.fatal_error for replica in served)


@inline_and_in_thread
def test_records_that_a_failed_sync_of_the_segment_has_lost_come_back_from_the_journal(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"acknowledged")
    world.disk.fail("sync", ".log", errno.EIO)
    produce(world, [replica], b"L" * ENTRY_BYTES)
    assert replica.errors
    world.disk.crash_host("kept", "kept")
    assert list(records_of(reopen(world.disk, replica, accept_cut=True)).values())[JOINED:] == [b"acknowledged"]


@inline_and_in_thread
def test_a_worker_that_died_of_a_failed_sync_has_its_entries_applied_without_a_reboot(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"acknowledged")
    segment = world.disk.names[f"{replica.directory}/{names.segment_stem(0)}.log"]
    # The kernel has given up the pages, and dropped them from its cache.
    segment.pending, segment.data = [], segment.synced.ljust(len(segment.data), b"\0")
    world.disk.crash_process()
    log = reopen(world.disk, replica)
    assert records_of(log)[JOINED] == b"acknowledged" and links(world.disk)
    log.sync()
    assert links(world.disk) == [] and b"acknowledged" in segment.synced


@inline_and_in_thread
def test_a_journal_that_cannot_be_written_fences_no_log_and_is_tried_again_later(world):
    served = joined(world, 2)
    world.disk.fail("write", ".journal", errno.ENOSPC)
    produce(world, served, times=2 * JOINED)
    assert [(replica.ends[-1], replica.errors) for replica in served] == [(3 * JOINED, [])] * 2
    assert links(world.disk) == []
    world.system.loop.pass_time(PAUSE_S)
    produce(world, served, times=JOINED)
    assert len(links(world.disk)) == 2


@inline_and_in_thread
def test_a_log_on_another_file_system_syncs_its_segment(world):
    world.disk.fail("link", "", errno.EXDEV, times=99)
    served = joined(world, 2)
    produce(world, served)
    assert [replica.log.durability.stored_end for replica in served] == [JOINED, JOINED + 1]
    assert "without the journal" in served[1].log.warnings[0]


def test_a_sync_of_the_journal_that_hangs_holds_up_only_the_logs_of_its_turn(world):
    first, second = joined(world, 2)
    world.system.waits_for_disk = False
    first.produce()
    world.system.loop.run()
    hanging = world.system.pool.given.pop()
    produce(world, [second])
    assert second.ends[-1] == JOINED
    world.system.loop.pass_time(LATE_S)
    produce(world, [second], times=2 * JOINED)
    assert (first.ends[-1], second.ends[-1]) == (JOINED, 3 * JOINED + 1)
    world.system.pool.given.append(hanging)
    world.go_on()
    assert first.ends[-1] == JOINED + 1
    assert reopen(after_power_cut(world), first).end_offset == JOINED + 1


def test_a_sync_is_short_only_for_a_small_append_while_the_journal_is_free(world):
    first, second = joined(world, 2)
    first.produce()
    assert first.syncer.expects_quick_sync
    world.system.waits_for_disk = False
    world.system.loop.run()
    world.system.waits_for_disk = True
    second.produce()
    assert second.log.links.fits_in_one_entry and not second.syncer.expects_quick_sync
    world.go_on()
    second.produce(b"L" * ENTRY_BYTES)
    assert not second.syncer.expects_quick_sync


def test_a_cut_while_the_journal_is_synced_does_not_count_for_new_records(world):
    (replica,) = joined(world, 1)
    world.system.waits_for_disk = False
    replica.produce(b"removed")
    world.system.loop.run()
    replica.log.truncate(JOINED)
    append(replica.log, b"another")
    world.go_on()
    assert replica.log.synced_end_offset == JOINED
    assert reopen(after_power_cut(world), replica).end_offset == JOINED


@inline_and_in_thread
@pytest.mark.parametrize("cut", [Log.truncate, Log.clear_and_start_at], ids=["truncate", "reset"])
def test_a_link_that_a_power_cut_would_bring_back_is_gone_for_good_before_a_cut(world, cut):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"removed")
    replica.log.sync()
    replica.log.links.leave_and_clean_up()
    end = JOINED if cut is Log.truncate else 0
    before = world.disk.steps
    cut(replica.log, end)
    assert world.disk.trace[before] == f"sync_dir {replica.directory}"
    assert reopen(after_power_cut(world), replica).end_offset == end


@inline_and_in_thread
def test_a_segment_that_retention_has_removed_does_not_come_back(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"deleted")
    replica.log.advance_high_watermark(JOINED + 1)
    replica.log.roll()
    replica.log.delete_records_before(JOINED + 1)
    replica.log.store.sync_directory()
    disk = after_power_cut(world)
    assert links(disk) and records_of(reopen(disk, replica)) == {}
    assert f"{replica.directory}/{names.segment_stem(0)}.log" not in disk.names


@inline_and_in_thread
def test_a_link_that_cannot_be_removed_keeps_compaction_off_its_segment(world):
    (replica,) = joined(world, 1)
    replica.log.update_config(LogConfig(compact=True, delete=False, min_cleanable_dirty_ratio=0.0))
    produce(world, [replica], times=3)
    replica.log.advance_high_watermark(JOINED + 3)
    replica.log.roll()
    world.disk.fail("unlink", ".journal", errno.EIO, times=99)
    produce(world, [replica])
    replica.log.links.leave_and_clean_up()
    assert compact(replica.log, NOW) == 0
    world.disk.heal()
    replica.log.links.leave_and_clean_up()
    assert compact(replica.log, NOW) > 0


def test_a_moved_log_is_opened_while_its_old_journal_goes_on(world):
    first, second, stays = joined(world, 3)
    journals = redo.Journals()
    for number, replica in enumerate((first, second), 1):
        produce(world, [first, second, stays][number - 1 :], bytes(20_000), times=40)
        replica.syncer.close()
        replica.log.close(clean=False)
        world.disk.names[f"{replica.directory}/{names.segment_stem(0)}.log"].data[-40 * 20_000 :] = bytes(40 * 20_000)
        assert len(records_of(reopen(world.disk, replica, journals=journals))) == JOINED + 40 * number


def test_an_idle_log_gives_up_its_link_before_it_rests(world):
    (replica,) = joined(world, 1)
    produce(world, [replica])
    assert [replica.log.close_files_if_idle(), replica.log.close_files_if_idle()] == [
        False,
        False,
    ] and replica.log.links.spent
    replica.syncer.sync_in_background()
    world.go_on()
    assert [replica.log.close_files_if_idle(), replica.log.close_files_if_idle()] == [False, True]
    assert links(world.disk) == [] and not world.disk.descriptors


def test_a_topic_that_changes_to_flush_os_has_its_entries_synced_once(world):
    (replica,) = joined(world, 1)
    produce(world, [replica])
    replica.log.update_config(LogConfig(flush="os"))
    replica.syncer.sync_in_background()
    world.go_on()
    assert links(world.disk) == [] and replica.log.durability.stored_end == JOINED + 1


def damaged(world):
    """After a power cut: the first log has a damaged entry between sound ones."""
    served = joined(world, 2)
    for value in (b"before", b"damaged", b"behind"):
        produce(world, served, value)
    disk = after_power_cut(world)
    flip(disk, b"damaged")
    return disk, served


@inline_and_in_thread
def test_a_damaged_entry_is_damage_of_its_replica_and_of_no_other(world):
    disk, (first, second) = damaged(world)
    assert reopen(disk, second, replicated=True).end_offset == JOINED + 3
    for _ in range(2):
        with pytest.raises(DamageError, match="lacks the bytes"):
            reopen(disk, first, replicated=True)


@inline_and_in_thread
@pytest.mark.parametrize("replicated", [False, True])
def test_a_damaged_entry_is_found_if_the_segment_has_its_size_but_not_its_bytes(world, replicated):
    (replica,) = joined(world, 1)
    for value in (b"damaged", b"behind"):
        produce(world, [replica], value)
    world.disk.crash_host("zeroed", "kept")
    flip(world.disk, b"damaged")
    for _ in range(2):
        with pytest.raises(DamageError, match=f"offset {JOINED}"):
            reopen(world.disk, replica, replicated=replicated)


@inline_and_in_thread
def test_entries_do_not_hide_that_a_segment_was_cut_short_without_a_reboot(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], bytes(5_000), times=3)
    world.disk.crash_process()
    world.disk.names[f"{replica.directory}/{names.segment_stem(0)}.log"].cut(100)
    for _ in range(2):
        with pytest.raises(DamageError, match="lacks the bytes from 100"):
            reopen(world.disk, replica, replicated=True)


@inline_and_in_thread
def test_a_repair_sees_the_entries_and_knows_how_far_the_log_went(world):
    disk, (first, _) = damaged(world)
    store = Store(disk, first.directory)
    mending.begin_repair(store, first.log.config, "a test")
    scrub = mending.scrub_whole_log(store, first.log.config, replicated=True)
    assert ([hole.start for hole in scrub.holes], scrub.survey.certain) == ([JOINED + 1], JOINED + 3)
    assert len(links(disk)) == 1


@inline_and_in_thread
def test_the_only_replica_gives_up_a_damaged_entry_only_when_an_operator_says_so(world):
    disk, (first, _) = damaged(world)
    for _ in range(2):
        with pytest.raises(DamageError, match="lacks the bytes"):
            reopen(disk, first)
    mending.remove_damaged_batches(Store(disk, first.directory), first.log.config)
    log = reopen(disk, first)
    assert records_of(log)[JOINED] == b"before" and log.end_offset == JOINED + 3


@inline_and_in_thread
def test_a_block_of_the_journal_that_cannot_be_read_is_a_damaged_entry(world, monkeypatch):
    first, second = joined(world, 2)
    produce(world, [first], b"x" * 3 * redo.BLOCK_BYTES, times=2)
    produce(world, [second], times=3)
    disk = after_power_cut(world)
    honest = disk.pread

    def pread(fd, size, at):
        if disk.descriptors[fd][1].endswith(".journal") and at <= redo.BLOCK_BYTES < at + size:
            raise OSError(errno.EIO, "Input/output error")
        return honest(fd, size, at)

    monkeypatch.setattr(disk, "pread", pread)
    assert reopen(disk, second).end_offset == JOINED + 3
    with pytest.raises(DamageError, match="lacks the bytes"):
        reopen(disk, first)


@inline_and_in_thread
def test_a_cut_while_a_sync_of_the_segment_fails_keeps_what_the_journal_has(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"acknowledged")
    world.disk.fail("sync", ".log", errno.EIO)
    replica.produce(b"L" * ENTRY_BYTES)
    world.system.loop.run()
    world.system.pool.work()
    # The loop has not heard of the failure yet, and never will.
    replica.log.truncate(JOINED + 1)
    assert records_of(reopen(after_power_cut(world), replica))[JOINED] == b"acknowledged"


@inline_and_in_thread
def test_accept_cut_keeps_what_the_journal_has_if_the_first_sync_after_a_move_fails(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], times=5)
    world.disk.crash_process()
    world.disk.fail("sync", ".log", errno.EIO)
    with pytest.raises(StorageError):
        reopen(world.disk, replica).sync()
    world.disk.crash_host("kept", "kept")
    assert reopen(world.disk, replica, accept_cut=True).end_offset == JOINED + 5


@inline_and_in_thread
def test_accept_cut_keeps_the_journal_aside_if_a_damaged_entry_costs_the_records_behind_it(world):
    (replica,) = joined(world, 1)
    for value in (b"damaged", b"behind"):
        produce(world, [replica], value)
    world.disk.fail("sync", ".journal", errno.EIO)
    produce(world, [replica])
    world.disk.crash_host("lost", "kept")
    flip(world.disk, b"damaged")
    assert reopen(world.disk, replica, accept_cut=True).end_offset == JOINED
    (kept,) = links(world.disk)
    assert kept.startswith(replica.directory + names.CUT) and b"behind" in world.disk.names[kept].data


@inline_and_in_thread
def test_accept_cut_keeps_all_that_the_device_has_if_a_power_cut_has_torn_the_marker(world):
    (replica,) = joined(world, 1)
    produce(world, [replica])
    produce(world, [replica], b"L" * ENTRY_BYTES, times=2)
    world.disk.fail("sync", ".log", errno.EIO)
    produce(world, [replica], b"L" * ENTRY_BYTES)
    world.disk.crash_host("lost", "kept")
    assert reopen(world.disk, replica, accept_cut=True).end_offset == JOINED + 3


def test_a_turn_takes_no_more_than_the_journal_has_room_for(world):
    world.disk.capacity = 40 << 20
    served = joined(world, 40)
    inode = world.disk.names[links(world.disk)[0]]
    produce(world, served, bytes(60_000))
    assert len(inode.data) == 2 * journal.STEP_BYTES
    assert [replica.ends[-1] for replica in served] == [JOINED + 1] * 40


def test_a_log_that_is_seldom_written_does_not_join(world):
    replica = Served(world, 0)
    replica.syncer.set_journal_allowed(True)
    for _ in range(2 * JOINED):
        world.system.loop.pass_time(JOIN_PAUSE_S + 1)
        produce(world, [replica])
        assert links(world.disk) == []


def test_a_release_without_the_journal_takes_a_link_for_a_foreign_segment_and_refuses_the_log():
    assert names.looks_like_segment(names.Link(0, bytes(8), 0).file_name)


@inline_and_in_thread
def test_a_damaged_entry_does_no_harm_if_the_segment_has_its_bytes(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"damaged", times=3)
    world.disk.crash_host("kept", "kept")
    flip(world.disk, b"damaged")
    assert reopen(world.disk, replica, replicated=True).end_offset == JOINED + 3


@inline_and_in_thread
def test_dump_and_verify_show_the_log_with_its_entries_and_change_nothing(world):
    disk, (first, second) = damaged(world)
    before = disk.image()
    rows = list(dump_batches(Path(second.directory), records=True, files=disk))
    assert [row["records"][0]["value"] for row in rows[JOINED:]] == ["before", "damaged", "behind"]
    sound, bad = verify_log_directory(Path(second.directory), disk), verify_log_directory(Path(first.directory), disk)
    assert (sound.end_offset, sound.problems) == (JOINED + 3, [])
    assert "3 appends are only in the journal" in sound.notes[-1]
    assert bad.problems and "damaged entries" in bad.notes[-1]
    assert disk.image() == before


NUMBERS = st.integers(0, 2**31)
ENTRY = st.builds(journal.Entry, NUMBERS, NUMBERS, NUMBERS, st.binary(max_size=60))


@given(st.lists(ENTRY, min_size=1, max_size=6, unique_by=repr), st.data())
def test_damage_costs_only_the_entries_that_it_touches(entries, data):
    mark = b"\x01mark\xfe\x02\xfd"
    pieces = [journal.encode(mark, entry) for entry in entries]
    bad = data.draw(st.integers(0, len(pieces) - 1))
    spoiled = bytearray(pieces[bad])
    spoiled[data.draw(st.integers(0, len(spoiled) - 1))] ^= data.draw(st.integers(1, 255))
    pieces[bad] = spoiled[: data.draw(st.integers(1, len(spoiled)))] + b"\xff" * data.draw(st.integers(0, 9))
    whole = b"".join(pieces)
    found = [journal.decode(whole[at : at + size]) for _, at, size in journal.locate_entries(mark, whole)]
    intact = [entry for entry in entries if journal.encode(mark, entry) in whole]
    assert [entry for entry in found if entry is not None] == intact and len(intact) >= len(entries) - 1


@pytest.mark.parametrize("count", [ENOUGH_LOGS - 1, ENOUGH_LOGS])
def test_enough_logs_wait_for_no_busy_neighbour(world, count):
    served = joined(world, count)
    for replica in served:
        replica.produce()
    seen = []
    world.system.loop.call_soon(lambda: seen.append(served[0].ends[-1]))
    world.go_on()
    assert seen == [JOINED + (count == ENOUGH_LOGS)] and served[-1].ends[-1] == JOINED + 1


@pytest.mark.second_tier
@given(st.lists(st.sampled_from(["small", "other", "large", "sync", "cut", "roll"]), max_size=12))
def test_the_last_append_in_memory_has_the_bytes_of_the_segment(steps):
    world = SyncWorld()
    (replica,) = joined(world, 1)
    log = replica.log
    for step in ["small", *steps]:
        if step == "sync":
            world.go_on()
        elif step == "cut":
            log.truncate(max(log.end_offset - 1, 0))
        elif step == "roll":
            log.roll()
        else:
            replica.produce(bytes(ENTRY_BYTES) if step == "large" else step.encode())
        end = log.active_segment.size
        for position in {
            log.segment_and_position_of(offset)[1] for offset in range(log.active_segment.base, log.end_offset)
        }:
            assert log.links.buffered_last_append(position, end - position) in (
                b"",
                log.active_segment.read(position, end - position),
            )


def test_only_the_whole_last_append_is_kept_for_followers(world):
    (replica,) = joined(world, 1)
    log, first = replica.log, replica.log.active_segment.size
    replica.produce(b"a")
    size = log.active_segment.size - first
    replica.produce(b"b")
    assert log.links.buffered_last_append(first + size, size) == log.active_segment.read(first + size, size)
    assert log.links.buffered_last_append(first, size) == log.links.buffered_last_append(first, 2 * size) == b""


def test_applied_entries_survive_a_second_power_cut_once_their_links_are_gone(world):
    (replica,) = joined(world, 1)
    produce(world, [replica], b"acknowledged")
    disk = after_power_cut(world)
    redo.detach_from_journals(Store(disk, replica.directory))
    disk.crash_host("lost", "lost")
    assert links(disk) == []
    assert records_of(reopen(disk, replica)).get(JOINED) == b"acknowledged"

"""Logs go from one journal to the next while their producers go on, and a power cut at any step loses nothing."""

from __future__ import annotations

import errno
import random

import pytest

from logeion.actors.storage import journal_syncs, sync_machine
from logeion.actors.storage.journal_syncs import GROUPS, MAX_AGE_S, RENEWALS_BY
from logeion.actors.storage.shared_syncs import WRITTEN_ALONG
from logeion.actors.storage.sync_machine import JOIN_PAUSE_S, MANY_LOGS
from logeion.log.disk import journal
from logeion.log.disk.journal import ENTRY_BYTES
from logeion.log.formats import checkpoints, names
from tests.actors.storage.test_journal import JOINED, after_power_cut, joined, links, produce, reopen, wait
from tests.log.sync_world import SyncWorld
from tests.log.world import records_of


@pytest.fixture
def world() -> SyncWorld:
    return SyncWorld()


def is_acknowledged_without_a_thread(world, replica, value=b"v"):
    replica.produce(value)
    world.system.loop.run()
    return replica.ends[-1] == replica.log.end_offset


def renewing(world):
    """A log whose first renewal has begun."""
    (replica,) = joined(world, 1)
    produce(world, [replica], b"before")
    world.system.loop.pass_time(MAX_AGE_S * RENEWALS_BY)
    assert replica.syncer.sync_in_progress
    return replica


def journals_with_entries(world):
    return len({id(file) for path in links(world.disk) if (file := world.disk.names[path]).data})


@pytest.mark.parametrize(("size", "pause_s"), [(1, 3.0), (2_000, 0)], ids=["old", "full"])
def test_no_producer_waits_for_a_segment_at_the_end_of_a_journal(world, monkeypatch, size, pause_s):
    monkeypatch.setattr(journal, "STEP_BYTES", 1024)
    monkeypatch.setattr(journal, "FULL_BYTES", 40_000)
    served, seen = joined(world, 3), set()
    for _ in range(30):
        world.system.loop.pass_time(pause_s)
        assert all(is_acknowledged_without_a_thread(world, replica, bytes(size)) for replica in served)
        seen |= set(links(world.disk))
        assert journals_with_entries(world) <= 2 and len(links(world.disk)) <= 3 * 3
        world.go_on()
    assert len(seen) >= 4 * 3
    disk = after_power_cut(world)
    assert [reopen(disk, replica).end_offset for replica in served] == [JOINED + 30] * 3


def test_many_quiet_logs_join_soon_and_are_renewed_group_by_group(world):
    served = world.serve(GROUPS * 8)
    assert len(served) > MANY_LOGS
    for replica in served:
        replica.syncer.set_journal_allowed(True)
    produce(world, served)
    wait(world, 10)
    produce(world, served, times=2)
    stored = []
    for _ in range(5):
        stored.append(sum(replica.log.durability.stored_end == 3 for replica in served))
        wait(world, MAX_AGE_S * RENEWALS_BY / 4)
    assert stored == [number * len(served) // 4 for number in range(5)]


def test_a_few_large_appends_do_not_write_the_files_of_many_logs_in_the_journal(world):
    served = joined(world, WRITTEN_ALONG + 3)
    produce(world, served)
    before = world.disk.steps
    produce(world, served[:2], bytes(ENTRY_BYTES))
    assert [what.endswith(".log") for what in world.synced(before)] == [True, True]


def test_an_idle_log_is_left_without_a_link(world):
    served = joined(world, 1)
    produce(world, served)
    wait(world, JOIN_PAUSE_S + MAX_AGE_S)
    assert links(world.disk) == [] and served[0].log.durability.stored_end == JOINED + 1


def test_the_next_journal_gets_no_entry_before_its_link_is_durable(world):
    replica = renewing(world)
    world.system.loop.pass_time(MAX_AGE_S * (1 - RENEWALS_BY))
    assert not is_acknowledged_without_a_thread(world, replica)
    world.go_on()
    assert is_acknowledged_without_a_thread(world, replica)
    assert reopen(after_power_cut(world), replica).end_offset == JOINED + 3


def test_a_disk_that_does_not_keep_up_gets_no_third_journal(world):
    replica = renewing(world)
    assert is_acknowledged_without_a_thread(world, replica)
    wait(world, MAX_AGE_S * (1 - RENEWALS_BY))
    for share, acknowledged in (RENEWALS_BY, True), (1 - RENEWALS_BY, False):
        world.system.loop.pass_time(MAX_AGE_S * share)
        assert is_acknowledged_without_a_thread(world, replica) == acknowledged
        assert journals_with_entries(world) == 2
    world.go_on()
    assert reopen(after_power_cut(world), replica).end_offset == replica.ends[-1] == JOINED + 4


def test_a_disk_that_has_filled_up_gets_no_next_journal(world):
    replica = renewing(world)
    world.disk.capacity = 8 << 20
    wait(world, MAX_AGE_S * (1 - RENEWALS_BY))
    produce(world, [replica])
    assert links(world.disk) == [] and replica.ends[-1] == JOINED + 2


def test_no_entry_passes_a_sync_that_has_other_new_names(world):
    (replica,) = joined(world, 1)
    replica.log.store.replace_file("leader-epoch-checkpoint", replica.log.leader_epoch_cache.encode(), durable=False)
    world.system.loop.pass_time(MAX_AGE_S * RENEWALS_BY)
    assert not is_acknowledged_without_a_thread(world, replica)
    world.go_on()
    assert replica.ends[-1] == JOINED + 1 and len(links(world.disk)) == 2


def test_a_failed_renewal_fences_the_log_and_keeps_what_was_acknowledged_beside_it(world):
    replica = renewing(world)
    assert is_acknowledged_without_a_thread(world, replica, b"beside")
    world.busy = False
    world.disk.fail("sync", ".log", errno.EIO)
    assert not is_acknowledged_without_a_thread(world, replica, bytes(ENTRY_BYTES))
    assert len(world.system.pool.given) == 1 and not replica.errors
    world.go_on()
    assert len(replica.errors) == 1 and replica.ends[-1] == JOINED + 2
    world.disk.crash_host("kept", "kept")
    assert list(records_of(reopen(world.disk, replica, accept_cut=True)).values())[JOINED:] == [b"before", b"beside"]


def test_an_actor_ends_only_after_both_its_renewal_and_its_entry(world):
    replica, drained = renewing(world), []
    world.system.waits_for_disk = False
    assert not is_acknowledged_without_a_thread(world, replica)
    replica.syncer.drain(lambda: drained.append(True))
    last = world.system.pool.given.pop()
    world.go_on()
    assert not drained
    world.system.pool.given.append(last)
    world.go_on()
    assert drained == [True]


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(12))
def test_a_power_cut_loses_no_acknowledged_record_in_any_order_of_syncs(world, monkeypatch, seed):
    monkeypatch.setattr(journal, "STEP_BYTES", 256)
    monkeypatch.setattr(journal, "FULL_BYTES", 1024)
    monkeypatch.setattr(journal_syncs, "GROUP_MAX", 1)
    if seed % 2:
        monkeypatch.setattr(sync_machine, "JOIN_PAUSE_S", 1.0)  # so that renewals meet idle logs
    chance, served, suspended = random.Random(seed), joined(world, 3), set()
    loop, given = world.system.loop, world.system.pool.given
    weights = {"small": 30, "thread": 30, "time": 4, "large": 1, "roll": 1, "suspend": 2, "cut": 6}
    for step in chance.choices(list(weights), list(weights.values()), k=200):
        replica, world.system.waits_for_disk = chance.choice(served), chance.random() < 0.5
        if step == "thread" and given:
            given.rotate(chance.randrange(len(given)))
            future, work = given.pop()
            future.set_result(work())
        elif step == "time":
            loop.pass_time(chance.choice([0.1, 5]))
        elif step == "cut":
            # The names of one log may have reached the device without its records.
            disk = world.disk.fork()
            disk.crash_host("lost", chance.choice(["lost", "kept"]))
            for replica in served:
                assert len(records_of(reopen(disk, replica))) >= replica.ends[-1]
        elif replica in suspended:
            suspended.remove(replica)
            replica.syncer.resume()
        elif step == "suspend":
            suspended.add(replica)
            replica.syncer.suspend()
        elif step == "roll":
            replica.log.roll()
        elif step != "thread":
            replica.produce(bytes(ENTRY_BYTES if step == "large" else 1))
        if chance.random() < 0.7:
            loop.run()
    for replica in suspended:
        replica.syncer.resume()
    world.go_on()
    assert all(replica.ends[-1] == replica.log.end_offset and not replica.errors for replica in served)
    wait(world, 4 * MAX_AGE_S)
    assert links(world.disk) == []


def test_the_saved_end_excludes_records_that_only_the_journal_has(world):
    replica = renewing(world)
    world.system.pool.work()
    assert is_acknowledged_without_a_thread(world, replica, b"only in the journal")
    replica.log.durability.advance_saved_synced_end()
    segment = replica.log.store.file_path(replica.log.active_segment.name + names.LOG)
    assert b"only in the journal" not in after_power_cut(world).names[segment].data
    assert replica.log.store.read_decoded(names.SYNCED_END, checkpoints.decode_synced_end) == JOINED + 1


@pytest.mark.parametrize("pause_s", range(28, 64, 4))
def test_logs_that_are_back_from_a_pause_wait_for_no_segment_at_the_end_of_the_journal(world, pause_s):
    served = joined(world, 9)
    wait(world, pause_s)
    produce(world, served, times=JOINED + 1)
    for _ in range(int(MAX_AGE_S)):
        world.system.loop.pass_time(1)
        assert all(is_acknowledged_without_a_thread(world, replica) for replica in served)
        world.go_on()
    disk = after_power_cut(world)
    assert [reopen(disk, replica).end_offset for replica in served] == [replica.ends[-1] for replica in served]


def test_an_append_that_meets_the_renewal_of_its_idle_log_is_durable(world):
    (replica,) = joined(world, 1)
    wait(world, JOIN_PAUSE_S + 1)
    replica.syncer.renew_journal_link()
    produce(world, [replica])
    assert links(world.disk) == []
    assert reopen(after_power_cut(world), replica).end_offset == replica.ends[-1] == JOINED + 1


def test_a_log_that_joins_late_is_ready_for_the_next_journal_at_once(world):
    early, late = world.serve(2)
    for replica in early, late:
        replica.syncer.set_journal_allowed(True)
    produce(world, [early], times=JOINED)
    wait(world, MAX_AGE_S - 1)
    produce(world, [late], times=JOINED - 1)
    assert not is_acknowledged_without_a_thread(world, late)
    world.system.pool.work()
    world.system.loop.run()
    for _ in range(2):
        assert is_acknowledged_without_a_thread(world, late)
        world.system.loop.pass_time(1)
    assert reopen(after_power_cut(world), late).end_offset == JOINED + 2


def test_a_log_that_a_disk_job_has_leaves_the_journal_instead_of_switching(world):
    replica = renewing(world)
    world.go_on()
    old, ownership = replica.log.links.journal, replica.log.segment_files.ownership
    replica.syncer.suspend()
    ownership.lend_to_disk_job()
    world.system.loop.pass_time(MAX_AGE_S * (1 - RENEWALS_BY))
    assert replica.log.links.journal is old
    ownership.reclaim_from_disk_job()
    replica.syncer.resume()
    world.go_on()
    assert replica.log.links.journal is None and links(world.disk) == []

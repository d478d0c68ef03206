"""The logs of a restarted worker share the sync of their leader epochs, and the one that brings them into a journal."""

from __future__ import annotations

import asyncio
import errno
import random
import threading
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from logeion.actors.messages.exit_codes import EXIT_STORAGE
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.runtime.resident import KILLED
from logeion.actors.runtime.system import System
from logeion.actors.storage import shell
from logeion.actors.storage.journal_syncs import MAX_AGE_S
from logeion.actors.storage.single_sync import SingleSync
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.formats import names
from logeion.log.formats.epochs import EpochCache
from logeion.log.log import Log
from logeion.log.restart.opening import crashed_while_appending, is_young
from tests.actors.partition.test_leader import TOPIC
from tests.actors.runtime.test_resident import House
from tests.actors.specs import leader_spec
from tests.actors.storage.test_journal import JOINED, joined, links, produce, reopen
from tests.harness.worker_parts import shared_of
from tests.log.sync_world import Served, SyncWorld
from tests.log.world import NOW, append, records_of

RECORDS = 3 * JOINED


def make_old_logs(count: int) -> tuple[SyncWorld, list[Served]]:
    """Each has a closed segment, a recovery point, and records that only the journal has on the device."""
    world = SyncWorld()
    served = joined(world, count)
    for replica in served:
        replica.log.roll()
    produce(world, served, times=RECORDS - JOINED)
    for replica in served:
        replica.log.advance_high_watermark(RECORDS)
        assert 0 < replica.log.durability.recovery_point <= replica.log.durability.stored_end < RECORDS
    return world, served


def restart(world: SyncWorld) -> SyncWorld:
    world.disk.crash_process()
    return SyncWorld(world.disk)


def check_power_cuts(world: SyncWorld, replica: Served, records: int, epochs: list[tuple[int, int]]) -> None:
    for fate_of_names in "lost", "kept":
        disk = world.disk.fork()
        disk.crash_host("lost", fate_of_names)
        EpochCache.decode(disk.read_file(f"{replica.directory}/{names.EPOCHS}", 1000))
        log = reopen(disk, replica, replicated=True)
        assert (len(records_of(log)), log.leader_epoch_cache.entries) == (records, epochs)


def test_old_logs_open_and_begin_their_epochs_with_one_sync_in_all() -> None:
    world, served = make_old_logs(5)
    world, since = restart(world), len(world.disk.trace)
    assert all(
        crashed_while_appending(world.disk, each.directory) and not is_young(world.disk, each.directory)
        for each in served
    )
    logs = [reopen(world.disk, replica) for replica in served]
    for log in logs:
        SingleSync(log, log.state.draft_epoch_checkpoint(7), world.syncs, partial(log.state.commit_epoch_checkpoint, 7))
    check_power_cuts(world, served[0], RECORDS, [(0, 0)])
    world.go_on()
    for log in logs:
        log.become_leader(7)
        assert log.store.read_decoded(names.EPOCHS, EpochCache.decode).entries == [(0, 0), (7, RECORDS)]
    assert len(world.synced(since)) == 1
    check_power_cuts(world, served[0], RECORDS, [(0, 0)])
    append(logs[0], b"v")
    logs[0].sync()
    check_power_cuts(world, served[0], RECORDS + 1, [(0, 0), (7, RECORDS)])


@pytest.mark.parametrize("event", ["power cut", "clean close", "roll", "empty epoch", "draft"])
def test_an_old_log_whose_start_may_need_a_sync_is_left_to_a_thread(event: str) -> None:
    world, (replica,) = make_old_logs(1)
    events = {
        "power cut": partial(world.disk.crash_host, "lost", "kept"),
        "clean close": replica.log.close,
        "roll": replica.log.roll,
        "empty epoch": partial(replica.log.become_leader, 7),
        "draft": partial(replica.log.state.draft_epoch_checkpoint, 7),
    }
    events[event]()
    assert not crashed_while_appending(restart(world).disk, replica.directory)
    assert reopen(world.disk, replica).leader_epoch_cache.entries == [(0, 0)]


def test_logs_that_were_in_a_journal_join_the_next_by_one_sync_before_their_first_append() -> None:
    world = restart(make_old_logs(5)[0])
    served = [Served(world, number, segment_bytes=1 << 24) for number in range(6)]
    since, old_links = len(world.disk.trace), set(links(world.disk))
    for replica in served:
        replica.syncer.set_journal_allowed(True)
    world.go_on()
    assert len(world.synced(since)) == 1 and old_links.isdisjoint(links(world.disk))
    assert [replica.log.links.journal is not None for replica in served] == [True] * 5 + [False]
    check_power_cuts(world, served[0], RECORDS, [(0, 0)])
    produce(world, served[:1])
    assert served[0].ends == [RECORDS + 1] and served[0].log.durability.stored_end == RECORDS
    check_power_cuts(world, served[0], RECORDS + 1, [(0, 0), (1, RECORDS)])


def rejoin(world: SyncWorld, count: int) -> list[Served]:
    served = [Served(world, number, segment_bytes=1 << 24) for number in range(count)]
    for replica in served:
        replica.syncer.set_journal_allowed(True)
    return served


def test_a_failed_first_sync_keeps_the_records_of_the_old_journal() -> None:
    world = restart(make_old_logs(1)[0])
    (replica,) = rejoin(world, 1)
    world.disk.fail("sync", ".log", errno.EIO)
    produce(world, [replica])
    assert len(replica.errors) == 1 and not replica.ends
    world.disk.crash_host("lost", "kept")
    assert len(records_of(reopen(world.disk, replica, accept_cut=True))) == RECORDS


@pytest.mark.parametrize("seed", range(6))
def test_a_power_cut_after_any_kills_of_the_worker_loses_no_acknowledged_record(seed: int) -> None:
    chance, (world, served) = random.Random(seed), make_old_logs(2)
    acknowledged = [RECORDS] * len(served)
    weights = {"append": 10, "thread": 14, "kill": 3, "time": 3, "roll": 1, "cut": 4}
    for step in chance.choices(list(weights), list(weights.values()), k=100):
        acknowledged = [max([end, *replica.ends]) for end, replica in zip(acknowledged, served, strict=True)]
        replica, world.system.waits_for_disk = chance.choice(served), chance.random() < 0.5
        if step == "append":
            replica.produce()
        elif step == "thread":
            world.system.pool.work()
        elif step == "kill":
            world = restart(world)
            served = rejoin(world, len(served))
        elif step == "time":
            world.system.loop.pass_time(MAX_AGE_S * chance.choice([0.25, 0.8]))
        elif step == "roll":
            replica.log.roll()
        else:
            disk = world.disk.fork()
            disk.crash_host("lost", chance.choice(["lost", "kept"]))
            for end, replica in zip(acknowledged, served, strict=True):
                assert list(records_of(reopen(disk, replica)))[:end] == list(range(end))
        if chance.random() < 0.7:
            world.system.loop.run()
    produce(world, served)
    assert all(replica.ends[-1] == replica.log.end_offset and not replica.errors for replica in served)


class Starting(House):
    """The leader of an old log has reached the sync of its epoch, which ends with ``disk_answers``."""

    error: OSError | None = None

    async def begin(self) -> None:
        self.directory = Path(leader_spec(self.folder, "old", topic_id=TOPIC).log_directory)
        log = Log.open(self.directory, LogConfig.from_topic({}), now_ms=NOW, topic_id=TOPIC)
        log.become_leader(0)
        append(log, b"v")
        log.roll()
        log.sync()
        log.close(clean=False)
        self.disk_answers, reached = threading.Event(), threading.Event()

        def fdatasync(fd: int) -> None:
            reached.set()
            assert self.disk_answers.wait(60), "the loop waits for the disk"
            if self.error is not None:
                raise self.error

        lead = partial(PartitionShell, shared=shared_of(System(self.loop)))
        self.leader = self.start("old", lead, topic_id=TOPIC, epoch=1)
        self.leader.system.files.fdatasync = fdatasync
        await self.until(reached.is_set)

    def read_epoch(self) -> int:
        return EpochCache.decode((self.directory / names.EPOCHS).read_bytes()).latest_epoch


@pytest.fixture
async def house(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Starting]:
    monkeypatch.setattr(shell.LogShell, "tells_node", False)
    monkeypatch.setattr(shell, "MEET_NODE_S", 0)
    (tmp_path / "run").mkdir()
    house = Starting(tmp_path)
    await house.begin()
    yield house
    house.disk_answers.set()
    house.leader.kill()
    await house.until(lambda: house.ended)
    house.lane_table.close()
    house.pool.shutdown()


@pytest.mark.anyio
async def test_a_leader_serves_only_after_the_sync_of_its_epoch(house: Starting) -> None:
    assert not house.leader.has_served and house.read_epoch() == 0
    house.disk_answers.set()
    await house.until(lambda: house.leader.has_served)
    assert house.read_epoch() == 1


@pytest.mark.anyio
async def test_a_failed_sync_of_the_epoch_ends_the_leader_and_keeps_the_old_file(house: Starting) -> None:
    house.error = OSError(errno.EIO, "the device has failed")
    house.disk_answers.set()
    await house.until(lambda: house.ended == [(house.leader.spec.actor, EXIT_STORAGE)])
    assert house.read_epoch() == 0


@pytest.mark.anyio
async def test_a_killed_leader_keeps_its_files_until_the_sync_of_its_epoch_has_ended(house: Starting) -> None:
    house.leader.kill()
    await asyncio.sleep(0.01)  # nothing may happen
    with pytest.raises(BlockingIOError):
        Files().acquire_file_lock(str(house.directory / names.LOCK))
    house.disk_answers.set()
    await house.until(lambda: house.ended == [(house.leader.spec.actor, KILLED)])
    assert house.read_epoch() == 0

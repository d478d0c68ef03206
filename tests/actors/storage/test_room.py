"""The reserve file, and who may write as a disk fills up."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from logeion import host
from logeion.actors.runtime.files import reserve
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import NodeSection, StorageSection
from logeion.actors.storage.compaction import Compaction
from logeion.actors.storage.disk_jobs import DiskJobs
from logeion.actors.storage.room import PLENTY, PLENTY_S, Room
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.config import LogConfig
from logeion.log.disk.files import Files
from logeion.log.log import Log
from logeion.wire.batch import read_header
from logeion.wire.records import Record, build_batch
from tests.actors.partition.test_leader import running
from tests.harness.async_polling import until
from tests.harness.worker_parts import syncs_of

MIB = 1 << 20
SETTING = Config().storage.reserve_bytes


def settings(reserve_bytes: int = SETTING, workers: int = 1) -> Config:
    return Config(node=NodeSection(workers=workers), storage=StorageSection(reserve_bytes=reserve_bytes))


class Told(Files):
    free, disk_bytes = 0, 1 << 40

    def free_and_total_bytes(self, path: str) -> tuple[int, int]:
        return self.free, self.disk_bytes


def test_the_reserve_file_follows_the_partitions_and_the_setting(tmp_path: Path) -> None:
    def filled(setting: int) -> int:
        for _ in range(5):
            reserve.refill_reserve(str(tmp_path), settings(setting))
        return (tmp_path / reserve.NAME).stat().st_size

    assert filled(SETTING) == 18 * MIB
    for number in range(64):
        (tmp_path / f"logs-{number}").mkdir()
    assert [filled(setting) for setting in (SETTING, 2 * MIB, 0)] == [19 * MIB, MIB, 0]
    assert not reserve.release_space(str(tmp_path))


def test_internal_topics_have_room_after_producers_are_refused(tmp_path: Path) -> None:
    system = System(Mock(), Config(node=NodeSection(data_dir=str(tmp_path))))
    system.files, found = Told(), []
    for system.files.free in (2 * SETTING, SETTING, 0):
        room = Room(system, "logs-0").measure_free_space()
        found.append((room.is_low_on_space, room.is_exhausted))
    assert found == [(False, False), (True, False), (True, True)]


def test_logs_ask_a_disk_with_plenty_of_room_once_for_all_and_each_sees_a_shortage() -> None:
    loop, disk = Mock(), Mock()
    system = System(loop)
    system.files = disk
    rooms = [Room(system, f"logs-{number}") for number in range(3)]

    def calls(now: float, free: int) -> int:
        loop.time.return_value = now
        disk.free_and_total_bytes = Mock(return_value=(free, 1 << 40))
        assert [room.measure_unless_plenty().is_low_on_space for room in rooms] == [not free] * 3
        return disk.free_and_total_bytes.call_count

    assert [calls(now, 2 * PLENTY) for now in (0.0, 0.0, PLENTY_S)] == [3, 0, 1]
    assert [calls(2 * PLENTY_S, free) for free in (0, 0, 2 * PLENTY)] == [3, 3, 3]
    disk.free_and_total_bytes.return_value = 0, 1 << 40
    rooms[-1].measure_free_space()
    assert calls(2 * PLENTY_S, 0) == 3


@running
async def test_writers_stop_in_their_order_and_leave_half_of_the_reserve_file(tmp_path: Path) -> None:
    system = System(asyncio.get_running_loop(), Config(node=NodeSection(data_dir=str(tmp_path))))
    system.files = disk = Told()
    reserve.refill_reserve(str(tmp_path), settings())
    os.truncate(tmp_path / reserve.NAME, 2 * MIB)  # a start has used the part for the journal

    def writers(free_mib: int) -> str:
        disk.free = free_mib * MIB
        room = Room(system, str(tmp_path)).measure_free_space()
        amounts = (
            room.free_bytes_for_producers,
            room.free_bytes_for_followers,
            room.free_bytes_for_compaction,
            room.free_bytes_for_coordinators,
        )
        return "".join("+" if amount > 0 else "-" for amount in amounts)

    assert [writers(free) for free in (257, 256, 128, 64, 0)] == ["++++", "-+++", "--++", "---+", "---+"]
    assert not reserve.release_space(str(tmp_path), MIB), "one write may not take half"
    while writers(0) != "----":
        assert reserve.release_space(str(tmp_path))
    assert (tmp_path / reserve.NAME).stat().st_size == MIB
    disk.disk_bytes = 0
    assert writers(0) == "++++", "some file systems tell no size"


@running
async def test_a_compaction_that_runs_out_of_room_removes_its_files_and_waits_for_more(tmp_path: Path) -> None:
    log = Log.open(tmp_path, LogConfig.from_topic({"cleanup.policy": "compact"}), now_ms=1)
    log.become_leader(0)
    for number in range(20):
        batch = build_batch([Record(0, 1, b"%d" % (number % 10), bytes(200_000))])
        log.append(batch, read_header(batch), epoch=0, now_ms=1)
    log.roll()
    log.advance_high_watermark(log.sync())
    size, errors = log.size, []

    def copies() -> list[Path]:
        return list(tmp_path.glob("*.cleaned"))

    def room() -> int:
        rooms.append(free - sum(copy.stat().st_size for copy in copies()))
        return rooms[-1]

    loop, rooms = asyncio.get_running_loop(), list[int]()
    system = System(loop)
    jobs = DiskJobs(log, system, LogSyncer(log, system, done=print, fatal=errors.append, syncs=syncs_of(system)))
    pacer = system.pacer
    pacer.turn_s = 0
    work = Compaction(log, loop, pacer, jobs, name="t", now_ms=lambda: 2, sync=log.sync, fatal=errors.append, room=room)
    for free, writes, left in ((MIB, True, size), (MIB + 1, False, size), (3 * MIB, True, size // 2)):
        rooms.clear()
        work.start_now()
        while work.is_running:
            await asyncio.sleep(0.01)
        assert (min(rooms) < free, log.size, copies(), errors) == (writes, left, [], [])
    work.close()
    log.close()


@running
async def test_a_compaction_whose_write_finds_no_space_is_not_repeated_at_once(tmp_path: Path) -> None:
    log = Log.open(tmp_path, LogConfig.from_topic({"cleanup.policy": "compact"}), files=Told(), now_ms=1)
    log.become_leader(0)
    batch = build_batch([Record(0, 1, b"key", b"value")])
    log.append(batch, read_header(batch), epoch=0, now_ms=1)
    log.roll()
    log.advance_high_watermark(log.sync())
    write = log.store.files.write_all = Mock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
    loop, room = asyncio.get_running_loop(), Mock()
    system = System(loop)
    jobs = DiskJobs(log, system, LogSyncer(log, system, done=print, fatal=print, syncs=syncs_of(system)))
    work = Compaction(log, loop, system.pacer, jobs, name="t", now_ms=lambda: 2, sync=log.sync, fatal=print, room=room)
    for room.return_value, attempts in (1_000, 1), (1_000, 1), (2_000, 2):
        work.start_now()
        await until(lambda: not work.is_running)
        assert write.call_count == attempts
    work.close()
    log.close(clean=False)


def test_the_fuller_the_disk_the_sooner_a_log_is_compacted_and_some_room_is_always_left_for_that() -> None:
    system = System(Mock())
    system.files, room = Told(), Room(system, "logs-0")
    ratios = []
    for system.files.free, dirty in (9 * SETTING, MIB), (9 * SETTING, 3 * SETTING), (4 * SETTING, MIB), (MIB, MIB):
        ratios.append(room.plan_compaction(dirty))
    assert ratios == [1, 1 / 16, 1 / 16, 0] and room.free_bytes_for_compaction == 3 * MIB // 4


@pytest.mark.parametrize("allocates", [True, False])
@pytest.mark.parametrize("workers", [1, 3, 16])
def test_the_reserve_file_has_blocks_for_all_journals_also_in_a_sparse_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, workers: int, allocates: bool
) -> None:
    if not allocates:
        monkeypatch.setattr(host, "allocate_blocks", lambda *_: False)
    config, file = settings(16 * MIB, workers), tmp_path / reserve.NAME
    file.touch()
    os.truncate(file, 8 * MIB)
    for _ in range(2):
        reserve.refill_reserve(str(tmp_path), config)
    assert 0 < workers * reserve.journal_budget_bytes(config, 1 << 40) <= file.stat().st_blocks * 512 - reserve.BASE


def test_blocks_that_the_file_system_withholds_are_not_used() -> None:
    class Withholding(Told):
        free, disk_bytes = 76 * MIB, 252 * MIB

        def withheld_bytes(self, path: str) -> int:
            return 160 * MIB

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        system = System(loop)
        system.files = Withholding()
        assert Room(system, "logs-0").measure_used_and_free_bytes() == (16 * MIB, 76 * MIB)

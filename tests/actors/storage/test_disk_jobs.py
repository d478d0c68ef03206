"""A leader whose disk job waits for the device, beside another leader of its worker."""

from __future__ import annotations

import asyncio
import errno
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from logeion.actors.lanes.lane import Lane, RefusedError, dial, set_process_hello, socket_path
from logeion.actors.messages import DescribeLogs, Hello, TrimLog, leader_socket_name
from logeion.actors.messages.exit_codes import EXIT_STORAGE
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.runtime.resident import KILLED
from logeion.actors.runtime.system import System
from logeion.actors.storage import disk_jobs
from logeion.actors.storage.shell import LogShell
from logeion.actors.tree.log_figures import describe_logs
from logeion.log.disk import loop_guard
from logeion.log.disk.files import Files
from logeion.log.disk.loop_guard import report_concurrent_log_use
from logeion.log.reading.lookup import timestamp_at_offset
from logeion.wire.errors import KafkaStorageError
from tests.actors.partition.test_leader import TOPIC, append, batch
from tests.actors.runtime.test_resident import House
from tests.actors.storage.test_journal import JOINED, joined
from tests.harness import type_errors
from tests.harness.worker_parts import shared_of
from tests.log.sync_world import SyncWorld


class Trimming(House):
    """The ``slow`` leader's trim has reached a sync, which ends with ``disk_answers``."""

    error: OSError | None = None

    async def begin(self) -> None:
        self.disk_answers, reached = threading.Event(), threading.Event()
        lead = partial(PartitionShell, shared=shared_of(System(self.loop)))
        self.slow, self.other = (self.start(str(at), lead, topic_id=TOPIC, partition=at, epoch=1) for at in (0, 1))
        await self.until(lambda: self.slow.has_served and self.other.has_served)
        paths = [socket_path(self.folder / "run", leader_socket_name(TOPIC, at)) for at in (0, 1)]
        self.slow_lane, self.other_lane = [await dial(self.loop, path) for path in paths]
        await produce(self.slow_lane)

        def fdatasync(fd: int) -> None:
            reached.set()
            assert self.disk_answers.wait(60), "the loop waits for the disk"
            if self.error is not None:
                raise self.error

        self.slow.system.files.fdatasync = fdatasync
        self.trim = asyncio.ensure_future(self.slow_lane.request(TrimLog(epoch=1, offset=1), timeout_s=60))
        await self.until(reached.is_set)


def produce(lane: Lane) -> asyncio.Future[Any]:
    return asyncio.ensure_future(lane.request(append(), [batch(b"v")], timeout_s=60))


@pytest.fixture
async def house(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Trimming]:
    monkeypatch.setattr(LogShell, "tells_node", False)
    set_process_hello(Hello(actor="test", kind="gateway", node=1, pid=1))
    (tmp_path / "run").mkdir()
    house = Trimming(tmp_path)
    await house.begin()
    yield house
    house.disk_answers.set()
    house.slow.kill()
    house.other.kill()
    await house.until(lambda: len(house.ended) == 2)
    await asyncio.gather(house.trim, return_exceptions=True)
    house.lane_table.close()
    house.pool.shutdown()


@pytest.mark.anyio
async def test_only_the_actor_of_the_job_waits_and_its_requests_keep_their_order(house: Trimming) -> None:
    waiting = [produce(house.slow_lane) for _ in range(3)]
    await house.until(lambda: house.slow.loop.work_metrics().waiting == 3)
    assert (await produce(house.other_lane)).base_offset == 0
    assert house.slow.shell.serving.log.end_offset == 1 and not house.trim.done()
    house.disk_answers.set()
    assert (await house.trim).low_watermark == 1
    assert [(await answer).base_offset for answer in waiting] == [1, 2, 3]


@pytest.mark.anyio
async def test_a_log_refuses_other_threads_until_its_job_has_ended(house: Trimming) -> None:
    log = house.slow.shell.serving.log
    uses = (
        log.roll,
        log.links.leave_and_clean_up,
        log.close_files_if_idle,
        partial(log.advance_high_watermark, 1),
        partial(timestamp_at_offset, log, 1),
    )
    for use in uses:
        with pytest.raises(AssertionError, match=loop_guard.RACE_WARNING):
            use()
    for asked in DescribeLogs(), DescribeLogs(warnings=True), DescribeLogs(times_of=[(TOPIC, 0, 0)]):
        describe_logs([house.slow], asked)
    house.disk_answers.set()
    await house.trim
    await house.until(lambda: not house.slow.loop.suspended)
    for use in uses:
        use()


def test_a_node_reports_a_race_by_a_line_that_fails_a_test(caplog: pytest.LogCaptureFixture) -> None:
    report_concurrent_log_use("/data/orders-0")
    assert type_errors.SIGN.search(caplog.text) and "test_a_node_reports_a_race" in caplog.text


@pytest.mark.anyio
async def test_health_sees_a_job_that_hangs(house: Trimming, monkeypatch: pytest.MonkeyPatch) -> None:
    for limit_s, partitions in (600, [0, 1]), (0, [1]):
        monkeypatch.setattr(disk_jobs, "OVERDUE_S", limit_s)
        able = describe_logs([house.slow, house.other], DescribeLogs(clients=True)).able
        assert able == [(TOPIC, partition) for partition in partitions]


@pytest.mark.anyio
async def test_a_killed_actor_keeps_its_lock_until_its_job_has_ended(house: Trimming) -> None:
    house.slow.kill()
    await produce(house.other_lane)
    with pytest.raises(BlockingIOError):
        Files().acquire_file_lock(f"{house.slow.spec.log_directory}/.lock")
    house.disk_answers.set()
    await house.until(lambda: house.ended == [(house.slow.spec.actor, KILLED)])


@pytest.mark.anyio
async def test_a_failed_job_ends_only_its_actor(house: Trimming) -> None:
    house.error = OSError(errno.EIO, "the device has failed")
    house.disk_answers.set()
    await house.until(lambda: house.ended == [(house.slow.spec.actor, EXIT_STORAGE)])
    with pytest.raises(RefusedError) as refused:
        await house.trim
    assert refused.value.code == KafkaStorageError.code
    assert (await produce(house.other_lane)).base_offset == 0


@pytest.mark.anyio
async def test_a_job_and_an_operators_pause_do_not_end_each_other(house: Trimming) -> None:
    loop, calls = house.slow.loop, list[str]()
    loop.pause()
    loop.enter(calls.append, "held")
    loop.resume()
    loop.pause()
    house.disk_answers.set()
    await house.until(lambda: not loop.suspended)
    assert calls == []
    loop.resume()
    assert calls == ["held"] and (await house.trim).low_watermark == 1


@pytest.mark.parametrize("journal", [False, True])
@pytest.mark.parametrize("sync", ["waits", "runs"])
def test_the_workers_syncs_leave_a_log_alone_while_a_job_has_it(sync: str, journal: bool) -> None:
    world = SyncWorld()
    system, (replica,) = world.system, joined(world, 1, allowed=journal)
    system.waits_for_disk, system.pacer, system.suspend, system.resume = False, Mock(), Mock(), Mock()
    replica.produce()
    if sync == "runs":
        system.loop.run()
    disk_jobs.DiskJobs(replica.log, system, replica.syncer).queue_job("compaction", Mock(), Mock(), keeps_journal=True)
    _, begin_job = system.pacer.disk.call_when_thread_free.call_args.args
    begin_job()
    world.go_on()
    assert replica.log.synced_end_offset == replica.ends[-1] == JOINED
    _, on_job_ended = system.pacer.disk.start_job.call_args.args
    on_job_ended(Mock())
    world.go_on()
    assert replica.log.synced_end_offset == replica.ends[-1] == JOINED + 1


def test_a_sync_in_a_watched_thread_writes_a_line_that_fails_a_test(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    sync = partial(Files().sync_dir, str(tmp_path))
    with ThreadPoolExecutor(1) as loop:
        loop.submit(loop_guard.forbid_sync_in_thread).result()
        loop.submit(loop_guard.call_with_sync_allowed, sync).result()
        sync()
        assert not caplog.text
        loop.submit(sync).result()
    assert type_errors.SIGN.search(caplog.text) and "sync_dir" in caplog.text

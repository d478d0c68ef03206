"""Old records of a topic without a chosen retention, on disks that fill."""

from __future__ import annotations

import errno
from typing import Any
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.storage import upkeep
from logeion.actors.tree import old_records
from tests.sim.clients.clients import make_batch
from tests.sim.stage import Stage
from tests.sim.world.disk import ProcessFiles
from tests.sim.world.retention_judge import DAY_MS

pytestmark = pytest.mark.second_tier

# A batch fills a segment, and a hundred fill a disk.
BATCH, DISK = 1000, 100_000
ALONE: dict[str, Any] = {"nodes": 1, "voters": 1, "replicas": 1, "min_isr": 1}


def small_disks(**settings: Any) -> Stage:
    return Stage(segment_bytes=1024, disk_bytes=DISK, **settings)


def send(stage: Stage, partition: int, *ages_days: float) -> None:
    """None of these batches may be refused."""
    for days in ages_days:
        leader = stage.leader_of(list(stage.judge.truths.values())[partition])
        assert leader is not None
        stage.values += 1
        value = b"%0930d" % stage.values
        batch = make_batch(-1, -1, [value], leader.on.now_ms() - int(days * DAY_MS))
        assert len(batch) == BATCH
        assert isinstance(stage.append(leader, -1, batch), m.Appended)


def starts(stage: Stage, node: int = 1) -> list[int]:
    return [stage.logs_of(truth)[node].start_offset for truth in stage.judge.truths.values()]


def pause_with_checks(stage: Stage) -> None:
    """Long enough for each log's periodic check."""
    with mock.patch.object(upkeep, "RETENTION_CHECK_S", 1.0):
        for host in stage.hosts.values():
            for process in host.processes.values():
                if serving := getattr(process.shell, "serving", None):
                    process.run(serving.upkeep._on_retention_timer)
        stage.pause(3.0)


def test_the_oldest_records_of_all_logs_go_until_the_disk_is_back_at_half() -> None:
    stage = small_disks(partitions=3, rest_s=0.1, **ALONE)
    send(stage, 0, *range(60, 20, -2))
    send(stage, 1, *range(49, 9, -2))
    pause_with_checks(stage)
    assert starts(stage) == [0, 0, 0]
    resting = [stage.leader_of(truth) for truth in stage.judge.truths.values()][:2]
    assert all(leader and leader.log and leader.log.is_suspended for leader in resting)
    assert len({leader.container for leader in resting if leader}) == 2

    send(stage, 2, *[1] * 20)
    pause_with_checks(stage)
    # The ages 60, 58, 56, 54, 52, 50, 48 and 46 would be next in the first log, but the second has 49 and 47.
    assert starts(stage) == [8, 2, 0] and stage.hosts[1].disk.used_bytes() == DISK // 2
    stage.calm()


def test_records_of_the_last_seven_days_stay_on_a_disk_that_is_over_half_full() -> None:
    stage = small_disks(**ALONE)
    send(stage, 0, *[8] * 10, *[6.9] * 10)
    stage.hosts[1].disk.other_bytes = 60_000
    pause_with_checks(stage)
    assert starts(stage) == [10]
    stage.calm()


def test_a_few_old_records_on_a_disk_of_other_files_stay_until_their_periodic_check() -> None:
    stage = small_disks(**ALONE)
    stage.hosts[1].disk.other_bytes = 60_000
    send(stage, 0, 8, 1, 1, 1)
    stage.pause(5.0)
    assert starts(stage) == [0]
    pause_with_checks(stage)
    assert starts(stage) == [1]


def test_a_batch_waits_while_idle_logs_of_other_workers_make_room_on_a_disk_that_is_suddenly_full() -> None:
    stage = small_disks(partitions=2, rest_s=0.1, **ALONE)
    send(stage, 0, *[8] * 30)
    stage.pause(1.0)
    stage.hosts[1].disk.other_bytes = 69_000
    send(stage, 1, 0)
    assert starts(stage) == [30, 0]
    stage.hosts[1].disk.other_bytes = 98_000
    leader = stage.leader_of(list(stage.judge.truths.values())[1])
    assert leader is not None
    refusal = stage.append(leader)
    assert isinstance(refusal, m.Refused) and "No space left" in refusal.reason


def test_followers_make_room_at_their_first_append_to_a_disk_that_is_suddenly_full() -> None:
    stage = small_disks(partitions=2)
    send(stage, 0, *[8] * 30)
    stage.pause(1.0)
    leaders = {leader.host for truth in stage.judge.truths.values() if (leader := stage.leader_of(truth))}
    (follower,) = set(stage.hosts) - leaders
    stage.hosts[follower].disk.other_bytes = 69_000
    send(stage, 1, 0)
    stage.wait(lambda: starts(stage, follower) == [30, 0], "the follower keeps its old records", 1.0)
    stage.calm()


def test_a_drill_with_a_full_disk_deletes_nothing() -> None:
    stage = small_disks(**ALONE)
    send(stage, 0, 8, 8, 1)
    # As under ``logeion chaos disk-full``.
    with mock.patch.object(ProcessFiles, "free_and_total_bytes", side_effect=OSError(errno.ENOSPC, "on purpose")):
        stage.hosts[1].disk.full = True
        assert isinstance(stage.append(stage.leader()), m.Refused)
        stage.leader().shell.serving.upkeep.room.on_write_found_no_space()
        pause_with_checks(stage)
    stage.hosts[1].disk.full = False
    pause_with_checks(stage)
    assert starts(stage) == [0]


def test_the_oldest_records_go_first_also_if_one_answer_cannot_list_them_all() -> None:
    stage = small_disks(partitions=6, **ALONE)
    for partition in range(6):
        send(stage, partition, *range(20 + partition, 12 + partition, -1))
    stage.hosts[1].disk.other_bytes = 17_000
    with mock.patch.object(old_records, "LISTED_MAX", 2):
        pause_with_checks(stage)
    assert starts(stage) == [0, 1, 2, 3, 4, 5]


def test_a_write_that_fails_under_a_quota_deletes_the_old_records() -> None:
    stage = small_disks(**ALONE)
    send(stage, 0, 8, 8, 1)
    stage.hosts[1].disk.full = True
    assert isinstance(stage.append(stage.leader()), m.Refused)
    stage.wait(lambda: starts(stage) == [2], "the old records stay")


def test_a_chosen_retention_is_obeyed_whatever_the_disk_has_free() -> None:
    stage = small_disks(retention_days=7, **ALONE)
    send(stage, 0, 8, 8, 1)
    pause_with_checks(stage)
    assert starts(stage) == [2]

    stage = small_disks(retention_days=10, **ALONE)
    send(stage, 0, 9, 9, 1)
    stage.hosts[1].disk.other_bytes = 80_000
    pause_with_checks(stage)
    assert starts(stage) == [0]


def test_a_follower_with_a_fuller_disk_deletes_alone_until_it_leads() -> None:
    stage = small_disks()
    leader, (fuller, other) = stage.leader().host, stage.followers()
    stage.hosts[fuller].disk.other_bytes = 40_000
    send(stage, 0, *[8] * 10, *[1] * 5)
    pause_with_checks(stage)
    assert [starts(stage, node) for node in (leader, fuller, other)] == [[0], [5], [0]] and len(stage.isr) == 3
    host = stage.down(leader)
    stage.wait(lambda: stage.leads(fuller), "the next replica does not lead")
    host.start()
    stage.calm()
    stage.wait(lambda: all(starts(stage, node) == [5] for node in stage.hosts), "the replicas begin at other offsets")


def test_a_future_timestamp_is_reported_only_when_it_keeps_old_records_on_a_crowded_disk() -> None:
    stage = small_disks(**ALONE)
    send(stage, 0, 0)
    stage.hosts[1].wall_shift -= 30 * DAY_MS
    pause_with_checks(stage)
    assert not stage.leader().shell.serving.upkeep.stall
    stage.hosts[1].disk.other_bytes = 60_000
    pause_with_checks(stage)
    assert "a future timestamp stalls" in stage.leader().shell.serving.upkeep.stall

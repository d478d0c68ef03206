"""Scenarios in which syncs fail, the power goes or a write is torn. The judge knows what each device holds."""

from __future__ import annotations

from unittest import mock

import pytest

from logeion.log.disk import journal
from tests.sim.stage import FAR, Stage
from tests.sim.world.disk import ProcessFiles

pytestmark = pytest.mark.second_tier

LOG = "/data/t-0"


def test_what_is_acknowledged_is_on_the_device_while_journals_fill_up() -> None:
    with mock.patch.multiple(journal, FULL_BYTES=2048, STEP_BYTES=1024):
        stage = Stage(nodes=1, voters=1, replicas=1, min_isr=1)
        producer = stage.producer()
        for _ in range(40):
            stage.send(producer)
        stage.calm()


def test_what_only_the_journal_has_on_the_device_survives_a_power_cut() -> None:
    stage = Stage(nodes=1, voters=1, replicas=1, min_isr=1)
    producer = stage.producer()
    for _ in range(5):
        stage.send(producer)
    segment = stage.hosts[1].disk.names[LOG][f"{0:020}.log"]
    assert len(segment.synced) < len(segment.data)
    segment.pending.clear()
    stage.down(1, power=True)
    stage.calm()


def test_the_logs_of_a_worker_share_a_journal_and_all_survive_a_power_cut() -> None:
    stage = Stage(nodes=1, voters=1, replicas=1, min_isr=1, workers=1, partitions=3, quick_disk=0.01, slow_disk=0.02)
    producers = [stage.add_producer(key, pace=FAR, until=0.0) for key in stage.judge.truths]
    for _ in range(10):
        for producer in producers:
            stage.give(producer)
        stage.wait(lambda: not any(producer.waiting for producer in producers))
    logs = [stage.hosts[1].disk.names[f"/data/t-{partition}"] for partition in range(3)]
    assert set.intersection(*(set(log.values()) for log in logs))
    stage.down(1, power=True)
    stage.calm()


def test_the_power_may_go_at_any_moment_of_a_roll_or_of_a_deletion() -> None:
    stage = Stage(nodes=1, voters=1, replicas=1, min_isr=1, segment_bytes=1024)
    stage.power_judge.rate = float("inf")
    producer = stage.producer()
    for _ in range(40):
        stage.send(producer)
    producer.trim(30)
    stage.wait(lambda: stage.truth.start == 30)
    stage.calm()


def fail_the_leaders_sync(*, after_batches: int) -> None:
    stage = Stage()
    producer, leader = stage.producer(), stage.leader()
    for _ in range(after_batches):
        stage.send(producer)
    stage.hosts[leader.host].disk.broken.add(("sync", f"{LOG}/"))
    stage.send(producer)
    assert not leader.alive
    stage.calm()


def test_a_failed_sync_of_a_segment_acknowledges_nothing() -> None:
    fail_the_leaders_sync(after_batches=0)


def test_a_failed_sync_of_the_journal_acknowledges_nothing() -> None:
    fail_the_leaders_sync(after_batches=4)


def test_a_batch_that_a_crash_has_torn_is_cut_off() -> None:
    """The file has the batch's length, but its last bytes never came to the device."""
    stage = Stage()
    stage.send(stage.producer())
    segment = stage.down(stage.followers()[0], power=True).disk.names[LOG][f"{0:020}.log"]
    second = (1).to_bytes(8) + stage.batch(-1, -1, 1)[8:]
    segment.write(len(segment.data), second[:-8] + bytes(8))
    segment.sync()
    stage.calm()


def test_the_journal_does_not_bring_back_what_a_follower_has_truncated() -> None:
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4])
    producer = stage.producer()
    for _ in range(8):
        stage.send(producer)
    stage.cut(2, 3)
    stage.append(stage.leader())
    stage.wait(lambda: stage.follower(4).machine.durable_end == 9)
    stage.down(2)
    stage.send(producer)
    stage.calm()
    assert stage.said("4:replica/t-0 truncates from 9 to 8")


def test_a_small_append_is_written_directly_as_on_a_node() -> None:
    stage = Stage(nodes=1, voters=1, replicas=1, min_isr=1)
    producer = stage.producer()
    with mock.patch.object(
        ProcessFiles, "write_directly", autospec=True, side_effect=ProcessFiles.write_directly
    ) as spy:
        stage.send(producer)
    assert stage.hosts[1].disk.names[LOG][f"{0:020}.log"].data in [call.args[2] for call in spy.call_args_list]

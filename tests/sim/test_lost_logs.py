"""Replicas that have lost their directory or their newest records, and replicas that only look so (D8, D9)."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.log.config import LogConfig
from logeion.log.disk.store import Store
from logeion.log.formats import names
from logeion.log.repair import mending
from tests.sim.faults.bad_disk import restore, snapshot
from tests.sim.stage import Stage
from tests.sim.test_damage import Rotting, distrust_disks
from tests.sim.world.configs import DATA
from tests.sim.world.disk import ProcessFiles

pytestmark = pytest.mark.second_tier


def lose(stage: Rotting, node: int, what: str) -> None:
    files, segments = stage.files(node), stage.segments(node)
    if what == "directory":
        stage.hosts[node].disk.remove(stage.path)
    elif what == "tail":
        stage.shorten(node, -1, -5)
    else:
        for name in {"files": list(files), "segments": segments, "newest segments": segments[-2:]}[what]:
            del files[name]


def notes(stage: Stage, node: int) -> list[str]:
    return [name for name in stage.hosts[node].disk.names[DATA] if name.endswith(".held")]


@pytest.mark.parametrize("flush", ["ack", "os"])
@pytest.mark.parametrize("what", ["directory", "files", "segments"])
def test_a_leader_that_starts_without_its_records_gets_them_back(what: str, flush: str) -> None:
    stage = Rotting(scrub_ms=0, flush=flush)
    stage.leader().kill()
    lose(stage, stage.first, what)
    stage.restored()
    assert stage.said("the segment is missing" if what == "segments" else "has had records")


def test_a_leader_that_has_written_on_in_an_emptied_directory_gets_its_records_back() -> None:
    stage = Rotting(scrub_ms=0)
    lose(stage, stage.first, "files")
    stage.send(stage.writer, 30)
    stage.sound = stage.content(stage.others[0])
    stage.leader().kill()
    stage.restored()


@pytest.mark.parametrize("what", ["directory", "files", "segments", "newest segments", "tail"])
def test_a_replica_that_returns_first_after_a_power_cut_makes_way_for_a_sound_one(what: str) -> None:
    stage = Rotting(scrub_ms=0, nodes=5, voters=5, replicas=2)
    [sound] = stage.others
    stage.down(sound)
    stage.wait(lambda: stage.isr == [stage.first])
    ProcessFiles(stage.hosts[stage.first].disk).sync_all(DATA)
    host = stage.down(stage.first, power=True)
    stage.wait(lambda: not stage.isr)
    lose(stage, stage.first, what)
    host.start()
    stage.wait(lambda: stage.truth.newest.has_reported_log_end(stage.first) or "damaged" in stage.files(stage.first))
    stage.hosts[sound].start()
    stage.restored()


def test_a_leader_whose_log_is_rolled_back_while_its_node_runs_gives_up() -> None:
    stage = Rotting(scrub_ms=0)
    disk = stage.hosts[stage.first].disk
    saved = snapshot(disk)
    stage.send(stage.writer, 3)
    stage.pause(1)
    stage.sound = stage.content(stage.first)
    stage.leader().kill()
    restore(disk, saved, keep=tuple(path for path in disk.names if path != stage.path))
    stage.restored()
    assert stage.said("are lost here")


def test_a_partition_whose_directories_are_all_gone_waits_for_an_operator() -> None:
    stage = Rotting()
    for node in stage.nodes:
        lose(stage, node, "directory")
    stage.wait(lambda: all(stage.events(node, "unrestored") for node in stage.nodes))
    assert stage.leader_of(stage.truth) is None
    disk = stage.hosts[stage.isr[0]].disk
    stage.wait(lambda: f"{stage.path}/{names.LOCK}" not in disk.locks)
    mending.remove_damaged_batches(Store(ProcessFiles(disk), stage.path), LogConfig())
    stage.sound, stage.writer = b"", stage.producer()
    stage.restored()


def test_a_log_of_an_older_release_gets_its_note_at_the_next_start() -> None:
    stage = Rotting(scrub_ms=0)
    [note] = notes(stage, stage.first)
    del stage.hosts[stage.first].disk.names[DATA][note]
    stage.leader().kill()
    stage.wait(lambda: notes(stage, stage.first))
    assert not stage.events(stage.first, "damaged")


def test_the_only_replica_begins_empty_without_its_directory() -> None:
    stage = Rotting(scrub_ms=0, replicas=1, min_isr=1)
    stage.leader().kill()
    lose(stage, stage.first, "directory")
    assert stage.leader().machine.offsets.end == 0 and not notes(stage, stage.first)


@pytest.mark.parametrize(("flush", "batches"), [("ack", 0), ("ack", 1), ("os", 0), ("os", 1)])
def test_a_power_cut_just_after_a_topic_was_created_is_no_damage(flush: str, batches: int) -> None:
    stage = Stage(flush=flush)
    stage.send(stage.producer(), batches)
    distrust_disks(stage)
    for node, host in stage.hosts.items():
        assert len(notes(stage, node)) == batches
        ProcessFiles(host.disk).sync_dir(DATA)
        stage.down(node, power=True)
    for host in stage.hosts.values():
        host.start()
    stage.leader()
    stage.wait(lambda: len(stage.isr) == 3)
    assert not stage.said("has had records")


def test_a_replica_that_is_reassigned_away_and_back_is_no_damage() -> None:
    stage = Rotting(scrub_ms=0)
    assert stage.faults is not None
    for replicas in (stage.others, stage.nodes):
        wanted = m.PartitionToReassign(topic="t", partition=0, replicas=replicas)
        stage.faults.ask_controller(m.ReassignPartitions(partitions=[wanted]))
        stage.wait(lambda here=stage.first in replicas: bool(stage.content(stage.first)) == here)  # type: ignore[misc]
    stage.restored()
    assert notes(stage, stage.first) and not stage.events(stage.first, "damaged")

"""A replica of a compacted topic is reassigned away and back while its node is down (replication.md, F11)."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.storage import compaction
from logeion.wire.records import Record, build_batch
from tests.sim import test_damage
from tests.sim.test_damage import BATCHES, Rotting
from tests.sim.world.world import Settings

KEY = b"the deleted key"


class Deleting(Rotting):
    """The first record has ``KEY``. The first record after the setup is its tombstone."""

    def batch(self, producer_id: int, sequence: int, count: int) -> bytes:
        key = KEY if sequence in (0, BATCHES) else b"<%d>" % sequence
        record = Record(0, 1_700_000_000_000, key, None if sequence == BATCHES else b"value")
        return build_batch([record], producer_id=producer_id, producer_epoch=0, base_sequence=sequence)

    def assign(self, replicas: list[int]) -> None:
        wanted = m.PartitionToReassign(topic="t", partition=0, replicas=replicas)

        def is_assigned() -> bool:
            return self.truth.newest is not None and self.truth.newest.replicas == replicas

        self.controller()
        self.ask(self.hosts[self.first].processes["controller"], m.ReassignPartitions(partitions=[wanted]))
        self.wait(is_assigned)


@pytest.mark.second_tier
def test_a_deleted_key_does_not_return_with_the_old_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    defaults = {**Settings(compact=True, segment_bytes=1024).topic_defaults}
    defaults |= {"delete.retention.ms": "100", "min.cleanable.dirty.ratio": "0.01"}
    monkeypatch.setattr(Settings, "topic_defaults", defaults)
    monkeypatch.setattr(compaction, "CHECK_S", 0.25)
    stage = Deleting(scrub_ms=0)
    *staying, away = stage.nodes
    stage.down(away)
    stage.wait(lambda: away not in stage.isr)
    stage.assign(staying)
    for _ in range(3):  # One compaction sets the tombstone's time, and a later one removes it.
        stage.send(stage.writer, 20)
        stage.pause(20.0)
    stage.wait(lambda: all(KEY not in stage.content(node) for node in staying), "the tombstone stays", 60.0)
    stage.assign(stage.nodes)
    assert KEY in stage.content(away)

    stage.hosts[away].start()
    stage.wait(lambda: away in stage.isr)
    content = stage.content(away)
    assert KEY not in content
    assert all(b"<%d>" % number in content for number in range(1, BATCHES + 60) if number != BATCHES)
    assert f"{stage.path}.cut" not in stage.hosts[away].disk.names
    assert stage.crashes == []


def test_the_new_copy_begins_once_and_breaks_no_invariant(monkeypatch: pytest.MonkeyPatch) -> None:
    # The judges can stay on while no compaction runs.
    monkeypatch.setattr(test_damage, "distrust_disks", lambda stage: None)
    monkeypatch.setattr(compaction, "CHECK_S", 3600.0)
    monkeypatch.setattr(compaction, "SOON_S", 3600.0)
    stage = Deleting(scrub_ms=0, compact=True)
    *staying, away = stage.nodes
    stage.down(away)
    stage.wait(lambda: away not in stage.isr)
    stage.assign(staying)
    stage.send(stage.writer)
    stage.assign(stage.nodes)
    stage.hosts[away].start()
    stage.calm()
    assert stage.said("begins anew at 0") == 1

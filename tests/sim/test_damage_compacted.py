"""Damage in compacted records (replication.md, D4). In the end each replica must have each key's last value."""

from __future__ import annotations

import pytest

from logeion.log.config import LogConfig
from logeion.log.disk.store import Store
from logeion.log.formats import names
from logeion.log.repair import mending
from logeion.wire.records import Record, build_batch
from tests.sim.test_damage import BATCHES, Rotting
from tests.sim.world.disk import ProcessFiles

pytestmark = pytest.mark.second_tier


class Compacted(Rotting):
    """The records at odd offsets share one key, so compaction leaves many gaps."""

    def __init__(self) -> None:
        super().__init__(compact=True)
        self.run_until(lambda: all(names.CLEANER in self.files(node) for node in self.nodes), 60.0, "not compacted")
        self.sound = self.content(self.first)
        assert b"<1>" not in self.sound and all(b"<%d>" % number in self.sound for number in range(0, BATCHES, 2))

    def batch(self, producer_id: int, sequence: int, count: int) -> bytes:
        key = b"odd" if sequence % 2 else b"%d" % sequence
        record = Record(0, 1_700_000_000_000, key, b"<%d>" % sequence)
        return build_batch([record], producer_id=producer_id, producer_epoch=0, base_sequence=sequence)

    def spoil(self, node: int, offset: int) -> None:
        self.flip(node, 0, self.content(node).index(b"<%d>" % offset))


@pytest.mark.parametrize("place", [0, 1], ids=["leader", "follower"])
def test_a_replica_with_damage_in_compacted_records_is_copied_anew(place: int) -> None:
    stage = Compacted()
    stage.spoil(stage.nodes[place], 4)
    stage.restored()
    assert [node for node in stage.nodes if stage.events(node, "replaced")] == [stage.nodes[place]]


def test_compacted_replicas_that_are_all_damaged_in_different_places_lose_nothing() -> None:
    stage = Compacted()
    for node, offset in zip(stage.nodes, (2, 6, 10), strict=True):
        stage.spoil(node, offset)
    stage.restored()


def test_an_operator_gives_up_only_the_damaged_batch_of_a_compacted_log() -> None:
    stage = Compacted()
    for node in stage.nodes:
        stage.spoil(node, 4)
    stage.wait(lambda: all(stage.events(node, "unrestored") for node in stage.nodes))
    disk = stage.hosts[stage.isr[0]].disk
    stage.wait(lambda: f"{stage.path}/{names.LOCK}" not in disk.locks)
    [lost] = mending.remove_damaged_batches(Store(ProcessFiles(disk), stage.path), LogConfig())
    assert (lost.start, lost.end) == (3, 6)
    stage.sound = stage.sound[: lost.position] + stage.sound[lost.stop :]
    stage.restored()

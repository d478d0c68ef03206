"""A compacted log is copied anew (replication.md, L18). Its cleaner leaves no more than that of 0.4.0 did."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.storage import compaction
from logeion.log.cleaner.needed_batches import NeededBatches
from tests.sim.clients.clients import make_batch
from tests.sim.stage import Stage

pytestmark = pytest.mark.second_tier


class Compacting(Stage):
    """The replicas are on the nodes 4, 2 and 3. Node 1 has none."""

    def __init__(self) -> None:
        super().__init__(nodes=4, voters=1, assigned=[4, 2, 3], segment_bytes=1024, compaction="0.4.0")

    def put(self, key: bytes, producer: int = -1, sequence: int = -1, acks: int = -1) -> m.Message | None:
        self.values += 1
        batch = make_batch(producer, sequence, [b"%d" % self.values], 1_700_000_000_000, key)
        return self.append(self.leader(), acks, batch)

    def overwrite_and_compact(self, key: bytes) -> None:
        for _ in range(20):
            assert isinstance(self.put(key), m.Appended)
        view = self.judge.replica(self.leader().host, self.truth).here

        def is_compacted() -> bool:
            view.refresh()
            return len(view.batches) < 15

        self.wait(is_compacted, "no compaction")

    def lead_from_node_1(self) -> None:
        """Node 1 gets the replica of node 3."""
        controller = self.hosts[1].processes["controller"]
        wanted = m.PartitionToReassign(topic="t", partition=0, replicas=[1, 2, 4])
        self.ask(controller, m.ReassignPartitions(partitions=[wanted]))
        self.wait(lambda: 1 in self.isr)
        self.ask(controller, m.ElectLeaders())
        self.wait(lambda: self.leads(1))


@contextlib.contextmanager
def compacting() -> Iterator[Compacting]:
    with (
        mock.patch.object(compaction, "CHECK_S", 0.25),
        mock.patch.object(NeededBatches, "begins_epoch", lambda needed, header: False),
    ):
        yield Compacting()


def test_a_returning_leader_loses_its_uncommitted_value_at_a_leader_that_was_copied_after_a_compaction() -> None:
    with compacting() as stage:
        assert isinstance(stage.put(b"balance"), m.Appended)
        stage.isolate(4)
        assert isinstance(stage.put(b"balance", acks=0), m.Appended)
        stage.down(4)
        stage.network.heal()
        stage.wait(lambda: stage.isr == [2, 3])
        stage.overwrite_and_compact(b"busy")
        stage.lead_from_node_1()
        stage.calm()
        assert stage.said("4:replica/t-0 truncates from 2 to 1") == 1


def test_a_replica_whose_last_epoch_is_compacted_away_returns_without_a_loss() -> None:
    with compacting() as stage:
        assert isinstance(stage.put(b"balance"), m.Appended)
        stage.leader().kill()
        assert isinstance(stage.put(b"busy"), m.Appended)
        stage.settle()
        stage.down(4)
        stage.wait(lambda: stage.isr == [2, 3])
        stage.overwrite_and_compact(b"busy")
        stage.lead_from_node_1()
        stage.calm()
        assert not stage.said("truncates from")


def test_a_new_leader_takes_the_next_batch_of_a_producer_whose_last_batch_is_gone() -> None:
    def is_needed(needed: NeededBatches, header: object) -> Iterator[None]:
        yield None

    with compacting() as stage, mock.patch.object(NeededBatches, "is_needed_for_producer", is_needed):
        for sequence, key in enumerate((b"quiet", b"busy")):
            assert isinstance(stage.put(key, 7, sequence), m.Appended)
        for host in stage.hosts.values():
            host.wall_shift += 2 * 86_400_000
        stage.overwrite_and_compact(b"busy")
        stage.lead_from_node_1()
        assert isinstance(stage.put(b"quiet", 7, 2), m.Appended)

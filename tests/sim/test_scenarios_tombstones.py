"""The leader changes while a compacted log is copied, and only the new leader has removed the tombstones (F11).

The topic has the default ``min.cleanable.dirty.ratio`` and ``delete.retention.ms``.
"""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.storage import compaction
from logeion.wire.records import Record, build_batch
from tests.sim.stage import Stage
from tests.sim.test_damage import distrust_disks
from tests.sim.world.configs import DATA

pytestmark = pytest.mark.second_tier

DELETED = [b"deleted %d" % number for number in range(24)]


class Uneven(Stage):
    """Node 2 leads, and has the deleted keys with their tombstones. Node 3 has neither."""

    def __init__(self) -> None:
        super().__init__(nodes=4, voters=1, assigned=[2], segment_bytes=1024, fetch_bytes=256, compact=True, scrub_ms=0)
        distrust_disks(self)
        for key in DELETED:
            self.put(key, bytes(800))
        self.pause(1.0)
        for key in DELETED:
            self.put(key, None)
        self.put(b"busy", bytes(800), times=2)
        # A new replica compacts at once. Its log is then small, so its next compaction is due long before the leader's.
        self.assign([2, 3])
        self.wait(lambda: self.isr == [2, 3] and len(self.content(3)) < 6000, "no first compaction")
        for host in self.hosts.values():
            host.wall_shift += 2 * 86_400_000
        self.put(b"busy", bytes(800), times=6)
        self.wait(lambda: b"deleted" not in self.content(3), "the tombstones stay")
        assert self.content(2).count(DELETED[-1]) == 2

    def put(self, key: bytes, value: bytes | None, times: int = 1) -> None:
        for _ in range(times):
            batch = build_batch([Record(0, 1_700_000_000_000, key, value)])
            assert isinstance(self.append(self.leader(), -1, batch), m.Appended)

    def assign(self, replicas: list[int]) -> None:
        wanted = m.PartitionToReassign(topic="t", partition=0, replicas=replicas)
        self.ask(self.hosts[1].processes["controller"], m.ReassignPartitions(partitions=[wanted]))

    def content(self, node: int) -> bytes:
        files = self.hosts[node].disk.names.get(f"{DATA}/{self.truth.directory}", {})
        return b"".join(files[name].data for name in sorted(files) if name.endswith(".log"))

    def copy_to_node_4(self, *, after_lost_disk: bool) -> None:
        """Until node 4 has the first deleted keys."""
        self.assign([2, 3, 4])
        if after_lost_disk:
            self.wait(lambda: self.isr == [2, 3, 4])
            self.wipe(4).start()
        self.wait(lambda: DELETED[3] in self.content(4))
        assert DELETED[-1] not in self.content(4)


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch) -> Uneven:
    monkeypatch.setattr(compaction, "CHECK_S", 0.25)
    return Uneven()


@pytest.mark.parametrize("event", ["reassignment", "lost disk", "lost disk and power cut"])
def test_a_copy_that_changes_its_leader_keeps_no_deleted_key(stage: Uneven, event: str) -> None:
    stage.copy_to_node_4(after_lost_disk="lost disk" in event)
    if "power cut" in event:
        stage.down(4, power=True)
    stage.down(2)
    stage.wait(lambda: stage.leads(3))
    if "power cut" in event:
        stage.hosts[4].start()
    stage.wait(lambda: stage.isr == [3, 4])
    assert b"deleted" not in stage.content(4) and b"busy" in stage.content(4)
    assert stage.said("begins anew") == 1 and stage.crashes == []


def test_a_copy_goes_on_after_a_restart_and_a_complete_one_at_any_leader(stage: Uneven) -> None:
    stage.copy_to_node_4(after_lost_disk=True)
    stage.down(4).start()
    stage.wait(lambda: stage.isr == [2, 3, 4])
    stage.down(4)
    stage.wait(lambda: stage.isr == [2, 3])
    stage.put(b"busy", b"missed")
    stage.leader().kill()
    stage.put(b"busy", b"missed too")
    stage.hosts[4].start()
    stage.wait(lambda: stage.isr == [2, 3, 4])
    assert not stage.said("begins anew") and stage.crashes == []

"""The judge of seeds in which one host's disk comes back damaged."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.actors.metadata.image import PartitionChanged
from tests.sim.world.cluster_judge import Judge, Key, Truth
from tests.sim.world.engine import Violated

if TYPE_CHECKING:
    from tests.sim.world.world import World


class BadDiskJudge(Judge):
    """A spoiled replica may hold anything, until it enters the ISR again. No leader may begin without the truth."""

    def __init__(self, world: World) -> None:
        super().__init__(world)
        # The spoiled replicas, and the last start of their host before the damage.
        self.spoiled: dict[tuple[int, Key], int] = {}

    def spoil(self, host: int) -> None:
        for key in self.truths:
            self.spoiled[host, key] = self.world.hosts[host].tree
            self.world.excuse("replica not compared: its disk is damaged")
            self.replicas.pop((host, key), None)

    def is_member(self, host: int, truth: Truth) -> bool:
        return (host, truth.key) not in self.spoiled and super().is_member(host, truth)

    def _partition_changed(self, before: PartitionChanged | None, record: PartitionChanged) -> None:
        super()._partition_changed(before, record)
        key = (record.topic_id, record.partition)
        for host in record.isr:
            tree = int(self.image.brokers[host].incarnation.rpartition(":")[2])
            if self.spoiled.get((host, key), tree) < tree and host != record.leader:
                del self.spoiled[host, key]
                self.holds_truth(host, self.truths[key])

    def begins(self, host: int, key: Key, epoch: int, log_start: int, high_watermark: int) -> None:
        if self.spoiled.pop((host, key), None) is not None:
            self.holds_truth(host, self.truths[key])

    def published(self, *arguments) -> None:
        super().published(*arguments)
        for loss in self.image.unacknowledged_losses.values():
            raise Violated(f"a loss is reported: {loss}")

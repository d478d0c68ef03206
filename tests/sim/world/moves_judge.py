"""While nothing fails, a record that is acknowledged with acks=1 survives every planned move of its leader (H1)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.sim.world.engine import Violated

if TYPE_CHECKING:
    from tests.sim.world.cluster_judge import Key, Truth


class MovesJudge:
    """Demands each such record at its offset, as soon as that offset is committed."""

    def __init__(self) -> None:
        # The batches that are not committed yet: offset, leader epoch and bytes.
        self._awaited: dict[Key, list[tuple[int, int, bytes]]] = {}
        self.acks = 0

    def acknowledged(self, truth: Truth, offset: int, epoch: int, body: bytes) -> None:
        """A leader tells a producer with acks=1 that its batch lies there."""
        self.acks += 1
        self._awaited.setdefault(truth.key, []).append((offset, epoch, body))
        self.committed(truth)

    def committed(self, truth: Truth, *, final: bool = False) -> None:
        """More is committed; ``final``: the cluster is at rest, so all must be."""
        awaited = self._awaited.get(truth.key, [])
        for offset, epoch, body in awaited:
            batch = truth.batches.get(offset)
            if (final or offset < truth.end) and (batch is None or batch.body != body[16:]):
                raise Violated(
                    f"H1: {truth.describe()} has lost offset {offset}, which epoch {epoch} acknowledged with acks=1"
                )
        awaited[:] = [each for each in awaited if each[0] >= truth.end]

"""While nothing fails, a planned move of a leader doubles no record, and loses none that was written (H1)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.actors import messages as m
from logeion.wire.errors import RequestTimedOutError
from logeion.wire.integers import int64_at
from tests.sim.world.engine import Violated

if TYPE_CHECKING:
    from tests.sim.world.cluster_judge import Key, Truth

BODY, PRODUCER_ID = 16, 43


class MovesJudge:
    """A producer without idempotence sends a refused batch again, so such a batch must never be committed."""

    def __init__(self, min_isr: int) -> None:
        self._min_isr = min_isr
        # The batches with acks=0 that are not committed yet: offset and bytes.
        self._awaited: dict[Key, list[tuple[int, bytes]]] = {}
        # Who has refused a batch, by its bytes.
        self._refused: dict[Key, dict[bytes, str]] = {}

    def answered(self, truth: Truth, batch: bytes, acks: int, reply: m.Message) -> None:
        """A leader has answered to an append."""
        if isinstance(reply, m.Refused):
            self.refused(truth, batch, reply.code, f"its leader ({reply.reason})")
        elif isinstance(reply, m.Appended) and not acks:
            self._awaited.setdefault(truth.key, []).append((reply.base_offset, batch[BODY:]))
            self.committed(truth)

    def refused(self, truth: Truth, batch: bytes, code: int, by: str) -> None:
        """A stop of the whole cluster is no move: the followers may end before their leader (H4).

        Nor is the stop of a replica that ``min.insync.replicas`` needs: a written batch waits for its return.
        """
        if int64_at(batch, PRODUCER_ID) >= 0 or truth.newest is None or truth.newest.leader < 0:
            return
        if code != RequestTimedOutError.code or len(truth.newest.isr) >= self._min_isr:
            self._refused.setdefault(truth.key, {})[batch[BODY:]] = by

    def committed(self, truth: Truth, *, final: bool = False) -> None:
        """More is committed; ``final``: the cluster is at rest, so all must be."""
        awaited = self._awaited.get(truth.key, [])
        for offset, body in awaited:
            batch = truth.batches.get(offset)
            if (final or offset < truth.end) and (batch is None or batch.body != body):
                raise Violated(f"H1: {truth.describe()} has lost offset {offset}, which was written with acks=0")
        awaited[:] = [each for each in awaited if each[0] >= truth.end]
        for offset, batch in truth.batches.items() if final else ():
            if by := self._refused.get(truth.key, {}).get(batch.body):
                raise Violated(f"H1: {truth.describe()} has offset {offset}, which was refused by {by}")

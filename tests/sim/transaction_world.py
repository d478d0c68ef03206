"""Transactions on a simulated cluster: short worlds of one to three nodes, with faults at the steps of transactions.

Producers of both protocols commit, abort, time out, are fenced and return. ``judges.transactions`` says what must hold;
the judge of the replicas looks on as in any other world.

    python -m tests.sim.transaction_world --seeds 1000 --start 0 [--jobs 2] [--trace]
"""

from __future__ import annotations

import random
import sys
from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.actors.rules.transactions_topic import TRANSACTIONS_TOPIC
from logeion.actors.transactions.actor import TransactionShell
from tests.sim.cluster_world import CALM_S, ClusterWorld, Crashed, main
from tests.sim.faults.transactions import StepFaults
from tests.sim.transaction_clients import Caller, Producer, Reader
from tests.sim.transaction_judge import TransactionJudge
from tests.sim.world.coordinators import CoordinatorProcess
from tests.sim.world.replicas import PartitionProcess
from tests.sim.world.shells import ShellProcess
from tests.sim.world.storage import with_storage
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from logeion.actors.runtime.specs import ActorSpec
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.hosts import Host
    from tests.sim.world.lanes import SimLane
    from tests.sim.world.process import Process

# Nodes, replicas and voters by the remainder of the seed. A larger world takes several times as long.
SHAPES = ((3, 3, 3), (1, 1, 1), (2, 1, 1), (1, 1, 1), (2, 2, 1), (1, 1, 1), (2, 2, 1), (1, 1, 1))
# In one world of ``WITH_OFFSETS``, transactions commit the offsets of groups too.
WITH_OFFSETS = 5
FAULTY_S = 2.0


def drawn(seed: int, shapes: tuple[tuple[int, int, int], ...] = SHAPES) -> Settings:
    """What this seed's cluster is like."""
    nodes, replicas, voters = shapes[seed % len(shapes)]
    chance = random.Random(seed * 7919 + 2)
    settings = Settings(
        nodes=nodes,
        replicas=replicas,
        voters=voters,
        min_isr=max(replicas - 1, 1),
        partitions=2,
        gateways=1,
        segment_bytes=chance.choice((1_048_576, 1024)),
        slow_disk=chance.choice((0.002, 0.01)),
        heartbeat_s=0.2,
        session_s=0.6,
        election_s=0.6,
    )
    return with_storage(seed, settings)


class Faulty(ShellProcess):
    world: TransactionWorld

    def hears(self, lane: SimLane, request: int, message: Any, payload: bytes) -> None:
        super().hears(lane, request, message, payload)
        if self.world.faults is not None:
            self.world.faults.step(self, lane.port, message, says=False)

    def says(self, lane: SimLane, request: int, message: Any) -> None:
        super().says(lane, request, message)
        if self.world.faults is not None:
            self.world.faults.step(self, lane.port, message, says=True)


class _Coordinator(Faulty):
    shell_class = TransactionShell


class _Group(Faulty, CoordinatorProcess):
    pass


class FaultyLeader(Faulty, PartitionProcess):
    def hears(self, lane: SimLane, request: int, message: Any, payload: bytes) -> None:
        if isinstance(message, m.WriteMarker):
            self.world.note(f"{self.name} gets {message}")
            self.world.transactions.marking(self.world.judge.truths[self.key], message)
        super().hears(lane, request, message, payload)


class TransactionWorld(ClusterWorld):
    """One seed's life: boot, transactions under faults, calm, a last reader."""

    kind = "transaction"
    faults: StepFaults | None

    def __init__(self, seed: int, settings: Settings | None = None) -> None:
        super().__init__(seed, settings or drawn(seed))
        self.transactions = TransactionJudge(self)
        self.callers: list[Caller] = []
        self.count = self.gateway_judge.count

    def partitions(self, topic: str) -> list[Truth]:
        return [truth for truth in self.judge.truths.values() if truth.directory.rpartition("-")[0] == topic]

    @property
    def is_faulty(self) -> bool:
        return self.faults is not None and self.engine.time < self.faults.until

    @property
    def is_producing(self) -> bool:
        return any(isinstance(caller, Producer) and not caller.done for caller in self.callers)

    def make_actor(self, host: Host, spec: ActorSpec, pid: int) -> Process:
        if spec.kind == "partition":
            return FaultyLeader(self, host, spec, pid)
        if spec.kind == "transactions":
            return _Coordinator(self, host, spec, pid)
        if spec.kind in ("coordinator", "index"):
            return _Group(self, host, spec, pid)
        return super().make_actor(host, spec, pid)

    def create_topic(self, name: str) -> None:
        for internal in (TRANSACTIONS_TOPIC, OFFSETS_TOPIC)[: 1 if self.seed % WITH_OFFSETS else 2]:
            topic = m.TopicToCreate(name=internal, partitions=1, replication_factor=self.settings.replicas)
            self._create(topic, internal=True)
        super().create_topic(name)

    def all_led(self) -> bool:
        return len(self.judge.truths) == (3 if self.seed % WITH_OFFSETS else 4) and super().all_led()

    def committed(self, truth: Truth, host: int) -> None:
        self.transactions.committed(truth)

    def crashed(self, process: Process, cause: str) -> None:
        super().crashed(process, cause)
        raise Crashed(self.crashes[0])

    def settled(self) -> bool:
        return all(caller.done for caller in self.callers) and self.transactions.idle and super().settled()

    def _live(self) -> None:
        self.boot()
        self.faults = faults = StepFaults(self, self.engine.time + FAULTY_S)
        faults.begin()
        Producer(self, "a", 3)
        Producer(self, "b", 2)
        reader = Reader(self, "reader")
        reader.begin(reader.browse())
        self.run_until(lambda: not self.is_producing or not self.is_faulty, 2 * FAULTY_S)
        faults.until = self.engine.time
        # The late requests arrive, and the faults that are under way take effect.
        self.run(max(self.engine.time + 0.1, faults.busy_until))
        faults.heal()
        self.last_judgement()

    def last_judgement(self) -> None:
        """All is healed: every transaction must end, and a reader must get exactly the committed ones."""
        self._settle()
        reader = Reader(self, "last reader")
        reader.begin(reader.read_all())
        self._settle()
        self.check_equal()

    def _settle(self) -> None:
        self.run_until(self.settled, CALM_S, "without faults, and not settled")
        for truth in self.judge.truths.values():
            self.transactions.check_closed(truth)


if __name__ == "__main__":
    sys.exit(main(worlds=TransactionWorld))

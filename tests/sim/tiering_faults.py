"""The faults of a tiered topic: those of the store, those that wait for a request to it, and what operators do."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING

from logeion.actors import messages as m
from logeion.log.config import TIERED
from tests.sim.faults.transactions import StepFaults
from tests.sim.tiering_clients import Visitor
from tests.sim.world.bucket import READ_FAULTS, REFUSED, WRITE_FAULTS
from tests.sim.world.world import TOPIC

if TYPE_CHECKING:
    from tests.sim.tiering_world import TieringWorld
    from tests.sim.world.cluster_judge import Truth
    from tests.sim.world.process import Process


class TieringFaults(StepFaults):
    world: TieringWorld
    steps = (m.RemoteTier, m.RemoteStateFound, m.ChunkCached)

    def __init__(self, world: TieringWorld, until: float) -> None:
        super().__init__(world, until)
        chance, plan = self.engine.random, world.plan
        own: list[Callable[[], None]] = [self.kill_tiering, self.stall_tiering, self.stop_store, self.fill_store]
        own += [self.replace_replica, self.replace_replica, self.hand_over] * (world.settings.replicas > 1)
        own += [self.delete_records] * 3 * plan.deletes + [self.switch_tiering] * 2 * plan.switches
        share = sum(self.weights) / len(own) * (0.4 if world.settings.unclean else 1.5)
        self.kinds += [(share, kind) for kind in own]
        self.weights, self.pace = [weight for weight, _ in self.kinds], chance.choice((0.3, 0.6))
        self._steps_to_failover = chance.randint(4, 30) if world.settings.replicas > 1 else inf
        self._failing = chance.choice((0.0, 0.03, 0.1, 0.2))
        self._stopped_until = dict.fromkeys(world.hosts, 0.0)
        world.bucket.fate = self._fate

    def _count(self, name: str) -> None:
        self.counts[name] = self.counts.get(name, 0) + 1

    # The store

    def _fate(self, process: Process, verb: str, key: str) -> str:
        chance = self.engine.random
        if self.engine.time >= self.until:
            return ""
        if self.engine.time < self._stopped_until[process.host]:
            return REFUSED
        if self._left and chance.random() < (0.04 if verb in ("put_if", "delete") else 0.004):
            self._left -= 1
            self._count("crash at a request")
            self._soon(*chance.choice(((self._kill, process), (self.kill_leader,), (self.power_cut, process.on))))
        if chance.random() >= self._failing * (2 if verb == "put_if" else 1):
            return ""
        self._count(fate := chance.choice(READ_FAULTS if verb in ("get", "list") else WRITE_FAULTS))
        self.world.note(f"{process.name}: {verb} {key.rpartition('/')[2]}: {fate}")
        return fate

    def stop_store(self) -> None:
        """For some hosts, or for all."""
        chance, hosts = self.engine.random, list(self.world.hosts)
        for number in chance.sample(hosts, chance.randint(1, len(hosts))):
            self._stopped_until[number] = self.engine.time + chance.random()
            self.world.note(f"host {number} has no store until {self._stopped_until[number]:.2f}")

    def fill_store(self) -> None:
        bucket = self.world.bucket
        bucket.full_until = max(bucket.full_until, self.engine.time + self.engine.random.uniform(0.0, 1.5))
        self.world.note(f"the store is full until {bucket.full_until:.2f}")

    # Processes and replicas

    def _tiering(self) -> Process | None:
        host = self.a_host()
        return host.processes.get(f"tiering/{host.number}") if host else None

    def kill_tiering(self) -> None:
        self._kill(self._tiering())

    def stall_tiering(self) -> None:
        if process := self._tiering():
            self._freeze(process, self.engine.random.random())

    def a_truth(self) -> Truth | None:
        truths = self.world.partitions(TOPIC)
        return self.engine.random.choice(truths) if truths else None

    def replace_replica(self) -> None:
        """A new replica begins with nothing, and may lead soon."""
        settings = self.world.settings
        (self.reassign if settings.nodes > settings.replicas else self.lose_storage)()
        self.engine.after(self.engine.random.uniform(0.3, 1.0), self.hand_over)

    def hand_over(self) -> None:
        truth = self.a_truth()
        if truth is not None and truth.newest is not None and self.engine.time < self.until:
            self.prefer(truth, self.engine.random.choice(truth.newest.replicas))

    def prefer(self, truth: Truth, node: int) -> None:
        """Make this replica the preferred leader, and ask for its election."""
        assert truth.newest is not None
        if not truth.newest.adding:
            replicas = sorted(truth.newest.replicas, key=lambda other: other != node)
            wanted = m.PartitionToReassign(topic=TOPIC, partition=truth.key[1], replicas=replicas)
            self.ask_controller(m.ReassignPartitions(partitions=[wanted]))
            self.engine.after(0.05, self.elect)

    # What people do

    def delete_records(self) -> None:
        if truth := self.a_truth():
            visitor = Visitor(self.world, truth.key)
            visitor.begin(visitor.delete_before(self.engine.random.randint(0, truth.end)))

    def switch_tiering(self) -> None:
        """Off, and mostly on again soon."""
        chance = self.engine.random
        self.configure(TIERED, "false")
        if chance.random() < 0.8:
            self.engine.after(chance.choice((0.02, 0.5)) * chance.random(), self.configure, TIERED, "true")
            self.busy_until = max(self.busy_until, self.engine.time + 0.6)

    def configure(self, key: str, value: str) -> None:
        self.world.note(f"{key} is to be {value}")
        change = m.ConfigChange(key=key, operation="set", value=value)
        self.ask_controller(m.AlterConfigs(resource="topic", name=TOPIC, changes=[change]))

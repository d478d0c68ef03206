"""Worlds in which a compacted log is copied anew while another replica is away."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from logeion.actors import messages as m
from tests.sim.faults.faults import Faults
from tests.sim.world.world import TOPIC, Settings

if TYPE_CHECKING:
    from tests.sim.clients.population import PopulatedWorld

# Long enough for a failover, a compaction, a new copy and its election.
OVER_S = 6.0


def drawn(chance: random.Random) -> Settings:
    """A cluster with nodes to spare. The quorum's one voter has no replica at first."""
    return Settings(
        nodes=5,
        voters=1,
        assigned=chance.sample((2, 3, 4, 5), 3),
        segment_bytes=1024,
        fetch_bytes=chance.choice((16_384, 256)),
        slow_disk=chance.choice((0.002, 0.02)),
        heartbeat_s=0.2,
        session_s=0.6,
        compaction=chance.choice(("current", "0.4.0")),
    )


class Copies(Faults):
    """Leaders leave for long, and the other replicas are replaced or lose their disks meanwhile."""

    def __init__(self, world: PopulatedWorld, until: float, pace: float) -> None:
        super().__init__(world, until, pace)
        self.kinds = [
            (4, self.leave_with_tail),
            (4, self.replace_replica),
            (4, self.elect),
            (1, self.lose_storage),
            (1, self.kill_leader),
            (1, self.kill_in_change),
            (1, self.power_cut),
            (1, self.power_cut_in_change),
            (0.2, self.trim),
        ]
        self.weights = [weight for weight, _ in self.kinds]
        self._away_until = 0.0

    def leave_with_tail(self) -> None:
        """A leader takes records that reach no follower. Then its node is down for seconds."""
        process, engine = self.leader(), self.engine
        if process is None or process.host in self.world.voters or engine.time < self._away_until:
            return
        host = self.world.hosts[process.host]
        self.world.note(f"host {host.number} leaves with records that no follower has")
        self.world.network.block([(host.number, other) for other in self.world.hosts if other != host.number])
        self._away_until = engine.time + engine.random.uniform(2.5, 5.0)

        def leave() -> None:
            if host.up and engine.time < self.until:
                host.stop_tree()
                engine.at(self._away_until, host.start)
            self.heal_links()

        engine.after(engine.random.uniform(0.03, 0.2), leave)

    def replace_replica(self) -> None:
        """A replica that runs moves to another node, which becomes the preferred leader."""
        truth, hosts = self.a_truth(), self.world.hosts
        state = truth.newest if truth is not None else None
        if state is None or state.adding:
            return
        running = [node for node in state.replicas if hosts[node].up]
        spare = [node for node, host in hosts.items() if host.up and node not in state.replicas]
        if running and spare:
            old = self.engine.random.choice(running)
            replicas = [self.engine.random.choice(spare), *(node for node in state.replicas if node != old)]
            self.world.note(f"{TOPIC}-{state.partition} is reassigned to {replicas}")
            wanted = m.PartitionToReassign(topic=TOPIC, partition=state.partition, replicas=replicas)
            self.ask_controller(m.ReassignPartitions(partitions=[wanted]))

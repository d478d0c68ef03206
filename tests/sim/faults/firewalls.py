"""Worlds in which a host can open connections to the others, but they can open none to it, for a long time.

In half of them nothing else fails, and writing must go on before the port is opened. The others have all the usual
faults meanwhile, so that leaders give way at bad moments.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from tests.sim.faults.faults import Faults
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS, PROOF_S
from tests.sim.world.engine import Violated
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from tests.sim.clients.population import PopulatedWorld

# Writing must go on by ``LIMIT_S``. The calm begins at ``OVER_S``.
LIMIT_S, OVER_S = 17.0, 17.1
# When the other nodes begin their rolling restart, and the time that each gets.
ROLLING_S, EACH_S = 6.5, 3.0


def drawn(chance: random.Random) -> Settings:
    """A cluster whose quorum can do without any one host."""
    nodes, voters = chance.choice(((3, 3), (3, 3), (4, 3), (5, 5)))
    replicas, min_isr = chance.choice(((3, 2), (3, 2), (3, 2), (3, 3), (2, 2), (2, 1)))
    return Settings(
        nodes=nodes,
        voters=voters,
        partitions=chance.choice((2, 3)),
        replicas=replicas,
        min_isr=min_isr,
        rebalance_s=2.0,
        firewall=chance.choice(("alone", "mixed")),
        **DEFAULT_TIMEOUTS,
    )


def require_writes(world: PopulatedWorld, node: int) -> None:
    """Within ``PROOF_S``, each partition must acknowledge the record of a new producer."""
    until = world.engine.time + 0.02
    producers = [world.add_producer(key, pace=0.01, until=until) for key in world.judge.truths]

    def judge() -> None:
        for producer in producers:
            if not producer.acked:
                partition = world.judge.truths[producer.key].describe()
                raise Violated(f"closed port: {partition} takes no records while node {node} cannot be reached")

    world.engine.after(PROOF_S, judge)


class Firewalls(Faults):
    """The port of a leader's host stays closed until the calm."""

    def begin(self) -> None:
        world, chance, leader = self.world, self.engine.random, self.leader()
        host = world.hosts[leader.host if leader is not None else 1]
        others = [number for number in world.hosts if number != host.number]
        story = chance.choice(("restart", "rolling", "cut"))
        self.counts["lasting_closed_port"] = 1
        world.note(f"host {host.number} takes no new connections for long: {story}")
        world.network.close_port(host.number, others, silent=chance.random() < 0.5, cut=story == "cut")
        if story == "restart":
            self.kill_tree(host)
        for place, number in enumerate(chance.sample(others, 2) if story == "rolling" else ()):
            self.engine.after(ROLLING_S + place * EACH_S, self._restart, number)
        if world.settings.firewall == "mixed":
            super().begin()
        else:
            self.engine.after(LIMIT_S - PROOF_S, require_writes, world, host.number)
            self.engine.at(self.until, self.heal)

    def _restart(self, number: int) -> None:
        self.world.note(f"host {number} restarts")
        self.world.hosts[number].stop_tree()
        self.engine.after(0.5, self.world.hosts[number].start)

    def heal_links(self) -> None:
        """The port stays closed."""
        self.world.note("links are healed")
        self.world.network.heal(list(self.world.network.blocked))

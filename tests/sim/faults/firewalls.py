"""Worlds in which a host can open connections to the others, but they can open none to it, for a long time.

In half of them nothing else fails, and writing must go on before the port is opened. The others have all the usual
faults meanwhile, so that leaders give way at bad moments.
"""

from __future__ import annotations

import random
from collections.abc import Container
from typing import TYPE_CHECKING

from logeion.actors.metadata.reach import unreachable_nodes
from tests.sim.faults.faults import Faults
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS, PROOF_S
from tests.sim.world.engine import Violated
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from tests.sim.clients.population import PopulatedWorld
    from tests.sim.world.cluster_judge import Key, Truth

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


def require_writes(world: PopulatedWorld, node: int, restarted_early: Container[Key] = ()) -> None:
    """Within ``PROOF_S``, each partition must acknowledge the record of a new producer.

    ``restarted_early`` has all partitions if a node was restarted before the probes had shown that this one is
    unreachable. It also has those whose leader was restarted before this node had caught up with it.
    """
    until = world.engine.time + 0.02
    producers = [world.add_producer(key, pace=0.01, until=until) for key in world.judge.truths]

    def judge() -> None:
        for producer in producers:
            if producer.acked:
                continue
            truth = world.judge.truths[producer.key]
            if not (truth.key in restarted_early and _has_won_the_comparison(world, truth, node)):
                raise Violated(f"closed port: {truth.describe()} takes no records while node {node} cannot be reached")
            world.excuse("closed port: the leader stays, because the restarted replicas have shorter logs")

    world.engine.after(PROOF_S, judge)


def _has_won_the_comparison(world: PopulatedWorld, truth: Truth, node: int) -> bool:
    """Whether this node leads alone, and its only possible successor has restarted with a shorter log (C8, C12)."""
    state = truth.newest
    assert state is not None
    if node not in unreachable_nodes(world.judge.image):
        return False
    if state.isr != [node] or len(state.elr) != 1 or state.elr[0] not in state.restarted:
        return False
    return world.judge.replica(state.elr[0], truth).here.end < world.judge.replica(node, truth).here.end


class Firewalls(Faults):
    """The port of a leader's host stays closed until the calm."""

    def begin(self) -> None:
        self._restarted_early: set[Key] = set()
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
            self.engine.after(ROLLING_S + place * EACH_S, self._restart, number, host.number)
        if world.settings.firewall == "mixed":
            super().begin()
        else:
            self.engine.after(LIMIT_S - PROOF_S, lambda: require_writes(world, host.number, self._restarted_early))
            self.engine.at(self.until, self.heal)

    def _restart(self, number: int, closed: int) -> None:
        is_unnoticed = closed not in unreachable_nodes(self.world.judge.image)
        for key, truth in self.world.judge.truths.items():
            if is_unnoticed or (truth.newest and (truth.newest.isr, truth.newest.elr) == ([number], [closed])):
                self._restarted_early.add(key)
        self.world.note(f"host {number} restarts")
        self.world.hosts[number].stop_tree()
        self.engine.after(0.5, self.world.hosts[number].start)

    def heal_links(self) -> None:
        """The port stays closed."""
        self.world.note("links are healed")
        self.world.network.heal(list(self.world.network.blocked))

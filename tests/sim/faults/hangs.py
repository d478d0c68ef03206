"""Worlds in which a peer hangs with its connections open, and is not healed before the others must have gone on.

The other worlds heal each fault within seconds, and ask for progress only afterwards.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from logeion.actors.settings.config import Config
from tests.sim.faults.faults import Faults
from tests.sim.world.engine import Violated
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from tests.sim.clients.clients import Producer
    from tests.sim.clients.population import PopulatedWorld
    from tests.sim.world.hosts import Host

# The hang begins by ``BEGINS_S``. Writing must go on ``LIMIT_S`` later. The calm begins at ``OVER_S``.
BEGINS_S, LIMIT_S, OVER_S = 1.0, 10.0, 11.1
# The last part of the limit, in which a new producer must get an acknowledgement.
PROOF_S = 1.5
PARTS = ("host", "disk", "controller", "node")
_DEFAULT = Config()
DEFAULT_TIMEOUTS = {
    "heartbeat_s": _DEFAULT.controller.heartbeat_ms / 1000,
    "session_s": _DEFAULT.controller.session_ms / 1000,
    "election_s": _DEFAULT.controller.election_ms / 1000,
    "lag_time_max_s": _DEFAULT.replica.lag_time_max_ms / 1000,
}


def drawn(chance: random.Random) -> Settings:
    """A cluster that can do without any one host."""
    nodes, voters = chance.choice(((3, 3), (4, 3), (4, 3), (4, 3), (5, 3), (6, 5)))
    replicas = chance.choice((3, 3, 2))
    return Settings(
        nodes=nodes,
        voters=voters,
        partitions=chance.choice((1, 2)),
        replicas=replicas,
        min_isr=replicas - 1,
        hangs=True,
        **DEFAULT_TIMEOUTS,
    )


def hang(world: PopulatedWorld, part: str, *hosts: Host) -> None:
    """This part of these hosts hangs for longer than ``LIMIT_S``. The judge looks when that time is over."""
    engine = world.engine
    for host in hosts:
        world.note(f"host {host.number}: the {part} hangs")
        if part == "disk":
            host.disk.hangs_until = engine.time + LIMIT_S + 0.1
        for name, process in list(host.processes.items()):
            if part in ("host", name):
                process.freeze()
    what = f"{LIMIT_S:.0f} s after the {part} of {[host.number for host in hosts]} hung"

    def prove() -> None:
        until = engine.time + 0.02
        producers = [world.add_producer(key, pace=0.01, until=until) for key in world.judge.truths]
        engine.after(PROOF_S, judge, producers, world.judge.committed)

    def judge(producers: list[Producer], committed: int) -> None:
        for controller in world.controllers():
            if controller.on not in hosts and controller.member.applied < committed:
                raise Violated(f"silent peer: node {controller.host} lacks committed metadata {what}")
        for producer in producers:
            if not producer.acked:
                raise Violated(f"silent peer: {world.judge.truths[producer.key].describe()} takes no records {what}")

    engine.after(LIMIT_S - PROOF_S, prove)


class Hangs(Faults):
    """One hang, of any host. Of five voters a second one may hang, if it has no replica."""

    def begin(self) -> None:
        chance = self.engine.random
        if chance.random() < 0.5:
            # The brokers without a vote may then follow another voter than the first.
            self.kill_fixed()
        self.engine.after(chance.uniform(0.1, BEGINS_S), self._hang)
        self.engine.at(self.until, self.heal)

    def _hang(self) -> None:
        world, chance = self.world, self.engine.random
        part, victims = chance.choices(PARTS, (2, 2, 1, 1))[0], [chance.choice(list(world.hosts))]
        used = {node for truth in world.judge.truths.values() if truth.newest for node in truth.newest.replicas}
        if len(world.voters) == 5:
            victims += [voter for voter in world.voters if voter not in (*used, *victims)][:1]
        self.counts["lasting_hang"] = 1
        hang(world, part, *(world.hosts[number] for number in victims))

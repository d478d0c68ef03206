"""Worlds with small disks that fill. Their first records are older than seven days."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from tests.sim.faults.faults import Faults
from tests.sim.world.retention_judge import DAY_MS
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from tests.sim.clients.population import PopulatedWorld
    from tests.sim.world.engine import Engine

OVER_S = 4.0


def drawn(chance: random.Random) -> Settings:
    """Some of these disks never get half full by their records alone."""
    return Settings(
        voters=chance.choice((1, 3)),
        partitions=chance.choice((1, 2, 3)),
        segment_bytes=1024,
        fetch_bytes=chance.choice((16_384, 256)),
        slow_disk=chance.choice((0.002, 0.02)),
        rest_s=chance.choice((0.0, 0.1)),
        disk_bytes=chance.choice((12_000, 24_000, 200_000)),
        retention_days=chance.choice((0, 0, 0, 10)),
    )


def draw_age_ms(engine: Engine, until: float) -> int:
    """The records get younger, from three weeks to a few days. A few have any age."""
    chance, left = engine.random, max(until - engine.time, 0.0) / OVER_S
    return int((chance.uniform(0, 30) if chance.random() < 0.01 else 2 + 19 * left) * DAY_MS)


class Filling(Faults):
    """Other programs take and free space."""

    def __init__(self, world: PopulatedWorld, until: float, pace: float) -> None:
        super().__init__(world, until, pace)
        self.kinds = [kind for kind in self.kinds if kind[1] != self.recreate]
        self.kinds.append((sum(weight for weight, _ in self.kinds) / 2 or 1, self.take_space))
        self.weights = [weight for weight, _ in self.kinds]

    def take_space(self) -> None:
        """Another program's files on one disk, or on all, take a new share of it."""
        chance, hosts = self.engine.random, list(self.world.hosts.values())
        share = chance.choice((0.0, 0.0, 0.2, 0.4, 0.6, 0.9))
        for host in hosts if chance.random() < 0.3 else [chance.choice(hosts)]:
            self.world.note(f"other files take {share:.0%} of the disk of host {host.number}")
            host.disk.other_bytes = int(share * host.disk.size)

    def heal(self) -> None:
        """The disks are enlarged."""
        for host in self.world.hosts.values():
            host.disk.size, host.disk.other_bytes = 1 << 30, 0
        super().heal()

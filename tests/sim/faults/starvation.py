"""Worlds in which single processes get little CPU. Nothing else goes wrong, so nothing may be killed as hung."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

from tests.sim.faults.faults import Faults
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS
from tests.sim.world.world import Settings

if TYPE_CHECKING:
    from tests.sim.world.process import Process

# The calm begins at this time: each process has had a routine ping by then, and a long time to answer it.
OVER_S = 22.0
# How long a starved process runs when it gets the CPU.
SLICE_S = 0.002


def drawn(chance: random.Random) -> Settings:
    """A small cluster with the default timeouts."""
    return Settings(
        voters=chance.choice((1, 3)),
        partitions=chance.choice((1, 2)),
        workers=chance.choice((1, 2)),
        starves=True,
        **DEFAULT_TIMEOUTS,
    )


def starve(process: Process, gap_s: float, seconds: float) -> None:
    """For the given ``seconds``, the process gets the CPU only for a moment after each ``gap_s``."""
    engine = process.engine
    until = engine.time + seconds
    process.world.note(f"{process.name} gets the CPU every {gap_s:.2f} s, for {seconds:.1f} s")

    def wait() -> None:
        if process.alive and engine.time < until:
            process.starve()
            engine.at(min(until, engine.time + gap_s), run)

    def run() -> None:
        process.schedule()
        engine.after(SLICE_S, wait)

    wait()


class Starvation(Faults):
    """On one host the workers are starved, and perhaps Node."""

    def begin(self) -> None:
        self.engine.after(self.engine.random.uniform(0.1, 8.0), self._starve)
        self.engine.at(self.until, self.heal)

    def _starve(self) -> None:
        chance = self.engine.random
        host = chance.choice(list(self.world.hosts.values()))
        for name, process in list(host.processes.items()):
            if name.startswith("worker/"):
                gap_s = chance.choice((1.5, 8.0, 20.0))
            elif name == "node" and chance.random() < 0.5:
                gap_s = 0.8
            else:
                continue
            self.counts["starve"] = self.counts.get("starve", 0) + 1
            starve(process, gap_s * chance.uniform(0.5, 1.0), self.until - self.engine.time)

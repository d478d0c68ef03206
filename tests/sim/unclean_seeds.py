"""Runs only the seeds with unclean elections, and counts what happened in them.

python -m tests.sim.unclean_seeds --seeds 3000 [--start 0] [--jobs 2]
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence

from tests.sim.cluster_world import ClusterWorld, Crashed, tell, workers
from tests.sim.faults.unclean import CLASS, UNCLEAN
from tests.sim.world.engine import Violated
from tests.sim.world.unclean_judge import UncleanJudge


class Tally:
    """What the class has come to."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}
        self.failed: list[str] = []

    def add(self, name: str, count: int) -> None:
        self.counts[name] = self.counts.get(name, 0) + count


def run_some(numbers: tuple[int, int]) -> Tally:
    """The seeds of these numbers in the class, one after the other."""

    tally = Tally()
    for number in range(*numbers):
        world = ClusterWorld(number * UNCLEAN + CLASS)
        try:
            tell(world)
        except (Violated, Crashed) as failure:
            tally.failed.append(str(failure))
        judge = world.judge
        assert isinstance(judge, UncleanJudge)
        tally.add("seeds", 1)
        tally.add("steps", world.engine.steps)
        tally.add("acks", judge.acks)
        tally.add("elections", judge.elections)
        for name in ("unclean", "wishes_granted", "last_known", "lost_batches", "lost_acks", "late_acks", "resets"):
            tally.add(name, getattr(judge, name))
        tally.add(f"mode {world.settings.unclean}", 1)
        tally.add(f"unclean in {world.settings.unclean}", judge.unclean)
        tally.add("seeds with an unclean election", bool(judge.unclean))
        for name, count in world.faults.counts.items() if world.faults is not None else ():
            tally.add(f"fault {name}", count)
        world.close()
    return tally


def main(arguments: Sequence[str] | None = None) -> int:
    """See the module."""

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0, help="the number of the first in the class")
    parser.add_argument("--jobs", type=int, default=1)
    options = parser.parse_args(arguments)
    end = options.start + options.seeds
    total, began = Tally(), time.monotonic()
    with workers(options.jobs) as spread:
        pieces = [(at, min(at + 25, end)) for at in range(options.start, end, 25)]
        for part in spread(run_some, pieces):  # type: ignore[operator]
            for failure in part.failed:
                print(failure, flush=True)
            total.failed += part.failed
            for name, count in part.counts.items():
                total.add(name, count)
    print({**total.counts, "failed": len(total.failed), "seconds": round(time.monotonic() - began, 1)})
    return 1 if total.failed else 0


if __name__ == "__main__":
    sys.exit(main())

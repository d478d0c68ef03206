"""Readers of each kind live through traffic, failures, deploys and restarts of their node, in simulated time.

    python -m tests.sim.reader_world [--start 0] [--seeds 1000]
    python -m tests.sim.reader_world --start SEED --seeds 1 --trace

A seed is one reader. The real watch and verdicts judge it, and the generated rules raise its alerts. The simulation
knows the truth: a healthy reader must raise no alert, and a failing one must raise one before it loses a record.
No alert may end and fire again because of a restart.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections import Counter
from collections.abc import Iterator

from .readers.lives import LIVES, Life
from .readers.reader import MINUTE, Reader

# A warning must leave this time to act.
NOTICE_S = 2 * MINUTE


def get_life(seed: int) -> Life:
    """Consecutive seeds go through all lives."""
    return LIVES[seed % len(LIVES)]


def run_seed(seed: int, *, trace: bool = False) -> Reader:
    life = get_life(seed)
    reader = Reader(seed, life.kind, trace=trace)
    life.tell(reader)
    return reader


def _list_faults(life: Life, reader: Reader) -> Iterator[str]:
    fired, lost_at = reader.alerts.fired, reader.lost_at
    if fired and (life.is_healthy or fired[0][0] < reader.healthy_until):
        yield f"false alarm: {fired[0][1]} fires at {fired[0][0]:.0f} s"
    if life.is_healthy:
        return
    if lost_at is not None and not (fired and fired[0][0] <= lost_at - NOTICE_S):
        yield f"no warning before the loss at {lost_at:.0f} s"
    if not fired:
        yield "no alert fires"
    for ended_at, name in reader.alerts.repeated:
        if any(0 <= ended_at - at <= 6 * MINUTE for at in reader.restarts):
            yield f"{name} ends at {ended_at:.0f} s because its coordinator was lost, and fires again"


def find_violation(seed: int, reader: Reader) -> str | None:
    """The first thing that the alerts have got wrong."""
    life = get_life(seed)
    fault = next(_list_faults(life, reader), None)
    return fault and f"seed {seed}, {life.tell.__name__} ({life.kind}): {fault}"


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--start", type=int, default=0)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--only", default="", help="only the lives whose names contain this")
    parser.add_argument("--trace", action="store_true")
    options = parser.parse_args(arguments)
    began, counts, notices = time.monotonic(), Counter[str](), list[float]()
    print(f"seeds {options.start} to {options.start + options.seeds - 1}", flush=True)
    for seed in range(options.start, options.start + options.seeds):
        life = get_life(seed)
        if options.only not in life.tell.__name__:
            continue
        reader = run_seed(seed, trace=options.trace)
        if violation := find_violation(seed, reader):
            print(violation, flush=True)
        loses = not life.is_healthy and reader.lost_at is not None
        counts.update(readers=1, healthy=life.is_healthy, losing=loses, wrong=violation is not None)
        counts.update(samples=reader.samples, deploys=reader.deploys, restarts=len(reader.restarts))
        if loses and not violation:
            notices.append((reader.lost_at or 0) - reader.alerts.fired[0][0])
    times = {"shortest_notice_s": round(min(notices, default=0)), "seconds": round(time.monotonic() - began, 1)}
    print(json.dumps({name: int(count) for name, count in counts.items()} | times))
    return int(counts["wrong"] > 0)


if __name__ == "__main__":
    sys.exit(main())

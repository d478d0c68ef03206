"""Readers of each kind live through traffic, failures, deploys and restarts of their node, in simulated time.

    python -m tests.sim.reader_world [--start 0] [--seeds 1000]
    python -m tests.sim.reader_world --start SEED --seeds 1 --trace

A seed is one reader. The real watch and verdicts judge it, and the generated rules raise its alerts. The simulation
knows the truth:

- A healthy reader has no error and no alert, but in a partition's first two long waits for a commit.
- A failing one raises an alert before it loses a record. The warning lasts until the loss, or until the danger is over.
- No alert ends and fires again because of a restart.
- The findings and alerts of a forgotten reader last for their time, and then end.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections import Counter
from collections.abc import Iterator

from .readers.lives import LIVES, Life
from .readers.reader import FOREVER, HOUR, MINUTE, Reader

# A warning must leave this time to act.
NOTICE_S = 2 * MINUTE
# A trend needs this time to follow a new pace.
TREND_S = 25 * MINUTE
# A disk's forecast may waver until this time before the loss, because a restart ends its longest trend.
DISK_SURE_S = 18 * HOUR
# What a reader may show that has truly not committed for an unusual time.
STANDSTILL = {"stuck", "no_progress", "at_risk", "LogeionGroupStuck"}


def get_life(seed: int) -> Life:
    """Consecutive seeds go through all lives."""
    return LIVES[seed % len(LIVES)]


def run_seed(seed: int, *, trace: bool = False) -> Reader:
    life = get_life(seed)
    reader = Reader(seed, life.kind, trace=trace)
    life.tell(reader)
    return reader


def _list_false_alarms(reader: Reader, until: float) -> Iterator[str]:
    firing: set[str] = set()
    for look in reader.looks:
        wrong = (look.errors | (look.alerts - firing)) - (STANDSTILL if look.is_excused else set())
        if wrong and look.at < until:
            yield f"false alarm: {min(wrong)} at {look.at:.0f} s"
        firing = look.alerts


def _list_early_ends(reader: Reader) -> Iterator[str]:
    """Once its alert has fired, the finding ``at_risk`` stays. Only a new coordinator needs time to find it again."""
    end = min(reader.lost_at or FOREVER, reader.safe_at)
    looks = [look for look in reader.looks if look.at < end < FOREVER]
    if looks and not looks[-1].alerts:
        yield f"no alert fires any more at {end:.0f} s, while the danger lasts"
    was_warned = False
    for look in looks:
        if not reader.disk or look.at > end - DISK_SURE_S:
            was_warned |= any(name.endswith("AtRisk") for name in look.alerts)
        if (was_warned or look is looks[-1]) and "at_risk" not in look.kinds and not look.is_settling:
            yield f"the warning has ended at {look.at:.0f} s, but the danger lasts until {end:.0f} s"
    for look in reader.looks if reader.retired_at < FOREVER else ():
        if end + HOUR < look.at < 0.98 * reader.retired_at and not (look.is_settling or (look.errors and look.alerts)):
            yield f"the findings have ended at {look.at:.0f} s, and not at {reader.retired_at:.0f} s"


def _list_late_ends(reader: Reader) -> Iterator[str]:
    for look in reader.looks:
        if look.at > reader.safe_at + TREND_S and "at_risk" in look.kinds:
            yield f"the warning lasts at {look.at:.0f} s, but the danger was over at {reader.safe_at:.0f} s"
        if look.at > 1.02 * reader.retired_at and (left := look.kinds | look.alerts):
            yield f"{min(left)} lasts at {look.at:.0f} s, but should have ended at {reader.retired_at:.0f} s"


def _list_faults(life: Life, reader: Reader) -> Iterator[str]:
    yield from _list_false_alarms(reader, FOREVER if life.is_healthy else reader.healthy_until)
    if life.is_healthy:
        return
    fired, lost_at = reader.alerts.fired, reader.lost_at
    if lost_at is not None and not (fired and fired[0][0] <= lost_at - NOTICE_S):
        yield f"no warning before the loss at {lost_at:.0f} s"
    if not any(look.alerts for look in reader.looks if look.at >= reader.healthy_until):
        yield "no alert fires"
    yield from _list_early_ends(reader)
    yield from _list_late_ends(reader)
    for ended_at, name in reader.alerts.repeated:
        if any(0 <= ended_at - at <= 6 * MINUTE for at in reader.restarts):
            yield f"{name} ends at {ended_at:.0f} s because its coordinator was lost, and fires again"


def find_violation(seed: int, reader: Reader) -> str | None:
    """The first thing that the findings or the alerts have got wrong."""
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

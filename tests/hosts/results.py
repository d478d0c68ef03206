"""The rounds of a run on test hosts, and what they add up to."""

from __future__ import annotations

import itertools
import math
import statistics
from collections import Counter
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from bench.harness.report import table
from tests.checker.gaps import percentiles
from tests.harness.chaos import Outcome
from tests.hosts.faults import BAD_COPIES, HANG_S, HANGS

WARM_UP_S, SAMPLES_MIN = 600, 20
HOSTS = (3, 4, 5)
MIB = 1 << 20
# A round's seed is its run's seed times this, plus the round's number.
ROUNDS_MAX = 1000
# The faults whose pauses are also shown together. A node restarts as a whole after its Supervisor or admin is killed.
LOSSES = {
    "any process": [
        f"{kind}_kill" for kind in ["leader", "replica", "coordinator", "worker", "gateway", "controller", "node_actor"]
    ],
    "any node": ["supervisor_kill", "admin_kill", "node_kill"],
    "any host": ["power_one", "unplug"],
}
# The rows of reliability.md's table. A fault belongs to the first row that has a pattern for it.
ROWS = {
    "an actor or its process is killed": LOSSES["any process"],
    "all processes of a node are killed": LOSSES["any node"],
    "a host loses its power or its cable": LOSSES["any host"],
    "a host hangs": ["voter_hangs", "broker_hangs"],
    "a disk hangs": ["*_disk_hangs"],
    "all hosts lose power": ["power_all"],
    "the same, with a bad copy": BAD_COPIES,
    "split": ["split_*"],
    "delayed or lost packets": ["packet_*"],
    "a disk is full, slow or failing": ["disk_*"],
    "damage": ["damage"],
    "clock": ["clock_*"],
    "two at once": ["two_at_once"],
    "others": ["*"],
}


class Sample(NamedTuple):
    """The mean memory of a node in bytes, and the load average of the machine."""

    at_s: int
    memory: int
    load: float


class Round(msgspec.Struct):
    run: str
    hosts: int
    outcome: Outcome
    effects: dict[str, int]
    samples: list[Sample]
    # 0: all hosts vote.
    voters: int = 0
    replicas: int = 3
    # The host whose settings file differs; 0: none.
    odd: int = 0
    hangs: dict[str, list[float]] = {}
    commit: str = ""
    gateways: int = 1


class End(msgspec.Struct):
    run: str
    seconds: int
    code: int
    left_behind: list[str]


Run = tuple[list[Round], End | None]


def append(path: Path, entry: Round) -> None:
    with path.open("ab") as file:
        file.write(msgspec.json.encode(entry) + b"\n")


def read(path: Path) -> list[Round]:
    return msgspec.json.Decoder(Round).decode_lines(path.read_bytes()) if path.exists() else []


def headline(rounds: list[Round]) -> str:
    outcomes = [chaos_round.outcome for chaos_round in rounds]
    seconds, acked = sum(outcome.seconds for outcome in outcomes), sum(outcome.acked for outcome in outcomes)
    anomalies = sum((Counter(outcome.anomalies) for outcome in outcomes), Counter())
    load = statistics.median([sample.load for chaos_round in rounds for sample in chaos_round.samples] or [math.nan])
    return (
        f"{sum(sum(outcome.counts.values()) for outcome in outcomes)} faults in {seconds:.0f} s, "
        f"{acked} records acknowledged ({acked / max(seconds, 1):.0f}/s), load average {load:.1f}, "
        f"{sum(outcome.valid is True for outcome in outcomes)} of "
        f"{len(rounds)} rounds clean, anomalies: {dict(anomalies) or 'none'}"
    )


def growth(samples: list[Sample]) -> str:
    """The slope of a node's memory in the second half of a run, with its standard error."""
    warm_up_s = max(WARM_UP_S, (samples[-1].at_s - samples[0].at_s) / 2) if samples else 0
    warm = [sample for sample in samples if sample.at_s >= samples[0].at_s + warm_up_s]
    if len(warm) < SAMPLES_MIN:
        return "the run is too short to tell"
    hours, sizes = [sample.at_s / 3600 for sample in warm], [sample.memory / MIB for sample in warm]
    slope, start = statistics.linear_regression(hours, sizes)
    scatter = statistics.stdev(size - start - slope * hour for hour, size in zip(hours, sizes, strict=True))
    error = scatter / statistics.stdev(hours) / math.sqrt(len(warm) - 2)
    return f"{statistics.median(sizes):.0f} MiB, {slope:+.1f} ± {error:.1f} MiB an hour"


def _row(name: str, rounds: list[Round]) -> list[object]:
    """Only faults of clean rounds count as passed. The pauses are those of all rounds."""
    counts: Counter[int | None] = Counter()
    gaps = []
    for chaos_round, fault in itertools.product(rounds, LOSSES.get(name, [name])):
        counts[chaos_round.hosts if chaos_round.outcome.valid is True else None] += chaos_round.outcome.counts.get(
            fault, 0
        )
        gaps += chaos_round.outcome.gaps.get(fault, ())
    pauses = percentiles([gap / 1000 for gap in gaps])
    return [
        name,
        *(counts[hosts] for hosts in (*HOSTS, None)),
        *(round(pauses.get(p, 0)) for p in ("p50", "p99", "p100")),
    ]


def shape(chaos_round: Round) -> str:
    odd = f", another file on host {chaos_round.odd}" if chaos_round.odd else ""
    return f"commit {chaos_round.commit}, {chaos_round.hosts} hosts, {chaos_round.voters or 'all'} voters{odd}"


def _hangs(rounds: list[Round]) -> Iterator[str]:
    for name in HANGS:
        if times := [seconds for chaos_round in rounds for seconds in chaos_round.hangs.get(name, ())]:
            yield (
                f"{name}: writes went on within {HANG_S:.0f} s in {sum(seconds <= HANG_S for seconds in times)} of "
                f"{len(times)} cases; median {statistics.median(times):.1f} s, at most {max(times):.1f} s"
            )


def shown(runs: list[Run]) -> str:
    lines = []
    for rounds, end in runs:
        lines.append(f"{shape(rounds[0])}: {headline(rounds)}" if rounds else "a run without a round")
        lines += [f"  {note.splitlines()[0]}" for chaos_round in rounds for note in chaos_round.outcome.notes]
        lines.append(
            f"  memory of a node: {growth([sample for chaos_round in rounds for sample in chaos_round.samples])}"
        )
        lines.append(f"  left behind after {end.seconds} s: {end.left_behind or 'nothing'}" if end else "  no end")
    every = [chaos_round for rounds, _ in runs for chaos_round in rounds]
    names = sorted({name for chaos_round in every for name in chaos_round.outcome.counts})
    names += [loss for loss, faults in LOSSES.items() if set(faults) & set(names)]
    head = ("fault", *(f"clean, {hosts} hosts" for hosts in HOSTS), "in other rounds", "pause p50 ms", "p99", "most")
    effects = sum(
        (Counter(chaos_round.effects) for chaos_round in every if chaos_round.outcome.valid is True), Counter()
    )
    lines += [table(head, [_row(name, every) for name in names]), f"in clean rounds: {dict(effects)}"]
    clean = [chaos_round.outcome for chaos_round in every if chaos_round.outcome.valid is True]
    dated, acked = sum(chaos_round.dated for chaos_round in clean), sum(chaos_round.acked for chaos_round in clean)
    lines.append(f"checked for a deposed leader: {dated} of their {acked} acknowledgements")
    return "\n".join([*lines, *_hangs(every), f"together: {headline(every)}"])


def summary(rounds: list[Round], end: End) -> dict[str, Any]:
    """What is published of a run."""
    outcomes = [chaos_round.outcome for chaos_round in rounds]
    faults: dict[str, dict[str, Any]] = {row: {"count": 0, "pauses s": []} for row in ROWS}
    for outcome in outcomes:
        for name in sorted(outcome.counts.keys() - {"nothing"}):
            row = next(row for row, patterns in ROWS.items() if any(fnmatch(name, pattern) for pattern in patterns))
            faults[row]["count"] += outcome.counts[name]
            faults[row]["pauses s"] += [round(gap / 1000, 3) for gap in outcome.gaps.get(name, ())]
    findings = sorted({name for outcome in outcomes for name in outcome.anomalies})
    return {
        "rounds": len(rounds),
        "clean rounds": sum(outcome.valid is True for outcome in outcomes),
        "acked": sum(outcome.acked for outcome in outcomes),
        "findings": findings or (["the run has failed"] if end.code or end.left_behind else []),
        "faults": faults,
    }

"""Measures several cases in rounds, each round with all cases in turn, and reports the medians."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Callable, Iterable

from bench.harness import report, results
from bench.harness.systems import SYSTEMS
from tests.harness.peers import KAFKA_JVM, kafka_version

Figures = dict[str, float]
# By case, which is mostly the key of a system.
Rounds = dict[str, list[Figures]]


def parser_for(description: str | None, *systems: str) -> argparse.ArgumentParser:
    """The options that the steps of `make bench` share. ``systems`` are those of the published table."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    if systems:
        parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=systems)
    return parser


def in_turn(cases: Iterable[str], count: int, measure: Callable[[str, int], Figures]) -> Rounds:
    """Calls ``measure`` with each case and the number of each round."""
    rounds: Rounds = {case: [] for case in cases}
    for number in range(1, count + 1):
        for case, found in rounds.items():
            found.append(measure(case, number))
            shown = ", ".join(f"{report.show(value)} {name}" for name, value in found[-1].items())
            print(f"round {number}, {case}: {shown}", file=sys.stderr, flush=True)
    return rounds


def finish(step: str, origin: results.Origin, options: argparse.Namespace, rounds: Rounds) -> None:
    """Saves the rounds, and prints their medians."""
    kafka = {"kafka": kafka_version(), "kafka_jvm": KAFKA_JVM} if "kafka" in rounds else {}
    results.save_step(step, origin, vars(options) | kafka, rounds)
    names = list(next(iter(rounds.values()))[0])
    rows = [
        [case, *(report.median([figures[name] for figures in found]) if name in found[0] else "-" for name in names)]
        for case, found in rounds.items()
    ]
    print(report.heading(step))
    print(report.table([f"medians of {options.rounds}", *names], rows), flush=True)

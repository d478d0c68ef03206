"""Measures several systems in rounds, each round with all systems in turn, and compares the medians."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from bench.harness import report
from bench.harness.systems import System

Figures = dict[str, float | None]
# By the key of the system.
Rounds = dict[str, list[Figures]]


def in_turn(
    systems: Sequence[System], measure: Callable[..., Figures], options: argparse.Namespace, place: Path | None = None
) -> Rounds:
    """Calls ``measure(system, folder, options)`` with a new folder below ``place``, and removes the folder after it."""
    rounds: Rounds = {system.key: [] for system in systems}
    with tempfile.TemporaryDirectory(dir=place, prefix="logeion-bench-") as scratch:
        for number in range(options.rounds):
            for system in systems:
                folder = Path(scratch) / f"{system.key}-{number}"
                folder.mkdir()
                rounds[system.key].append(measure(system, folder, options))
                shutil.rmtree(folder, ignore_errors=True)
                print(f"round {number + 1} {system.key}: {rounds[system.key][-1]}", file=sys.stderr, flush=True)
    return rounds


def print_medians(corner: str, systems: Sequence[System], rounds: Rounds, names: Sequence[str]) -> None:
    print(report.table([corner, *names], [[system.title, *medians(rounds[system.key], names)] for system in systems]))


def print_ratios(systems: Sequence[System], rounds: Rounds, names: Sequence[str]) -> None:
    """Logeion's medians divided by those of each other system."""
    rows, titles = [], {system.key: system.title for system in systems}
    for system in systems:
        if system.rival_of in rounds:
            ours, theirs = medians(rounds[system.rival_of], names), medians(rounds[system.key], names)
            rows.append([f"{titles[system.rival_of]} / {system.title}", *map(report.ratio, ours, theirs)])
    if rows:
        print()
        print(report.table(["ours / theirs", *names], rows))


def medians(rounds: Sequence[Figures], names: Sequence[str]) -> list[float | None]:
    return [report.median([figures.get(name) for figures in rounds]) for name in names]

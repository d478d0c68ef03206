"""Numbers, tables and captions as the documents show them."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence

from bench.harness.results import Result

Results = dict[str, Result]
# Follows the commit of a stale result.
STALE = "†"
STALE_NOTE = f"{STALE} The product's code has changed since this commit."


def number(value: float) -> str:
    """Two significant digits below 100, and three from there on. Rounds differ by more than that."""
    rounded = float(f"{value:.{2 if value < 100 else 3}g}")
    return f"{rounded:,.{0 if rounded >= 10 else 1 if rounded >= 1 else 2}f}"


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    lines = [head, ["---", *["--:"] * (len(head) - 1)], *rows]
    return "\n".join(
        f"| {' | '.join(f'{cell:,}' if isinstance(cell, int) else str(cell) for cell in line)} |" for line in lines
    )


def distinct(texts: Iterable[str]) -> str:
    return " and ".join(dict.fromkeys(texts))


def wrap(*sentences: str) -> str:
    return textwrap.fill(" ".join(sentences), 120, break_on_hyphens=False)


def copy_mark(result: Result) -> str:
    """The mark of a stale result, for a row that does not show its commit."""
    return f" {STALE}" if result.origin.commit.endswith(STALE) else ""


def describe_machines(results: Iterable[Result]) -> list[str]:
    """One sentence, or a list with the commits that each machine has run."""
    commits: dict[str, set[str]] = {}
    for result in results:
        machine = "{cpu}, {cores} cores, {memory_gib} GiB, Python {python}".format(**result.origin.machine)
        commits.setdefault(machine, set()).add(result.origin.commit.removesuffix(STALE))
    if len(commits) <= 1:
        return [f"The machine: {machine}." for machine in commits]
    lines = (f"- {machine}: {', '.join(sorted(ran))}" for machine, ran in commits.items())
    return ["The machines, and the commits that each has run:", "\n".join(lines)]


def caption(results: Sequence[Result], *sentences: str, command: str = "", name_build: bool = True) -> str:
    """The command, commit and build of these results, and then the sentences."""
    origins = [result.origin for result in results]
    commits = distinct(origin.commit for origin in origins)
    build = f", {distinct(origin.build for origin in origins)} build" if name_build else ""
    return wrap(f"`{command or origins[0].command}` at commit {commits}{build}.", *sentences)

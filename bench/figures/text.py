"""Numbers, tables and captions as the documents show them."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence
from statistics import median

from bench.harness.results import Result

Results = dict[str, Result]


def number(value: float) -> str:
    """Two significant digits below 100, and three from there on. Rounds differ by more than that."""
    rounded = float(f"{value:.{2 if value < 100 else 3}g}")
    return f"{rounded:,.{0 if rounded >= 10 else 1 if rounded >= 1 else 2}f}"


def median_and_range(values: Sequence[float]) -> str:
    return f"{number(median(values))} ({number(min(values))} to {number(max(values))})" if values else "-"


def table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    lines = [head, ["---", *["--:"] * (len(head) - 1)], *rows]
    return "\n".join(
        f"| {' | '.join(f'{cell:,}' if isinstance(cell, int) else str(cell) for cell in line)} |" for line in lines
    )


def distinct(texts: Iterable[str]) -> str:
    return " and ".join(dict.fromkeys(texts))


def wrap(*sentences: str) -> str:
    return textwrap.fill(" ".join(sentences), 120, break_on_hyphens=False)


def describe_machines(results: Iterable[Result]) -> list[str]:
    form = "{cpu}, {cores} cores, {memory_gib} GiB, Python {python}"
    machines = sorted({form.format(**result.origin.machine) for result in results})
    return [wrap(f"The machine{'s' * (len(machines) > 1)}: {'; '.join(machines)}.")] if machines else []


def caption(results: Sequence[Result], *sentences: str, command: str = "", name_build: bool = True) -> str:
    """The command, commit and build of these results, and then the sentences."""
    origins = [result.origin for result in results]
    commits = distinct(origin.commit for origin in origins)
    build = f", {distinct(origin.build for origin in origins)} build" if name_build else ""
    return wrap(f"`{command or origins[0].command}` at commit {commits}{build}.", *sentences)

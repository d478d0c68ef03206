"""Numbers, tables and captions as the documents show them."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence

from bench.harness.results import Result

Results = dict[str, Result]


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


def machine(*results: Result) -> str:
    form = "{cpu}, {cores} cores, {memory_gib} GiB, Python {python}"
    return distinct(form.format(**result.origin.machine) for result in results)


def caption(results: Sequence[Result], *sentences: str, command: str = "") -> str:
    """The command, commit, build and machine of these results, and then the sentences."""
    origins = [result.origin for result in results]
    commits, builds = distinct(origin.commit for origin in origins), distinct(origin.build for origin in origins)
    first = f"`{command or origins[0].command}` at commit {commits}, {builds} build, on {machine(*results)}."
    return textwrap.fill(" ".join([first, *sentences]), 120, break_on_hyphens=False)

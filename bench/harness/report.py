"""Prints measurements as markdown tables, with the commit and the machine."""

from __future__ import annotations

import datetime
import os
import platform
import shutil
import statistics
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from logeion import builds
from tests.harness.tools import ROOT

CHANGED = "+changes"
# Runs and `make figures` write into these, and no figure depends on them.
NOT_CODE = ("bench/results", "docs", "*.md")


def machine() -> dict[str, Any]:
    """The machine on which the figures were measured, and the build of its nodes."""
    cpu = "unknown"
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            cpu = line.partition(":")[2].strip()
            break
    java = subprocess.getoutput("java -version").splitlines() if shutil.which("java") else []
    return {
        "cpu": cpu,
        "cores": os.cpu_count(),
        "memory_gib": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "build": builds.choose_build().name,
        "java": java[0] if java else None,
    }


def git(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["git", *arguments], capture_output=True, text=True, cwd=ROOT)


def changed_since(commit: str) -> bool:
    """Whether the code differs from this commit, or git cannot tell."""
    return bool(git("diff", "--quiet", commit, "--", ".", *(f":!{path}" for path in NOT_CODE)).returncode)


def commit() -> str:
    return git("rev-parse", "--short", "HEAD").stdout.strip() + (CHANGED if changed_since("HEAD") else "")


def table(head: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    """A markdown table with aligned columns, so that it is readable as plain text too."""
    cells = [[show(cell) for cell in row] for row in [head, *rows]]
    widths = [max(len(row[i]) for row in cells) for i in range(len(head))]

    def line(row: Sequence[str]) -> str:
        padded = [
            cell.ljust(width) if i == 0 else cell.rjust(width)
            for i, (cell, width) in enumerate(zip(row, widths, strict=True))
        ]
        return "| " + " | ".join(padded) + " |"

    rule = (
        "| " + " | ".join("-" * width if i == 0 else "-" * (width - 1) + ":" for i, width in enumerate(widths)) + " |"
    )
    return "\n".join([line(cells[0]), rule, *map(line, cells[1:])])


def show(value: object) -> str:
    if value is None:
        return "-"
    if not isinstance(value, float):
        return str(value)
    if value >= 100:
        return f"{value:.0f}"
    return f"{value:.2f}" if value >= 0.1 or value == 0 else f"{value:.3f}"


def median(values: Sequence[float | None]) -> float | None:
    kept = [value for value in values if value is not None]
    return statistics.median(kept) if kept else None


def ratio(ours: float | None, theirs: float | None) -> float | None:
    """Logeion's figure divided by the other system's; None unless both were measured."""
    return ours / theirs if ours is not None and theirs else None


def build() -> str:
    """What a benchmark measures in its own process is always plain Python."""
    return f"build: {builds.choose_build()} in nodes, plain in this process"


def heading(title: str) -> str:
    about = machine()
    return (
        f"### {title}\n\n{datetime.date.today().isoformat()}, commit {commit()}, {about['cpu']}, "
        f"{about['cores']} cores, {about['memory_gib']} GiB, Linux {about['kernel']}, Python {about['python']}, "
        f"{about['java'] or 'no Java'}, {build()}\n"
    )

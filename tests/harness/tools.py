"""Outside tools that some tests need (kcat, node, a JDK, root): absent, the test is skipped and says why.

With LOGEION_REQUIRE_ALL=1, as in `.ci/run`, such a skip is a failure (see skips.py).
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NoReturn, TypeVar

import pytest

A, B = TypeVar("A"), TypeVar("B")
ROOT = Path(__file__).resolve().parents[2]
TOOLS = ROOT / ".tools"
# The environment in which nodes use nothing that only Linux has, and would not find it either.
AS_ON_A_MAC = {
    "LOGEION_PORTABLE": "1",
    "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT / "tests/mac"), os.environ.get("PYTHONPATH")))),
}
# Where every case would take minutes and one more finds little, a run takes a fixed share: this runs them all.
EVERY_CASE = os.environ.get("LOGEION_EVERY_CASE") == "1"


def pairs(rows: Iterable[A], columns: Sequence[B]) -> list[tuple[A, B]]:
    """Each row with one of the columns, which take turns; or every pair."""
    if EVERY_CASE:
        return [(row, column) for row in rows for column in columns]
    return [(row, columns[number % len(columns)]) for number, row in enumerate(rows)]


def missing(reason: str) -> NoReturn:
    """Skip this test for a reason that a person can act on."""
    pytest.skip(reason)


def require_tool(command: str, try_: str) -> str:
    """The path of a command, or a skip that says how to get it: `require_tool("kcat", "apt-get install kcat")`."""
    found = shutil.which(command)
    if found is None:
        missing(f"{command} is not installed; try: {try_}")
    return found


def require_file(path: Path, try_: str) -> Path:
    """A file that a make target fetches, or a skip that names the target."""
    if not path.exists():
        missing(f"{path} is not there; try: {try_}")
    return path


def require_root() -> None:
    if os.geteuid() != 0:
        missing("needs root; try: sudo make test")

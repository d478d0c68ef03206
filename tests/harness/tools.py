"""Outside tools that some tests need (kcat, node, a JDK, root): absent, the test is skipped and says why.

With LOGEION_REQUIRE_ALL=1, as in `.ci/run`, such a skip is a failure (see skips.py).
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Container, Iterable
from pathlib import Path
from typing import NoReturn

import pytest

ROOT = Path(__file__).resolve().parents[2]
TOOLS = ROOT / ".tools"
# The environment in which nodes use nothing that only Linux has, and would not find it either.
AS_ON_A_MAC = {
    "LOGEION_PORTABLE": "1",
    "PYTHONPATH": os.pathsep.join(filter(None, (str(ROOT / "tests/mac"), os.environ.get("PYTHONPATH")))),
}
# Whether the test that runs now is one of `make test`. tests/tiers.py sets it.
in_first_tier = False


def _only_in_second_tier(what: object) -> None:
    assert not in_first_tier, f"`make test` must not need {what}: mark this test with pytest.mark.second_tier"


def marked(mark: pytest.MarkDecorator, values: Iterable[str], *, but: Container[str]) -> list[object]:
    """The parameters of a test, of which all ``but`` some belong to the tier ``mark``."""
    return [value if value in but else pytest.param(value, marks=mark) for value in values]


def missing(reason: str) -> NoReturn:
    """Skip this test for a reason that a person can act on."""
    pytest.skip(reason)


def require_tool(command: str, try_: str) -> str:
    """The path of a command, or a skip that says how to get it: `require_tool("kcat", "apt-get install kcat")`."""
    _only_in_second_tier(command)
    found = shutil.which(command)
    if found is None:
        missing(f"{command} is not installed; try: {try_}")
    return found


def require_file(path: Path, try_: str) -> Path:
    """A file that a make target fetches, or a skip that names the target."""
    _only_in_second_tier(path)
    if not path.exists():
        missing(f"{path} is not there; try: {try_}")
    return path


def require_commit(commit: str) -> None:
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True).returncode:
        missing(f"this clone has no commit {commit}; try: git fetch --unshallow")


def require_root() -> None:
    _only_in_second_tier("root")
    if os.geteuid() != 0:
        missing("needs root; try: sudo make test-all")

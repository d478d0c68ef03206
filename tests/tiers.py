"""The three tiers of tests, which markers choose.

- No marker: `make test`. It covers every part within six minutes on 2 cores, without root or further tools.
- ``second_tier``: needs root or a tool, or takes seconds. CI runs it too.
- ``release``: a long run, or the rest of a matrix. `make release-check` runs it.
  CI keeps a short test of the same guarantee.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.harness import tools

FIRST_TIER = "not second_tier and not release"
MARKS_THE_FILE = re.compile(rb"^pytestmark = .*pytest\.mark\.(second_tier|release)\b", re.MULTILINE)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The first tier does not import the files that are wholly in another: each worker would spend seconds."""
    if config.option.markexpr != FIRST_TIER or not collection_path.match("test_*.py"):
        return None
    return bool(MARKS_THE_FILE.search(collection_path.read_bytes())) or None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    tools.in_first_tier = not (item.get_closest_marker("second_tier") or item.get_closest_marker("release"))

"""The three tiers of tests, which markers choose.

- No marker: `make test`. It covers every part within four minutes on 2 cores, without root or further tools.
- ``second_tier``: needs root or a tool, or takes seconds. CI runs it too.
- ``release``: a long run, or the rest of a matrix. `make release-check` runs it.
  CI keeps a short test of the same guarantee.

``sparse(TIER)`` keeps enough cases of a matrix to have each value of each parameter, and moves the others to that tier.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Hashable
from pathlib import Path
from types import FunctionType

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
def pytest_pycollect_makeitem(collector: pytest.Collector, obj: object) -> list[pytest.Item] | None:
    """Nor does it make the thousands of cases of functions that are wholly in another."""
    if collector.config.option.markexpr != FIRST_TIER or not isinstance(obj, FunctionType):
        return None
    return [] if {"second_tier", "release"} & {mark.name for mark in getattr(obj, "pytestmark", ())} else None


def choose_cover(cases: list[set[Hashable]]) -> set[int]:
    """The indexes of few cases that together have all values. Values that must repeat take turns."""
    missing, uses, chosen = set().union(*cases), Counter[Hashable](), set()
    while missing:
        best = max(cases, key=lambda case: (len(case & missing), -sum(uses[value] for value in case)))
        chosen.add(cases.index(best))
        uses.update(best)
        missing -= best
    return chosen


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    matrices = defaultdict(list)
    for item in items:
        if (sparse := item.get_closest_marker("sparse")) and not item.get_closest_marker(*sparse.args):
            matrices[item.function, *sparse.args].append(item)
    for (_, tier), matrix in matrices.items():
        kept = choose_cover([{(name, repr(value)) for name, value in item.callspec.params.items()} for item in matrix])
        for index in set(range(len(matrix))) - kept:
            matrix[index].add_marker(tier)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    tools.in_first_tier = not (item.get_closest_marker("second_tier") or item.get_closest_marker("release"))

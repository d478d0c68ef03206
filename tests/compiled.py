"""`pytest -p tests.compiled` runs the compiled build in pytest's own process, and requires it of the nodes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from logeion import builds

SIMULATOR = Path(__file__).with_name("sim")

os.environ[builds.VARIABLE] = "compiled"
try:
    builds.load()
except builds.BuildError as error:
    raise pytest.UsageError(f"{error}; try: make compile") from None


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    return collection_path.is_relative_to(SIMULATOR) or None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("plain_build")])
    items[:] = [item for item in items if not item.get_closest_marker("plain_build")]

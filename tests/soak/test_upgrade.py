"""A cluster of each release is upgraded node by node under load."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.tools import require_commit
from tests.soak.upgrade import upgrade

pytestmark = pytest.mark.release


@pytest.mark.timeout(900)
@pytest.mark.parametrize("commit", ["243cca4", "a7d2373", "c6cf3d73", "c1e7f95c", "302745f6", "a1b0f48c", "52b955ff"])
def test_an_upgrade_under_load_loses_nothing(tmp_path: Path, commit: str) -> None:
    require_commit(commit)
    # The command's rate takes both cores, and other tests run beside this one.
    assert upgrade(tmp_path, commit, per_second=100.0)


@pytest.mark.timeout(900)
def test_a_wheel_that_is_installed_over_running_nodes_harms_nothing(tmp_path: Path) -> None:
    assert upgrade(tmp_path, "", per_second=100.0)

"""Under load, a cluster of the previous release is upgraded node by node, and an older one by a full stop."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.tools import require_commit
from tests.soak.installed import build_wheel
from tests.soak.upgrade import FIRST_RELEASE, PREVIOUS_RELEASE, roll_back, upgrade, upgrade_by_full_stop

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel of this checkout."""
    return build_wheel(tmp_path_factory.mktemp("wheel") / "own")


@pytest.mark.timeout(900)
def test_an_upgrade_under_load_loses_nothing(tmp_path: Path, wheel: Path) -> None:
    require_commit(PREVIOUS_RELEASE)
    # The command's rate takes both cores, and other tests run beside this one.
    assert upgrade(tmp_path, PREVIOUS_RELEASE, wheel, per_second=100.0)


@pytest.mark.timeout(900)
def test_the_first_release_is_refused_beside_new_nodes_and_loses_nothing_in_a_full_stop(
    tmp_path: Path, wheel: Path
) -> None:
    require_commit(FIRST_RELEASE)
    assert upgrade_by_full_stop(tmp_path, FIRST_RELEASE, wheel)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("retention_days", [None, 90])
def test_an_upgrade_and_a_roll_back_delete_nothing_that_the_previous_release_keeps(
    tmp_path: Path, wheel: Path, retention_days: int | None
) -> None:
    require_commit(PREVIOUS_RELEASE)
    assert roll_back(tmp_path, wheel, retention_days)


@pytest.mark.timeout(900)
def test_a_wheel_that_is_installed_over_running_nodes_harms_nothing(tmp_path: Path, wheel: Path) -> None:
    assert upgrade(tmp_path, "", wheel, per_second=100.0)

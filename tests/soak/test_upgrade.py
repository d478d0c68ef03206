"""A cluster of each release is upgraded node by node under load."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.tools import require_commit
from tests.soak.installed import build_wheel, installed, manual_steps
from tests.soak.upgrade import PREVIOUS_RELEASE, check_late_code, roll_back, upgrade

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel of this checkout."""
    return build_wheel(tmp_path_factory.mktemp("wheel") / "own")


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "commit", ["243cca4", "a7d2373", "c6cf3d73", "c1e7f95c", "302745f6", "a1b0f48c", "52b955ff", "bfd45211"]
)
def test_an_upgrade_under_load_loses_nothing(tmp_path: Path, commit: str, wheel: Path) -> None:
    require_commit(commit)
    # The command's rate takes both cores, and other tests run beside this one.
    assert upgrade(tmp_path, commit, wheel, per_second=100.0)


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


@pytest.mark.timeout(900)
def test_an_old_node_whose_files_were_replaced_is_restarted_by_the_manual(tmp_path: Path, wheel: Path) -> None:
    require_commit("52b955ff")
    (command,) = manual_steps("If you have installed over old nodes")
    with installed(tmp_path, build_wheel(tmp_path / "earlier", "52b955ff"), "", 1, registry=False) as cluster:
        cluster.put_wheel(1, wheel)
        cluster.run_shell(1, "venv/bin/pip install logeion-*.whl")
        cluster.run_shell(1, f"{command} --yes -b {cluster.bootstrap}")
        cluster.commands[1].must_get_ready()
        check_late_code(cluster, 1, wheel)

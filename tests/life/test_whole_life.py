"""One secured cluster with everything that Logeion stores (parts.py), through all that can happen to it (steps.py)."""

from __future__ import annotations

import pytest

from tests.harness.hosts import sandbox
from tests.harness.tools import require_commit
from tests.life.steps import EARLIER

pytestmark = pytest.mark.release


@pytest.mark.timeout(900)
def test_everything_survives_upgrade_power_cut_replacement_recovery_and_restore(tmp_path):
    require_commit(EARLIER)
    if obstacle := sandbox.obstacle():
        pytest.skip(obstacle)
    assert sandbox.enter(tmp_path, "tests.life.steps") == 0, f"the hosts' logs are {tmp_path}/host-*/log"
    assert sandbox.left_behind(tmp_path) == []

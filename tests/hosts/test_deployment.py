"""Three hosts, each with its own network: deploy, produce, cut one off, heal, kill one, rejoin; nothing is lost."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.hosts import sandbox
from tests.hosts import deployment

pytestmark = pytest.mark.second_tier


@pytest.mark.timeout(600)
@pytest.mark.parametrize("scenario", deployment.SCENARIOS)
def test_three_hosts_with_networks_of_their_own(tmp_path: Path, scenario: str) -> None:
    if obstacle := sandbox.obstacle(only_network=True):
        pytest.skip(obstacle)
    assert sandbox.enter(tmp_path, deployment.__name__, scenario) == 0

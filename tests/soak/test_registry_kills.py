"""A slice of ``make registry-kills``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.soak.registry_kills import VICTIMS, run

pytestmark = pytest.mark.release


@pytest.mark.timeout(300)
def test_no_registration_is_lost_through_a_kill_of_each_kind(tmp_path: Path) -> None:
    result = run(tmp_path, list(VICTIMS), seed=1, only_kills=True)
    assert result["valid"] is True, result
    assert result["answered registrations"] and result["permanent deletes"], result

"""A slice of ``make queue-kills``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.soak.queue_kills import VICTIMS, run

pytestmark = pytest.mark.release


@pytest.mark.timeout(300)
def test_all_jobs_end_rightly_through_a_kill_of_each_kind(tmp_path: Path) -> None:
    result = run(tmp_path, list(VICTIMS), seed=1)
    assert result["valid"] is True and result.get("jobs taken in bursts"), result
    assert all(result.get(count) for count in ("accepted", "rejected", "exhausted", "pairs of locks compared")), result

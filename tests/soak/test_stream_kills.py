"""A slice of ``make stream-kills``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.loads.stream_instance import COMMIT_POINTS
from tests.soak.stream_kills import AWAY, INSTANCE, VICTIMS, run

pytestmark = pytest.mark.release


@pytest.mark.timeout(400)
def test_outputs_and_tables_equal_those_of_an_undisturbed_run_after_a_kill_at_each_point(tmp_path: Path) -> None:
    result = run(tmp_path, [INSTANCE] * 3 + [victim for victim in VICTIMS if victim != AWAY], seed=1)
    assert result["valid"] is True, result
    assert all(set(kills) >= set(COMMIT_POINTS) for kills in result["kills at each point"].values()), result
    assert len(result["compared"]) == 16 and all(result["compared"].values()), result


@pytest.mark.timeout(400)
def test_the_judge_finds_files_that_were_written_before_their_commit(tmp_path: Path) -> None:
    result = run(tmp_path, [INSTANCE], seed=1, planted=True)
    assert any(anomaly.startswith("topic: bills") for anomaly in result["anomalies"]), result

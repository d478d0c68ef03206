"""A slice of ``make transaction-kills``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.soak.transaction_kills import VICTIMS, run

pytestmark = pytest.mark.second_tier


@pytest.mark.timeout(300)
def test_transactions_stay_whole_through_a_kill_of_each_kind(tmp_path: Path) -> None:
    result = run(tmp_path, list(VICTIMS), seed=1)
    assert result["valid"] is True, result
    assert result["records_read"] >= 40

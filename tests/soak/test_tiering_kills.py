"""A slice of ``make tiering-kills``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.peers import KAFKA_LIBS
from tests.harness.tools import require_file, require_tool
from tests.soak.tiering_kills import VICTIMS, run

pytestmark = pytest.mark.release


@pytest.mark.timeout(600)
def test_each_record_is_read_once_from_both_tiers_after_a_kill_of_each_kind(tmp_path: Path) -> None:
    require_tool("javac", "apt-get install default-jdk-headless")
    require_file(KAFKA_LIBS, "make tools")
    result = run(tmp_path, list(VICTIMS), seed=1)
    assert result["valid"] is True, result
    assert result["skips to the remote end"] and result["replays"], result
    assert result["records, read_uncommitted"] > result["records, read_committed"] > 0, result

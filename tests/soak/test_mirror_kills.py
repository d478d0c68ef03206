"""A slice of ``make mirror-kills``."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mirror.sources import SOURCES
from tests.soak.mirror_kills import VICTIMS, run

pytestmark = pytest.mark.release


@pytest.mark.timeout(600)
@pytest.mark.parametrize("source", SOURCES)
def test_a_copy_equals_its_source_after_a_kill_of_each_kind(tmp_path: Path, source: str) -> None:
    result = run(tmp_path, list(VICTIMS), seed=1, source=source)
    assert result["restarts of the source"] and result["records compared, read_committed"], result

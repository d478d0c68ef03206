"""A slice of ``make database-kills``."""

from __future__ import annotations

import pytest

from tests.harness.databases import SERVERS
from tests.soak.database_kills import VICTIMS, run

pytestmark = pytest.mark.release


@pytest.mark.timeout(600)
@pytest.mark.parametrize("server", SERVERS)
def test_likes_are_exact_after_a_kill_of_each_kind(tmp_path, server):
    result = run(tmp_path, list(VICTIMS) * 2, 1, server)
    assert result["valid"] is True and result["answered votes"], result

"""Each row of `bench.width` runs, at a size that measures nothing."""

from __future__ import annotations

import pytest

from bench.figures.width import OURS
from bench.width.rows import ROWS, measure_row
from tests.harness.tools import marked, require_tool

pytestmark = pytest.mark.second_tier


@pytest.mark.parametrize("name", marked(pytest.mark.release, ROWS, but=["all-bad"]))
def test_both_sides_do_the_whole_work(name):
    require_tool("kcat", "apt-get install kcat")
    sides = measure_row(ROWS[name], ["large"], rounds=1, scale=0.005).rounds["large"]
    assert OURS in sides and len(sides) > 1

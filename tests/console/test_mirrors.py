"""A mirror in the metrics, in ``top`` and in Chromium."""

from __future__ import annotations

import re

import httpx
import pytest
from playwright.sync_api import expect

from logeion.wire.mirrors import COPYING, DELETED
from tests.console.pages import row, watched
from tests.harness.browser import address, chromium
from tests.harness.command import run_logeion
from tests.harness.mirror_pairs import paired
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


@pytest.fixture
def pair(tmp_path):
    with paired(tmp_path) as started:
        yield started


def test_metrics_top_and_console_show_the_lag_and_the_cause_of_a_stop(pair):
    pair.mirrored("shown", 2)
    pair.stop("shown")
    samples = {
        'logeion_mirror_lag{mirror="shown",topic="shown",partition="0"} 3',
        'logeion_mirror_end_offset{mirror="shown",topic="shown",partition="0"} 1',
        'logeion_mirror_partitions{mirror="shown",state="stopped"} 1',
        'logeion_mirror_partitions{mirror="shown",state="copying"} 1',
        'logeion_mirror_problems{mirror="shown"} 0',
    }
    with httpx.Client(base_url=address(pair.target), timeout=30) as http:
        until(lambda: http.get("/api/overview").json()["mirror_stops"], 60, pause_s=0.05)
        # Once the stop is stored, the lag is unknown until the ends are read again.
        pair.shows("shown", [(DELETED, 1, 3), (COPYING, 1, 0)])
        until(lambda: samples <= set(http.get("/metrics/cluster").text.splitlines()), 60, pause_s=0.05)
        assert http.get("/api/mirror?name=nothing").status_code == 404
    top = run_logeion("top", "--interval", "0.5s", "-b", pair.target.bootstrap)
    assert re.search(r"shown +1/2 +3 .*1 stopped; shown-0", top.stdout), top

    with chromium() as browser, watched(browser, address(pair.target)) as page:
        page.goto("/")
        expect(page.locator("#page")).to_contain_text("Mirror shown has stopped")
        page.locator("nav").get_by_text("Mirrors").click()
        row(page, "1 stopped").get_by_text("shown").click()
        expect(row(page, "shown-0")).to_contain_text("The source deleted offsets 1 to 2")
        expect(row(page, "shown-1")).to_contain_text("copying")
        pair.admin.promote_mirror("shown", force=True)
        expect(page.locator("#page")).to_contain_text("is promoted, and its topics are writable")

"""The console's pages of programs, in Chromium, against real nodes and a real runner."""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.console.pages import click, row, watched
from tests.harness.browser import address, chromium, running
from tests.harness.jobs import running_job

pytestmark = pytest.mark.second_tier

# Instance 1 says that another start cannot help.
HALF = ["sh", "-c", 'test "$LOGEION_INSTANCE" = billing.here.1 && exit 78; exec sleep 3600']


def test_a_failed_instance_is_found_from_a_node_that_does_not_lead_the_reports(tmp_path: Path) -> None:
    with (
        running(tmp_path / "nodes", nodes=2) as nodes,
        running_job(tmp_path, nodes.bootstrap, "billing", HALF, "-n2") as runner,
        chromium() as browser,
    ):
        pid = runner.instance(0, "running").pid
        with watched(browser, address(nodes, 3 - nodes.leader("_job-status.billing", 0))) as page:
            page.goto("/")
            click(page, "Programs")
            expect(row(page, "degraded")).to_contain_text("1 of 2")
            click(page, "billing")
            expect(row(page, "billing.here.0")).to_contain_text(f"running{pid}")
            expect(row(page, "failed")).to_contain_text("exited with 78")
            page.goto("/#/jobs?match=other")
            expect(page.locator("main")).to_contain_text("No program has this in its name.")

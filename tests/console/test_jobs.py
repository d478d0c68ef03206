"""The console's pages of programs, in Chromium, against real nodes and a real runner."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.console.pages import click, control, fill, log_in, row, submit, watched
from tests.console.users import PASSWORD, WITHIN_S, with_users
from tests.harness.browser import address, chromium, running
from tests.harness.jobs import running_job
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

# Instance 1 says that another start cannot help.
HALF = ["sh", "-c", 'test "$LOGEION_INSTANCE" = billing.here.1 && exit 78; exec sleep 3600']
FIGURES = '{"in_per_s": 1500, "lag": 4321, "handler_ms": 2.5, "late": 6, "restoring": 7}'
MEASURED = ["sh", "-c", f"while echo 'figures 1 {FIGURES}' > $LOGEION_PROGRESS; do sleep 1; done"]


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
            expect(page.locator("main")).to_contain_text("No program has this name or state.")


@pytest.mark.release
def test_each_order_needs_its_right_and_reaches_the_runner(tmp_path: Path) -> None:
    with (
        with_users(tmp_path / "nodes", nodes=1) as users,
        running_job(tmp_path, users.nodes.bootstrap, "billing", MEASURED, "--max-instances=2", host="a") as other,
        running_job(tmp_path, users.nodes.bootstrap, "billing", MEASURED, "--max-instances=2", host="b") as runner,
        chromium() as browser,
        watched(browser, address(users.nodes)) as operator,
        watched(browser, address(users.nodes)) as viewer,
    ):
        sees, orders = ("read", "topic", "_job-status.billing"), ("write", "topic", "_job-orders.billing")
        users.add("operator", sees, orders)
        users.add("viewer", sees, ("write", "topic", "_job-orders.other"))
        users.add("blind", orders)
        for user, page in (("operator", operator), ("viewer", viewer)):
            page.goto("/#/job?name=billing")
            log_in(page, user, PASSWORD)
            for host in "ab":
                expect(row(page, f"billing.{host}.0")).to_contain_text(re.compile(r"1\.5K.*4,321.*2\.5 ms\d+7"))
        http, blind = users.log_in("operator"), users.log_in("blind")

        def refused(verb: str, **body: object) -> int:
            return http.post(f"/api/job/{verb}", json={"name": "billing"} | body).status_code

        def order(verb: str, fields: dict[str, str], arguments: str = "") -> None:
            click(operator, verb)
            fill(operator, fields)
            command = f"logeion program {verb.lower()} billing{arguments} -b"
            expect(operator.locator("pre.command")).to_contain_text(command)
            expect(control(viewer, verb)).to_have_count(0)
            # The filled form is sent with the viewer's login first.
            own = operator.evaluate("sessionStorage.token")
            operator.evaluate("token => sessionStorage.token = token", viewer.evaluate("sessionStorage.token"))
            with operator.expect_response(lambda response: response.request.method == "POST") as answer:
                submit(operator)
            expect(operator.locator("dialog .notice.bad")).to_contain_text("_job-orders.billing")
            assert answer.value.status == 403
            assert blind.post(answer.value.url, json=answer.value.request.post_data_json).status_code == 403
            operator.evaluate("token => sessionStorage.token = token", own)
            submit(operator)
            expect(operator.locator("dialog")).to_be_hidden()

        kept, replaced = other.instance(0).pid, runner.instance(0).pid
        order("Restart", {"Host": "b"}, " --host b")
        until(lambda: runner.instance(0).pid != replaced, WITHIN_S, runner.log_tail)
        order("Scale", {"Instances on each host": "2"}, " 2")
        assert runner.instance(1) and other.instance(1) and other.instance(0).pid == kept
        assert [refused("scale", instances=0), refused("scale", instances=3)] == [400, 400]
        assert [refused("restart", host="c"), refused("pause", name="a.b")] == [409, 400]
        assert users.with_token().post("/api/job/pause", json={"name": "other"}).status_code == 404
        order("Pause", {})
        expect(row(viewer, "billing.b.0")).to_contain_text("paused")
        assert refused("restart", host="b") == 409
        order("Resume", {})
        runner.instance(0)
        keys = [record.key for record in users.nodes.records("_job-orders.billing")]
        assert keys == [b"restart/b", b"scale", b"pause", b"pause"]

"""What screens and alerts say in each story, and the limits of the watch."""

import json
import re
import subprocess

import pytest

from logeion.actors.group_index import watch
from logeion.actors.node.monitor.events.rebalances import SETTLED_MS, find_rebalance_loops
from logeion.admin_api.shapes import Event
from logeion.cli.generate import prometheus
from logeion.progress.figures import GROUP_FIGURES
from logeion.progress.findings import find_group_problems
from tests.harness.tools import require_tool
from tests.progress.stories import DAY, HOUR, MINUTE, STEP_S, STORIES, Story, play


@pytest.mark.second_tier
@pytest.mark.parametrize("name", STORIES)
def test_screens_show_only_the_findings_of_the_story(name):
    assert play(name).kinds == STORIES[name][1]


@pytest.mark.parametrize("seconds", range(2 * STEP_S, MINUTE + 1, STEP_S))
def test_an_open_viewer_is_not_overdue_in_its_first_seconds_either(seconds):
    story = Story()
    story.committed, story.poll_ms = {}, DAY * 1000
    story.run(MINUTE - seconds, write=(0, 0))
    story.join()
    story.fetch(0, 0)
    story.run(seconds)
    assert story.verdicts and not any(map(GROUP_FIGURES["overdue_seconds"], story.verdicts))


def make_rule_test(name, story, alerts, ended_at):
    """A test for promtool: just these alerts have ever fired, they fire at ``ended_at``, and none fires at last."""
    minutes = story.now // MINUTE

    def format_values(values):
        return " ".join(values.get(at, "stale" if at - 1 in values else "_") for at in range(minutes + 1))

    firing = 'ALERTS{alertstate="firing"}'
    queries = [(f"max_over_time({firing}[9d])", story.now, alerts), (firing, ended_at, alerts), (firing, story.now, ())]
    checks = [
        {
            "expr": f"group by (alertname) ({query})",
            "eval_time": f"{at // MINUTE}m",
            "exp_samples": [{"labels": f'{{alertname="Logeion{alert}"}}', "value": 1} for alert in expected],
        }
        for query, at, expected in queries
    ]
    given = [{"series": series, "values": format_values(values)} for series, values in story.series.items()]
    return {"name": name, "interval": "1m", "input_series": given, "promql_expr_test": checks}


@pytest.mark.second_tier
@pytest.mark.parametrize("is_short", [True, pytest.param(False, marks=pytest.mark.release)])
def test_prometheus_raises_only_the_alerts_of_each_story_and_ends_them_after_the_cure(tmp_path, monkeypatch, is_short):
    """The short run has one story for each set of alerts."""
    names = {frozenset(alerts): name for name, (_, _, alerts) in STORIES.items()}.values() if is_short else STORIES
    ours = [alert for alert in prometheus.ALERTS["warning"] if alert[0].startswith(("Group", "Queue"))]
    monkeypatch.setattr(prometheus, "ALERTS", {"warning": ours})
    tests = []
    for name in names:
        story, alerts = play(name, scraped=True), STORIES[name][2]
        ended_at = story.now
        if alerts:
            story.open_at, story.dying = None, 0
            story.committed = {number: min(offset, story.ends[number]) for number, offset in story.committed.items()}
            story.serve(HOUR + 7 * MINUTE if alerts & {"GroupMissedRecords", "GroupSkippedRecords"} else 25 * MINUTE)
            assert not story.findings
        tests.append(make_rule_test(name, story, alerts, ended_at))
    queue = Story()
    queue.now = HOUR + 10 * MINUTE
    queue.series = {'logeion_queue_deleted_records_total{group="q"}': dict(enumerate("00" + "5" * 70))}
    tests.append(make_rule_test("a queue loses jobs", queue, ["QueueMissedJobs"], 3 * MINUTE))
    queue.series['logeion_queue_retired{group="q"}'] = dict(enumerate("1" * 72))
    tests.append(make_rule_test("a forgotten queue loses jobs", queue, [], 3 * MINUTE))
    (tmp_path / "rules.yml").write_text(prometheus.render_alert_rules())
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
    promtool = require_tool("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", "test.yml"], cwd=tmp_path, check=True)


def test_throwaway_groups_displace_no_service_and_groups_that_ran_once_are_forgotten_after_a_week(monkeypatch):
    story = Story()
    story.serve(MINUTE)
    story.leave()
    story.run(MINUTE)
    monkeypatch.setattr(watch, "EMPTY_GROUPS_MAX", 20)
    for number in range(50):
        story.watch.watch_group(f"throwaway-{number}")
    story.run(2 * MINUTE)
    assert len(story.watch.groups) == 20 and "g" in story.watch.groups
    assert story.watch.count_active_groups_and_partitions(story.now) == 0
    story.now += int(watch.EMPTY_S)
    story.run(MINUTE)
    assert not story.watch.groups


@pytest.mark.parametrize(
    ("retention_days", "used_days", "ends_days"), [(1, 0, 14), (-1, 0, 14), (10, 0, 20), (7, 90, 90)]
)
def test_the_findings_of_an_absent_group_end_and_return_with_it(retention_days, used_days, ends_days):
    story = Story(scraped=True)
    story.retention_ms = max(-1, retention_days * DAY * 1000)
    story.serve(HOUR // 2)
    story.now += used_days * DAY
    story.serve(MINUTE)
    story.leave()
    story.run(2 * MINUTE)
    story.start = story.ends[0]
    story.now += ends_days * DAY - HOUR
    story.run(MINUTE)
    assert {"no_consumer", "deleted_unread"} <= {finding.kind for finding in story.findings}
    assert story.watch.list_notable_groups(story.now) and story.watch.has_stake("g")

    story.now += 2 * HOUR
    story.start, story.reports = story.ends[0], []
    story.series.clear()
    story.run(2 * MINUTE)
    assert not (story.findings or story.reports or find_group_problems("g", story.verdicts, described=True))
    assert not [name for name in story.series if re.search("missed|at_risk|absent|overdue", name)]
    assert not story.watch.list_notable_groups(story.now) and not story.watch.has_stake("g")

    story.serve(MINUTE)
    assert [finding.kind for finding in story.findings] == ["deleted_unread"]


def test_a_trim_is_noticed_at_once_although_the_group_rests():
    story = Story()
    story.run(2 * MINUTE)
    for start in (10, 20, 30):
        story.start = start
        story.run(STEP_S)
        assert story.watch.with_progress_history(story.positions(), story.now).histories[0][2].missed == start


def test_a_group_that_was_not_watched_reports_its_loss_when_it_returns():
    story = Story()
    story.watch.groups.clear()
    story.start, story.ends = 40, [50, 50]
    story.watch.watch_group("g", story.positions())
    story.serve(MINUTE)
    assert story.missed == [80]


def find_rebalancing(history, now_ms=0, reason=""):
    """In the history, +a means that the member a joins, and -a that it leaves. All have the same client id."""
    causes, fields = {"+": "joined", "-": "left"}, {"group": "g", "client": "app", "host": "h", "reason": reason}
    events = [
        Event(0, 1, "info", "", "", fields | {"cause": causes[sign], "member": member})
        for sign, member in history.split()
    ]
    return [finding.name for finding in find_rebalance_loops(events, now_ms)]


def test_orderly_restarts_are_no_loop_unless_they_go_on_and_on():
    histories = (" ".join(f"+{member} -{member}" for member in range(count)) for count in (9, 10))
    assert [find_rebalancing(history, reason="the consumer was closed") for history in histories] == [[], ["g"]]


def test_a_client_that_keeps_dropping_out_is_found_and_a_rolling_deploy_is_not():
    assert find_rebalancing("+a -a +b -b +c -c") == ["g"]
    assert find_rebalancing("+a -a +b -b +c -c", SETTLED_MS) == []
    assert find_rebalancing("+a +b +c +d -a +e -b +f -c +g -d +h") == []

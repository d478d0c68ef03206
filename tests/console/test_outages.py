"""The generated alerts and dashboard while nodes are down. promtool evaluates them, one sample a minute."""

import json
import re
import subprocess

import pytest
import yaml

from logeion.cli.generate import grafana, prometheus
from tests.console.dashboards import queries
from tests.harness.in_process import run
from tests.harness.tools import require_tool

CONTROLLER, MANAGER = "kafka_controller_kafkacontroller", "kafka_server_replicamanager"
# Nodes go down at the first minute, and return at the second. The third is the last.
DOWN, BACK, END = 6, 13, 26
FIRING = 'ALERTS{alertstate="firing"}'


def list_cluster_targets(nodes):
    config = yaml.safe_load(prometheus.render_scrape_config([f"n{node}:9644" for node in range(1, nodes + 1)]))
    return [int(target[1]) for target in config["scrape_configs"][1]["static_configs"][0]["targets"]]


def scrape(down, *, vanish=False):
    """Three nodes with a lost record, a stopped mirror and a group that has missed records. Pods ``vanish``."""
    series = {}
    for minute in range(END + 1):
        away = down if DOWN <= minute < BACK else ()
        alive = [node for node in (1, 2, 3) if node not in away]
        # The figures of the cluster are missing for a while when leaders move.
        moving = minute in (DOWN, BACK + 5)
        for node in (1, 2, 3):
            active = len(alive) > 1 and node == alive[0] and not moving
            pages = {
                "logeion": {
                    f"{CONTROLLER}_activecontrollercount{{": int(active),
                    f"{CONTROLLER}_activebrokercount{{": active * len(alive),
                    f"{CONTROLLER}_fencedbrokercount{{": active * len(away),
                    f"{CONTROLLER}_offlinepartitionscount{{": 0,
                    f"{MANAGER}_underminisrpartitioncount{{": 0,
                    f"{MANAGER}_partitionswithlatetransactionscount{{": 0,
                    f"{MANAGER}_underreplicatedpartitions{{": 4 * len(away),
                    "logeion_unacknowledged_losses{": int(active),
                }
            }
            if node in list_cluster_targets(3):
                pages["logeion-cluster"] = {
                    'logeion_mirror_partitions{mirror="m",state="stopped",': int(not moving),
                    'logeion_consumergroup_missed_offsets{consumergroup="g",topic="t",partition="0",': 9 * (not moving),
                }
            for job, page in pages.items():
                given = {"up{": 1, **page} if node in alive else {} if vanish else {"up{": 0}
                for name, value in given.items():
                    labels = f'job="{job}/shop/kafka",instance="kafka-{node}",pod="kafka-{node}"'
                    series.setdefault(f"{name}{labels}}}", {})[minute] = value
    return [
        {"series": name, "values": " ".join(str(values.get(minute, "stale")) for minute in range(END + 1))}
        for name, values in series.items()
    ]


def expect(query, minute, values):
    samples = [{"labels": labels, "value": value} for labels, value in values.items()]
    return {"expr": query, "eval_time": f"{minute}m", "exp_samples": samples}


def expect_alerts(query, minute, names):
    """Each of these alerts has one series."""
    return expect(f"count by (alertname) ({query})", minute, {f'{{alertname="Logeion{name}"}}': 1 for name in names})


def check(folder, tests, alerts=""):
    """Loads the rules whose names match ``alerts``."""
    rules = yaml.safe_load(prometheus.render_alert_rules())
    rules["groups"][0]["rules"] = [rule for rule in rules["groups"][0]["rules"] if re.search(alerts, rule["alert"])]
    tests = [{"interval": "1m", "input_series": given, "promql_expr_test": checks} for given, checks in tests]
    (folder / "rules.yml").write_text(json.dumps(rules))
    (folder / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": tests}))
    promtool = require_tool("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", "test.yml"], cwd=folder, check=True)


@pytest.mark.second_tier
def test_each_alert_fires_once_while_any_node_goes_down_and_returns(tmp_path):
    lasting, tests = ["DataLost", "MirrorStopped", "GroupMissedRecords"], []
    for node, vanish in ((1, False), (2, False), (3, False), (1, True)):
        passing = ["NodeFenced", "UnderReplicated", *["NodeDown"] * (not vanish)]
        checks = [
            expect_alerts(f"max_over_time({FIRING}[1h])", END, lasting + passing),
            expect_alerts(f"count_over_time({FIRING}[1h]) == {END + 1}", END, lasting),
            expect_alerts(FIRING, END, lasting),
        ]
        tests.append((scrape([node], vanish=vanish), checks))
    check(tmp_path, tests)


@pytest.mark.second_tier
def test_a_dead_cluster_is_critical_until_it_returns_also_if_its_targets_vanish(tmp_path):
    dead = 'ALERTS{alertstate="firing",severity="critical",alertname="LogeionClusterDown"}'
    checks = [expect_alerts(dead, minute, names) for minute, names in ((DOWN + 2, ["ClusterDown"]), (END, []))]
    other = [{"series": 'up{job="logeion/other/kafka"}', "values": f"1+0x{END}"}]
    days = 25 * 60
    tests = [
        (scrape([1, 2, 3]), checks),
        (scrape([1, 2, 3], vanish=True), checks),
        (scrape([1, 2, 3], vanish=True) + other, checks),
        ([{"series": 'up{job="logeion"}', "values": "1 1 stale"}], [expect_alerts(dead, days, ["ClusterDown"])]),
    ]
    check(tmp_path, tests, "ClusterDown")


@pytest.mark.second_tier
def test_no_figure_of_the_dashboard_is_green_without_a_quorum(tmp_path):
    panels = [panel for panel in grafana.build_dashboard()["panels"] if panel["type"] == "stat"]
    for panel in panels:
        # Grafana gives the first step's colour to missing data.
        assert panel["fieldConfig"]["defaults"]["thresholds"]["steps"][0]["color"] == "red"
        assert panel["targets"][0]["instant"]
    figures = [query for _, query in queries({"panels": panels})]
    shown = [expect(query, DOWN + 1, {"{}": value}) for query, value in zip(figures, (2, 1, 0, 0, 8, 0), strict=True)]
    unknown = [expect(query, DOWN + 1, {}) for query in figures]
    check(tmp_path, [(scrape([1]), shown), (scrape([1, 2]), unknown), (scrape([1, 2, 3], vanish=True), unknown)], "^$")


@pytest.mark.parametrize(("nodes", "targets"), [(1, [1]), (3, [1, 2]), (9, [1, 2, 3])])
def test_the_clusters_metrics_come_from_one_node_more_than_the_quorum_can_lose(nodes, targets, tmp_path):
    assert list_cluster_targets(nodes) == targets
    run("generate", "kubernetes", "--out", tmp_path, "--replicas", str(nodes))
    endpoint = yaml.safe_load((tmp_path / "podmonitor.yaml").read_text())["spec"]["podMetricsEndpoints"][1]
    kept = endpoint["relabelings"][0]["regex"]
    assert [node for node in range(1, nodes + 1) if re.fullmatch(kept, f"logeion-{node}")] == targets

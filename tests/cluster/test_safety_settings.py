"""Real nodes whose files differ, and what ``doctor`` says of them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import logeion
from logeion.actors.metadata.safety import FLUSH, MIN_ISR
from logeion.cli.node.differences import find_setting_differences
from tests.harness.polling import until
from tests.harness.served import Served, served

BEFORE_THE_LEVEL = "c6cf3d73"
PLAIN = "[topics]\n"


def used(cluster: Served, key: str) -> list[str]:
    """The setting of topic t on each node."""
    with logeion.connect(cluster.bootstrap) as client:
        rows = [row for node in cluster.nodes for row in client.admin.topic_configs("t", node=node)]
    return [row.value for row in rows if row.name == key]


def differences(cluster: Served) -> list[str]:
    found = json.loads(cluster.attempt("doctor", "-o", "json").stdout)
    return [f"{item['verdict']}: {item['found']}" for item in found if item["check"] == "settings"]


def restart(cluster: Served, node: int, lines: str = "") -> None:
    cluster.stop(node)
    cluster.edit(node, PLAIN, PLAIN + lines)
    cluster.start(node)
    cluster.wait_healthy()


@pytest.mark.parametrize(
    ("first", "both", "verdicts"),
    [
        ({"logeion.topics.configs": "unclean.leader.election.enable=FALSE,retention.ms=604800000"}, {}, []),
        ({"logeion.storage.flush": "os"}, {}, ["problem"]),
        ({"logeion.storage.flush": "os"}, {"logeion.safety": "logeion.flush=ack"}, ["ok", "warning"]),
        ({"logeion.topics.configs": f"{MIN_ISR}=2", MIN_ISR: "2"}, {MIN_ISR: "1"}, ["problem"]),
        ({"logeion.topics.configs": f"{MIN_ISR}=2"}, {MIN_ISR: "3"}, ["warning"]),
        ({"logeion.topics.configs": "cleanup.policy=compact,delete,segment.ms=5"}, {}, ["warning"] * 2),
        ({"logeion.topics.configs": "retention.ms=5"}, {"log.retention.ms": "5"}, []),
        ({"logeion.topics.configs": "retention.ms=5", "log.retention.ms": "5"}, {"log.retention.ms": "9"}, ["warning"]),
        ({"logeion.acls.enabled": "false"}, {"logeion.acls.enabled": ""}, []),
        ({"logeion.acls.enabled": "false"}, {"logeion.acls.enabled": "true"}, ["warning"]),
    ],
)
def test_a_difference_is_a_problem_only_while_nodes_use_different_safety_settings(first, both, verdicts):
    plain = {"logeion.topics.configs": "", "logeion.storage.flush": "ack"} | both
    assert [finding.verdict for finding in find_setting_differences({1: plain | first, 2: plain, 3: {}})] == verdicts


@pytest.mark.second_tier
def test_a_new_cluster_is_safe_by_default_and_a_back_up_leaves_that_to_the_target(tmp_path):
    saved = str(tmp_path / "saved")
    with served(tmp_path, "abc", PLAIN, voters=3) as cluster:
        cluster.ask("topic", "create", "t")
        restart(cluster, 3, f'configs = "{MIN_ISR}=1,{FLUSH}=os"\n')
        assert (used(cluster, MIN_ISR), used(cluster, FLUSH)) == (["2"] * 3, ["ack"] * 3)
        assert differences(cluster) == [
            f"warning: the files differ in {MIN_ISR}: not set on nodes 1, 2; 1 on node 3",
            f"warning: the files differ in {FLUSH}: ack on nodes 1, 2; os on node 3",
        ]
        assert f"{MIN_ISR}=2 (from nodes 1, 2; less safe on node 3)" in (tmp_path / "log-3").read_text()
        cluster.ask("backup", "create", saved)
    (tmp_path / "single").mkdir()
    with served(tmp_path / "single", "a", PLAIN) as single:
        single.ask("backup", "restore", saved, "--replicas", "1")
        restart(single, 1, f'configs = "{FLUSH}=os"\n')
        assert (used(single, MIN_ISR), used(single, FLUSH)) == (["1"], ["os"])


def restart_all(cluster: Served, sources: dict[int, Path]) -> None:
    """A full stop, after which the nodes start from these checkouts."""
    cluster.stop(*cluster.nodes)
    cluster.sources = sources
    cluster.start(*cluster.nodes)
    cluster.wait_healthy()


@pytest.mark.release
def test_an_upgraded_cluster_adopts_the_safest_file_and_can_go_back(tmp_path):
    with served(tmp_path, "abc", PLAIN, voters=3, commit=BEFORE_THE_LEVEL) as cluster:
        earlier = cluster.sources
        cluster.ask("topic", "create", "t")
        restart(cluster, 2, f'configs = "{MIN_ISR}=2"\n')
        restart_all(cluster, {})
        assert differences(cluster)[0].startswith(f"problem: the files differ in {MIN_ISR}")
        assert used(cluster, MIN_ISR) == ["1", "2", "1"]
        cluster.ask("cluster", "features", "--set", "safety.version=1")
        until(lambda: used(cluster, MIN_ISR) == ["2"] * 3, 30, "all nodes use the safest value")
        line = f"{MIN_ISR}=2 (from node 2; less safe on nodes 1, 3)"
        until(lambda: line in (tmp_path / "log-1").read_text(), 30, "the value is logged")

        lower = ("cluster", "features", "--downgrade", "--set", "safety.version=0")
        assert f"cluster config --set {MIN_ISR}=2" in cluster.attempt(*lower).stderr
        cluster.ask("cluster", "config", "--set", f"{MIN_ISR}=2")
        cluster.ask(*lower)
        restart_all(cluster, earlier)
        assert used(cluster, MIN_ISR) == ["2"] * 3

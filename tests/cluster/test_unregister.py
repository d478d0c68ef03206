"""``logeion cluster unregister``: a node that is gone for good does not keep the cluster unhealthy for ever."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.harness.cluster import Cluster, running_cluster
from tests.harness.command import run_logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

UNHEALTHY = 10


def logeion(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run_logeion(*arguments, "-b", cluster.listener(cluster.nodes[0]))


def healthy_nodes(cluster: Cluster) -> list[int]:
    """The nodes of a healthy cluster, else none."""
    found = json.loads(logeion(cluster, "cluster", "health", "-o", "json").stdout or "{}")
    return sorted(found["nodes"]) if found.get("healthy") else []


def test_a_node_is_forgotten_for_as_long_as_it_does_not_run(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, "--no-restart") as cluster:
        cluster.wait_healthy()
        assert logeion(cluster, "cluster", "unregister", "9").returncode == 1

        # It runs: it registers again, and no process minds.
        before = set(cluster.actors("node"))
        assert logeion(cluster, "cluster", "unregister", "3").returncode == 0
        until(lambda: healthy_nodes(cluster) == [1, 2, 3], 60, "three nodes again")
        assert set(cluster.actors("node")) == before

        cluster.kill_node(3)
        until(lambda: logeion(cluster, "cluster", "health").returncode == UNHEALTHY, 60, "unhealthy")
        done = logeion(cluster, "cluster", "unregister", "3")
        assert (done.returncode, done.stdout) == (0, "node 3 is not registered any more\n"), done.stderr
        until(lambda: "voter 3 is not registered" in logeion(cluster, "cluster", "health").stdout, 60, "the vote")
        assert logeion(cluster, "cluster", "voters", "--remove", "3").returncode == 0
        until(lambda: healthy_nodes(cluster) == [1, 2], 60, "healthy without it")

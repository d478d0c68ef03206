"""Commands that begin while a dead node is not fenced yet, and so is still listed as running."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest
from click.testing import CliRunner

from logeion.cli.kit.admin_http import discover_admin_nodes
from logeion.cli.kit.common import run_with_cluster_client
from logeion.cli.lifecycle import job
from logeion.cli.main import cli
from logeion.client.admin.admin import Admin
from logeion.client.admin.departures import retry_if_broker_leaves
from logeion.client.admin.throttling import LEADERS, Throttling
from logeion.client.positions import TopicPartition
from tests.harness.polling import until
from tests.harness.served import served

pytestmark = pytest.mark.second_tier


def run(nodes, line, fails=False):
    done = CliRunner().invoke(cli, f"{line} -b {nodes.bootstrap}", catch_exceptions=False)
    assert bool(done.exit_code) == fails, done.output
    return done.output


def freeze(nodes, node):
    """Like a lost host, the node stays listed for a whole session. A killed node is fenced sooner."""
    for pid in nodes.commands[node].processes():
        os.kill(pid, signal.SIGSTOP)


@pytest.mark.parametrize(
    "moment", [pytest.param("before the command", marks=pytest.mark.release), "at the confirmation"]
)
def test_a_node_that_has_just_died_is_decommissioned(tmp_path, monkeypatch, moment):
    with served(tmp_path, "ab") as nodes:
        if moment == "before the command":
            nodes.kill(2)
        else:
            monkeypatch.setattr(job, "confirm_or_abort", lambda *_, **__: nodes.kill(2))
        assert "decommissioned node 2" in run(nodes, "cluster decommission 2 -y")
        until(lambda: [row["node"] for row in nodes.json("cluster", "nodes")] == [1], 20, "node 1 alone")


def test_a_silent_node_is_decommissioned_once_it_is_fenced(tmp_path):
    with served(tmp_path, "ab", "[controller]\nsession_ms = 3000") as nodes:
        freeze(nodes, 2)
        assert "decommissioned node 2" in run(nodes, "cluster decommission 2 -y")
        nodes.kill(2)


def test_a_silent_node_that_stays_listed_is_not_decommissioned(tmp_path, monkeypatch):
    with served(tmp_path, "ab", "[controller]\nsession_ms = 600000") as nodes:
        monkeypatch.setattr(job, "confirm_or_abort", lambda *_, **__: freeze(nodes, 2))
        assert "cannot stop node 2" in run(nodes, "cluster decommission 2 -y --timeout 4", fails=True)
        assert nodes.listener(2) in run(nodes, "cluster decommission 2 -y --timeout 4", fails=True)
        nodes.destroy()


def test_a_refused_connection_does_not_end_the_search_for_an_admin_port(tmp_path):
    with served(tmp_path, "ab") as nodes:
        nodes.kill(2)
        assert [found.node for found in discover_admin_nodes(nodes.bootstrap, 30, patience_s=0)] == [1]


def test_work_begins_once_more_if_its_broker_leaves_after_the_deadline(tmp_path):
    async def work(cluster):
        async def wait_for_node_2():
            if 2 in cluster.metadata.brokers:
                await asyncio.wait_for(asyncio.Event().wait(), 30)
            return list(cluster.metadata.brokers)

        nodes.kill(2)
        cluster.deadline_s = 0.1
        return await retry_if_broker_leaves(cluster, wait_for_node_2)

    with served(tmp_path, "ab") as nodes:
        assert run_with_cluster_client(nodes.bootstrap, 30, work) == [1]


def test_settings_change_although_the_first_node_has_just_died(tmp_path):
    with served(tmp_path, "abc", voters=3) as nodes:
        nodes.kill(1)
        assert "123456" in run(nodes, "cluster config --set message.max.bytes=123456")


@pytest.mark.parametrize("in_the_move", [True, pytest.param(False, marks=pytest.mark.release)])
def test_a_throttle_is_set_although_the_controller_has_just_died(tmp_path, in_the_move):
    async def work(cluster):
        admin = Admin(cluster)
        await admin.create_topic("orders")
        dead = (await admin.cluster()).controller_id
        nodes.kill(dead)
        old, new = set(nodes.nodes) - {dead}
        await Throttling(cluster).set_throttles(
            {TopicPartition("orders", 0): ([old], [dead if in_the_move else new])}, 1000
        )
        return f"0:{old}"

    with served(tmp_path, "abc", voters=3) as nodes:
        throttled = run_with_cluster_client(nodes.bootstrap, 30, work)
        until(lambda: throttled in run(nodes, "topic config orders"), 20, LEADERS)

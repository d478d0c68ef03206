"""Real nodes that start late, or with a file that would weaken their cluster."""

from __future__ import annotations

import shutil

import pytest

import logeion
from tests.cluster.test_safety_settings import PLAIN, restart, used
from tests.harness.polling import until
from tests.harness.served import Served, served

ACLS = '[acls]\nenabled = true\nsuper_users = ["User:ANONYMOUS"]\n'
RELEASE = "fb8e8aed"


def refusal(cluster: Served, node: int, *flags: str) -> str:
    """The last lines of a start that fails."""
    cluster.launch(node, *flags)
    cluster.ended(node, code=1)
    return "\n".join(cluster.tail(node).splitlines()[-2:])


@pytest.mark.second_tier
def test_a_node_starts_without_acls_only_if_its_file_says_so_and_never_with_another_cleanup_policy(tmp_path):
    with served(tmp_path, "ab", PLAIN + ACLS) as cluster:
        cluster.ask("acl", "allow", "ann", "read", "--topic", "t")
        cluster.stop(2)
        shutil.rmtree(cluster.folder_of(2))
        cluster.edit(2, "enabled = true\n", "")
        assert "voter 1 would not register this node: the cluster has ACLs" in refusal(cluster, 2, "--check")
        said = refusal(cluster, 2)
        assert "the cluster has ACLs" in said and "set acls.enabled = false" in said
        assert (tmp_path / "log-2").read_text().count("listening on") == 1, "only at the first start"

        cluster.edit(2, "[acls]\n", 'configs = "cleanup.policy=compact"\n[acls]\nenabled = false\n')
        assert "cluster config --set log.cleanup.policy=compact" in refusal(cluster, 2)
        cluster.ask("cluster", "config", "--set", "log.cleanup.policy=compact")
        cluster.start(2)

        cluster.stop(2, 1)
        cluster.edit(1, "enabled = true\n", "")
        assert f"{cluster.folder_of(1)} has ACLs" in refusal(cluster, 1)
        cluster.edit(1, "[acls]\n", "[acls]\nenabled = true\n")
        cluster.start(1)
        with logeion.connect(cluster.bootstrap) as client:
            client.admin.delete_acls(client.admin.acls())
        cluster.edit(1, "enabled = true\n", "")
        cluster.stop(1)
        cluster.start(1)


@pytest.mark.release
def test_a_voter_that_starts_late_gets_its_copies_and_all_nodes_its_retention(tmp_path):
    cluster = Served(tmp_path, "abc", PLAIN, voters=3)
    try:
        cluster.start(1, 2)
        with logeion.connect(cluster.bootstrap) as client:
            client.admin.create_topic("t")
            with client.producer(transactional_id="early") as producer, producer.transaction():
                producer.send("t", b"first")
        cluster.ask("consume", "t", "--group", "g", "--from", "start", "-n", "1")
        cluster.edit(3, PLAIN, PLAIN + 'configs = "retention.ms=-1"\n')
        cluster.start(3)
        cluster.wait_healthy()
        partitions = cluster.view(3).partitions
        assert {"t-0", "__consumer_offsets-0", "__transaction_state-0"} <= partitions.keys()
        assert all(len(partition.replicas) == 3 for partition in partitions.values())
        until(lambda: used(cluster, "retention.ms") == ["-1"] * 3, 30, "all nodes keep everything")
    finally:
        cluster.destroy()


@pytest.mark.release
def test_an_upgrade_and_a_roll_back_give_no_node_a_shorter_retention(tmp_path):
    hour, week = "3600000", "604800000"
    with served(tmp_path, "abc", PLAIN, voters=3, commit=RELEASE) as cluster:
        earlier = cluster.sources[1]
        cluster.ask("topic", "create", "t")
        restart(cluster, 1, f'configs = "retention.ms={hour}"\n')
        restart(cluster, 3, 'configs = "retention.ms=-1"\n')
        for node in cluster.nodes:
            assert used(cluster, "retention.ms") == [hour, week, "-1"]
            del cluster.sources[node]
            restart(cluster, node)
        until(lambda: used(cluster, "retention.ms") == ["-1"] * 3, 30, "all nodes keep everything")
        for node in reversed(cluster.nodes):
            cluster.sources[node] = earlier
            restart(cluster, node)
            first, second, third = used(cluster, "retention.ms")
            assert first in (hour, "-1") and second in (week, "-1") and third == "-1"

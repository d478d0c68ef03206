"""SIGSTOP of what nobody but its own host can restart: the cluster is whole again without a SIGCONT."""

from __future__ import annotations

import contextlib
import resource
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from logeion.wire.schema.topics import CreatableTopic, CreateTopicsRequest
from tests.harness.actors import Actor
from tests.harness.cluster import Cluster, running_cluster
from tests.harness.error_codes import Code
from tests.harness.polling import until
from tests.harness.wire_client import ask

pytestmark = pytest.mark.second_tier

CREATE_TOPICS, CREATE_TOPICS_VERSION = 19, 7
# What a hang of Node or Supervisor may cost on an idle machine, and what the tests allow on one that is not.
BACK_S, CONTROL_S, SLACK_S = 5.0, 3.0, 5.0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("hangs")) as running:
        yield running


@pytest.fixture(autouse=True)
def _resumed(cluster: Cluster) -> None:
    """What an earlier test has stopped is replaced by now, so the nodes may take their time to answer."""
    cluster.resume_all()


def creates(cluster: Cluster, node: int, topic: str) -> bool:
    """Whether this node lets a topic be created now (or has let an earlier attempt)."""
    wanted = CreatableTopic(name=topic, num_partitions=1, replication_factor=3)
    request = CreateTopicsRequest(topics=[wanted], timeout_ms=500)
    with contextlib.suppress(OSError):
        answer = ask(cluster.listener(node), CREATE_TOPICS, CREATE_TOPICS_VERSION, request, 0.7)
        return answer.topics[0].error_code in (0, Code.TOPIC_ALREADY_EXISTS)
    return False


def back(cluster: Cluster, hung: Actor, watcher: int) -> bool:
    """Whether another process is in its place, and its node is let in as another node sees it."""
    with contextlib.suppress(OSError):
        return not hung.alive() and hung.node in cluster.view(watcher).brokers and cluster.view(hung.node).whole(3)
    return False


@pytest.mark.parametrize("kind", ["node", "supervisor"])
def test_a_node_whose_agent_hangs_serves_again_by_itself(cluster: Cluster, kind: str) -> None:
    cluster.wait_healthy()
    watcher = cluster.nodes[0]
    hung = cluster.actor(kind, node=cluster.nodes[1])
    cluster.pause(hung)
    began = time.monotonic()
    until(lambda: back(cluster, hung, watcher), BACK_S + SLACK_S, f"{hung} is replaced\n{cluster.log_tail()}")
    print(f"{kind}: {time.monotonic() - began:.2f} s")
    cluster.wait_healthy()


def test_topics_are_created_again_soon_when_the_leading_controller_hangs(cluster: Cluster) -> None:
    cluster.wait_healthy()
    leading = until(lambda: max(0, cluster.view(cluster.nodes[0]).controller), 30, "a leading Controller")
    hung = cluster.actor("controller", node=leading)
    cluster.pause(hung)
    began = time.monotonic()
    # First at the node whose own Controller it is: the way of its requests leads over the one that hangs.
    for node in (hung.node, *(node for node in cluster.nodes if node != hung.node)):
        deadline = began + CONTROL_S + SLACK_S - time.monotonic()
        until(
            lambda node=node: creates(cluster, node, f"made-{node}"), deadline, f"{node} creates\n{cluster.log_tail()}"
        )
        print(f"node {node}: {time.monotonic() - began:.2f} s")
    assert not hung.alive()
    cluster.wait_healthy()


def test_an_actor_that_cannot_be_forked_is_started_once_there_are_open_files_again(tmp_path: Path) -> None:
    """The cluster is new: the limit is on a descriptor's number, and restarts leave gaps in those numbers."""
    with running_cluster(tmp_path) as cluster:
        cluster.wait_healthy()
        supervisor = cluster.actor("supervisor", node=cluster.nodes[0]).pid
        limits = resource.prlimit(supervisor, resource.RLIMIT_NOFILE)
        # The limit is below the descriptors that the gateway's end frees, so that no file can be opened.
        # It is above the number of watched descriptors, or poll would refuse them.
        fewer = len(list(Path(f"/proc/{supervisor}/fd").iterdir())) - 10
        gateway = cluster.actor("gateway", node=cluster.nodes[0])
        resource.prlimit(supervisor, resource.RLIMIT_NOFILE, (fewer, limits[1]))
        cluster.kill(gateway)
        until(
            lambda: "cannot start actor=gateway" in cluster.log_tail(5_000),
            30,
            "the Supervisor reports the failed fork",
        )
        resource.prlimit(supervisor, resource.RLIMIT_NOFILE, limits)
        cluster.wait_healthy()
        assert cluster.actor("supervisor", node=cluster.nodes[0]).pid == supervisor

"""A busy leader moves to another worker, and a producer that never tries again gets no error."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from logeion.testing.inject import inject_actor_fault
from tests.harness.cluster import PATIENT, running_cluster
from tests.harness.histories import create_topic
from tests.harness.in_process import run
from tests.harness.polling import until
from tests.harness.raw_client import RawClient, batch

pytestmark = pytest.mark.second_tier

MOVES = 6
BURST = 20


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("moves"), 1, environment={"LOGEION_NODE__WORKERS": "2"}) as cluster:
        yield cluster


def produce_until(done, client, topic, acks):
    """Sends bursts of batches without a producer id. Returns how many batches were sent."""
    record, sent = batch(1, b"moving"), 0
    while not done.is_set():
        for _ in range(BURST - 1):
            client.produce(topic, 0, record, acks=acks)
        client.produce(topic, 0, record)
        for _ in range(BURST if acks else 1):
            client.must_be_acked(topic)
        sent += BURST
    return sent


def move(node, actor):
    """Moves the leader, and returns its row once it runs in another process."""

    def running(not_in=0):
        rows = node.rows(1)
        return next((r for r in rows if (r["id"], r["state"]) == (actor, "running") and r["pid"] != not_in), None)

    def called_off():
        return node.log.read_text().count("is called off")

    before = until(running, 30, actor)["pid"]
    # A slow disk calls a move off, and the leader says so. Only then may the move be ordered again.
    while True:
        said = called_off()
        assert not inject_actor_fault(node.folder_of(1), actor, "move", 30)
        until(lambda said=said: running(not_in=before) or called_off() > said, 30, f"{actor} moves or says why not")
        if row := running(not_in=before):
            return row


@pytest.mark.parametrize("acks", [-1, 0])
def test_a_leader_moves_without_an_error_and_every_batch_is_written_once(node, acks):
    topic, done = f"acks{acks}", threading.Event()
    with RawClient(node.bootstrap) as client, ThreadPoolExecutor(1) as thread:
        client.create_topic(topic, 1)
        client.settle(topic, 1)
        sent = thread.submit(produce_until, done, client, topic, acks)
        try:
            rows = [move(node, f"partition/{topic}-0") for _ in range(MOVES)]
        finally:
            done.set()
        assert sent.result() + 1 == client.end_offset(topic, 0)
    assert rows[-1]["restarts"] == 0, "a move is no failure"


def test_a_batch_with_acks_0_is_appended_although_its_client_has_gone_before_the_leader_is_dialled(node):
    with RawClient(node.bootstrap) as client:
        client.create_topic("hasty", 5)
        for partition in range(5):
            with RawClient(node.bootstrap) as hasty:
                hasty.produce("hasty", partition, batch(1, b"bye"), acks=0)
        until(lambda: all(client.end_offset("hasty", partition) for partition in range(5)), 30, "all five records")


def test_a_leader_stays_and_serves_on_while_a_batch_waits_for_a_follower(tmp_path):
    settings = PATIENT | {"LOGEION_NODE__WORKERS": "2"}
    with running_cluster(tmp_path, 2, environment=settings) as cluster:
        create_topic(cluster.bootstrap, "slow", 1, 2, {"min.insync.replicas": "1"})
        cluster.wait_healthy()
        leader = cluster.leader("slow-0")
        with RawClient(cluster.listener(leader.node)) as client:
            client.settle("slow", 1)
            # An operator's pause lasts. Any other is taken for a hang, and the next Replica would fetch the batch.
            follower = f"replica/slow-0@{3 - leader.node}"
            run("actor", "pause", follower, "--for", "5m", "--yes", "-b", cluster.bootstrap)
            client.produce("slow", 0, batch(1, b"waits"))
            segment = cluster.folder_of(leader.node, "slow-0") / f"{0:020d}.log"
            until(lambda: b"waits" in segment.read_bytes(), 30, "the batch in the leader's log")
            assert not inject_actor_fault(cluster.folder_of(leader.node), "partition/slow-0", "move", 10)
            until(lambda: "is called off" in cluster.log.read_text(), 30, "the leader stays")
            run("actor", "resume", follower, "-b", cluster.bootstrap)
            client.must_be_acked("slow")
            client.produce("slow", 0, batch(1, b"follows"))
            client.must_be_acked("slow")
        assert cluster.leader("slow-0") == leader

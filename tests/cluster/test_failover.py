"""Three real nodes: short slices of the long runs of ``make process-chaos``, judged by the same checker."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import in_process
from tests.harness.chaos import SLICES, under_faults
from tests.harness.cluster import LONG_SESSION, PATIENT, Cluster, running_cluster
from tests.harness.histories import Run, batches, create_replicated
from tests.harness.hung_follower import hang
from tests.harness.peers import KAFKA_LIBS
from tests.harness.polling import until
from tests.harness.soak import soak
from tests.harness.tools import marked
from tests.hosts.plants import copy_with_bug
from tests.soak import in_flight

# Processes of a node that are no actors of its Supervisor.
UNLISTED = ("command", "admin", "logger")
RUNS = SLICES | {"each-kind": {name: 1 for faults in SLICES.values() for name in faults}}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("cluster")) as running:
        yield running


def test_every_node_lists_the_processes_that_run(cluster: Cluster) -> None:
    create_replicated(cluster, "listed", 3)

    def listed_as_they_run() -> list[tuple[int, int, str]] | None:
        """A worker that was forked a moment ago goes by its Supervisor's title still."""
        running = sorted(
            (actor.pid, actor.node, actor.kind) for actor in cluster.actors() if actor.kind not in (*UNLISTED, "worker")
        )
        listed = sorted(
            (row["pid"] or 0, node, row["kind"])
            for node in cluster.nodes
            for row in cluster.rows(node)
            if row["kind"] != "worker"
        )
        return running if listed == running else None

    running = until(listed_as_they_run, 30.0, "every node lists the processes that run")
    assert len([1 for _, _, kind in running if kind == "partition"]) >= 3


@pytest.mark.second_tier
@pytest.mark.parametrize("of", marked(pytest.mark.release, RUNS, but={"each-kind"}))
def test_what_was_acknowledged_survives_faults(cluster: Cluster, tmp_path: Path, of: str) -> None:
    outcome = under_faults(cluster, tmp_path, f"faults-of-{of}", RUNS[of], seed=len(of), per_second=500)
    assert outcome.acked > 200 and outcome.batches > 100, outcome
    assert outcome.counts == RUNS[of]


@pytest.mark.parametrize("client", marked(pytest.mark.release, in_flight.CLIENTS, but={"librdkafka"}))
def test_five_requests_in_flight_keep_their_order_when_the_leader_dies(cluster: Cluster, client: str) -> None:
    if client == "java" and not KAFKA_LIBS.is_dir():
        pytest.skip("Apache Kafka's jars are not there, try: make tools")
    outcome = in_flight.run(cluster, client, kills=3, seed=1)
    assert outcome.batches > 20


@pytest.mark.release
def test_a_hung_follower_holds_back_producers_alone_and_only_for_a_while(tmp_path: Path) -> None:
    """The lag that is allowed here is longer than a busy machine's pauses, and no answer waits for its disk."""
    settings = LONG_SESSION | {"LOGEION_REPLICA__LAG_TIME_MAX_MS": "5000", "LOGEION_STORAGE__FLUSH": "os"}
    with running_cluster(tmp_path, environment=settings) as cluster:
        create_replicated(cluster, "hung", 1)
        waits = hang(cluster, "hung-0")
        assert waits.answered_meanwhile > 1, waits
        cluster.wait_healthy()


@pytest.fixture
def careless(tmp_path: Path) -> Iterator[Cluster]:
    """Nodes with a planted bug: the leader alone acknowledges acks=1."""
    source = copy_with_bug("acks_1_waits_for_no_follower", tmp_path)
    planted = {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1", "LOGEION_BUILD": "plain"}
    with running_cluster(tmp_path / "cluster", environment=PATIENT | planted) as cluster:
        yield cluster


@pytest.mark.release
def test_the_judge_sees_a_loss_of_records_with_acks_1(careless: Cluster, tmp_path: Path) -> None:
    """The positive control: the leader's node dies with records that its stopped followers never got."""
    cluster = careless
    create_replicated(cluster, "loses", 1)
    run = Run(cluster, tmp_path, "loses", 1)

    def kill_a_leader_that_is_ahead() -> None:
        leader = cluster.leader("loses-0")
        followers = [node for node in cluster.nodes if node != leader.node]

        def copied() -> int:
            held = (batch for node in followers for batch, _ in batches(cluster.folder_of(node, "loses-0")))
            return max((batch.last + 1 for batch in held), default=0)

        # An operator's pause lasts. Any other is taken for a hang, and the next Replica would catch up.
        for node in followers:
            in_process.run("actor", "pause", f"replica/loses-0@{node}", "--for", "5m", "--yes", "-b", cluster.bootstrap)
        until(lambda: run.acked() > copied() + 100, 60, "acknowledged records that only the leader has")
        cluster.kill_node(leader.node)
        in_process.run("chaos", "heal", "-b", cluster.listener(followers[0]))

    judgement = soak(run, [kill_a_leader_that_is_ahead], per_second=300, members=0)
    found = judgement.findings.strict
    assert found["unseen"] or found["lost-write"], found
    # What the dead leader alone had was seen to go, and it is known in which epoch it was acknowledged.
    figures = judgement.keys["loses-0"]
    assert run.gone and figures["epochs_known"] == figures["leaders_known"] == figures["acked"], (run.gone, figures)

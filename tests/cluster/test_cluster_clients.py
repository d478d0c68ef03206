"""What clients and operators see of three real nodes: leaders that move, groups that follow, the cluster's health."""

from __future__ import annotations

import json
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Consumer, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from tests.harness.cluster import PATIENT, Cluster, running_cluster
from tests.harness.command import run_logeion
from tests.harness.histories import create_topic
from tests.harness.peers import java
from tests.harness.polling import until
from tests.interop.conftest import need_java

pytestmark = pytest.mark.second_tier

IN_SYNC = {"min.insync.replicas": "2"}
UNHEALTHY = 10


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with running_cluster(tmp_path_factory.mktemp("clients"), environment=PATIENT) as running:
        yield running


def logeion(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run_logeion(*arguments, "-b", cluster.bootstrap)


def as_json(cluster: Cluster, *arguments: str) -> Any:
    done = logeion(cluster, *arguments, "-o", "json")
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


class Sender:
    """An idempotent producer that sends numbers until it is told to stop, and what became of each."""

    def __init__(self, cluster: Cluster, topic: str, **settings: Any) -> None:
        self.acked: list[tuple[int, int]] = []
        self.errors: list[str] = []
        self.slowest_s = 0.0
        self._topic = topic
        self._producer = Producer(
            {"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "linger.ms": 2, **settings}
        )
        self._end = threading.Event()
        self._sent = 0
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        while not self._end.is_set():
            sent, number = time.monotonic(), self._sent

            def told(error: Any, message: Message, sent: float = sent, number: int = number) -> None:
                self.slowest_s = max(self.slowest_s, time.monotonic() - sent)
                if error is not None:
                    self.errors.append(str(error))
                else:
                    offset = message.offset()
                    assert offset is not None
                    self.acked.append((number, offset))

            self._producer.produce(self._topic, str(number).encode(), partition=0, on_delivery=told)
            self._sent += 1
            self._producer.poll(0.002)

    def finish(self) -> None:
        """Every record is acknowledged, once, and in the order in which it was sent."""
        self._end.set()
        self._thread.join()
        assert self._producer.flush(30) == 0
        assert self.errors == []
        assert [number for number, _ in self.acked] == list(range(self._sent))
        offsets = [offset for _, offset in self.acked]
        assert offsets == sorted(set(offsets))


def read(cluster: Cluster, topic: str, count: int) -> list[int]:
    """The first records of the partition, as numbers."""
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.auto.commit": False}
    consumer = Consumer({**settings, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    found: list[int] = []

    def more() -> bool:
        found.extend(int(message.value() or b"") for message in consumer.consume(1000, 0.2) if message.error() is None)
        return len(found) >= count

    until(more, 30, f"{count} records of {topic}")
    consumer.close()
    return found


def moved(cluster: Cluster, topic: str) -> int:
    """Have the next replica of partition 0 lead by preference; where it leads then."""
    before = until(lambda: cluster.partition(f"{topic}-0"), 30)
    replicas = [*before.replicas[1:], before.replicas[0]]
    nodes = ",".join(map(str, replicas))
    done = logeion(cluster, "cluster", "reassign", f"{topic}:0", "--to", nodes, "--wait")
    assert done.returncode == 0, done.stderr
    elected = logeion(cluster, "cluster", "elect", f"{topic}:0")
    assert elected.returncode == 0, elected.stderr
    until(lambda: cluster.partition(f"{topic}-0").leader == replicas[0], 30, f"node {replicas[0]} leads")
    return int(replicas[0])


@pytest.mark.parametrize("moves", [1, pytest.param(4, marks=pytest.mark.release)])
def test_a_leader_that_moves_to_another_host_costs_a_producer_neither_an_error_nor_order(
    cluster: Cluster, moves: int
) -> None:
    topic = f"moving-{moves}"
    create_topic(cluster.bootstrap, topic, 1, 3, IN_SYNC)
    cluster.wait_healthy()
    sender = Sender(cluster, topic)
    until(lambda: len(sender.acked) > 50, 30, "records acknowledged")
    for _ in range(moves):
        moved(cluster, topic)
        since = len(sender.acked)
        until(lambda since=since: len(sender.acked) > since + 50, 30, "records acknowledged by the next leader")
    sender.finish()
    assert read(cluster, topic, len(sender.acked)) == list(range(len(sender.acked)))


def test_a_leader_that_dies_costs_a_producer_neither_an_error_nor_order(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "dying", 1, 3, IN_SYNC)
    cluster.wait_healthy()
    sender = Sender(cluster, "dying")
    for _ in range(3):
        since = len(sender.acked)
        until(lambda since=since: len(sender.acked) > since + 50, 30, "records acknowledged")
        cluster.kill(cluster.leader("dying-0"))
    since = len(sender.acked)
    until(lambda: len(sender.acked) > since + 50, 30, "records acknowledged")
    sender.finish()
    assert read(cluster, "dying", len(sender.acked)) == list(range(len(sender.acked)))
    cluster.wait_healthy()


def coordinator(cluster: Cluster, group: str) -> int:
    return int(as_json(cluster, "group", "describe", group)["coordinator"])


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_members_follow_their_coordinator_to_another_node_without_losing_commits(
    cluster: Cluster, protocol: str
) -> None:
    topic = group = f"followed-{protocol}"
    create_topic(cluster.bootstrap, topic, 1, 3, IN_SYNC)
    cluster.wait_healthy()
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    settings = {
        "bootstrap.servers": cluster.bootstrap,
        "group.id": group,
        "group.protocol": protocol,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
    if protocol == "classic":
        settings["session.timeout.ms"] = 6_000
    seen: list[int] = []
    consumer = Consumer(settings)
    consumer.subscribe([topic])

    def some(upto: int) -> Callable[[], bool]:
        def work() -> bool:
            for message in consumer.consume(100, 0.1):
                if message.error() is None:
                    seen.append(int(message.value() or b""))
            return len(seen) >= upto

        return work

    for number in range(20):
        producer.produce(topic, str(number).encode())
    assert producer.flush(30) == 0
    until(some(20), 30, "the first records")
    consumer.commit(asynchronous=False)
    before = cluster.partition("__consumer_offsets-0")
    assert before is not None and len(before.replicas) == 3
    cluster.kill_node(before.leader)
    after = until(
        lambda: (
            (now := cluster.partition("__consumer_offsets-0", before.replicas[1]))
            and now.leader >= 0
            and now.leader != before.leader
            and now
        ),
        20,
        "another node leads the offsets partition",
    )
    for number in range(20, 40):
        producer.produce(topic, str(number).encode())
    assert producer.flush(20) == 0
    until(some(40), 30, "the records after the move")
    assert seen == list(range(40)), "nothing was read twice, so nothing that was committed is lost"
    committed = until(lambda: _commit(consumer), 20, "a commit at the new coordinator")
    assert committed[0].offset == 40
    assert after.epoch > before.epoch
    consumer.close()
    cluster.wait_healthy()
    assert as_json(cluster, "group", "describe", group)["partitions"][0]["committed"] == 40


def _commit(consumer: Consumer) -> Any:
    from confluent_kafka import KafkaException

    try:
        return consumer.commit(asynchronous=False)
    except KafkaException:
        consumer.poll(0.1)
        return None


def metrics(cluster: Cluster, node: int) -> dict[str, float]:
    """What the node's page says that has no labels."""
    with urllib.request.urlopen(f"http://{cluster.admin(node)}/metrics", timeout=30) as answer:
        lines = answer.read().decode().splitlines()
    pairs = [line.split() for line in lines if not line.startswith("#") and "{" not in line]
    return {name: float(value) for name, value in pairs}


@pytest.mark.release
def test_health_tells_of_a_node_that_is_away_and_of_what_it_costs(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "watched", 3, 3, IN_SYNC)
    create_topic(cluster.bootstrap, "keyed", 1, 3, {"cleanup.policy": "compact"})
    cluster.wait_healthy()
    assert logeion(cluster, "cluster", "health", "--wait", "20").returncode == 0

    def one_leader_each() -> list[dict[str, float]] | None:
        """The nodes are asked in turn. An election, or the return of a preferred leader, may come in between."""
        told = [metrics(cluster, node) for node in cluster.nodes]
        active = sum(row["kafka_controller_kafkacontroller_activecontrollercount"] for row in told)
        led = sum(row["kafka_server_replicamanager_leadercount"] for row in told)
        replicas = sum(row["kafka_server_replicamanager_partitioncount"] for row in told)
        return told if active == 1 and replicas == 3 * led else None

    told = until(one_leader_each, 30, "one active controller, and one leader for each three replicas")
    assert sum(row["kafka_server_replicamanager_underreplicatedpartitions"] for row in told) == 0
    victim = 3
    cluster.pause_node(victim)
    try:
        found = until(
            lambda: (found := as_json(cluster, "cluster", "health", "--timeout", "5"))["fenced"] == [victim] and found,
            60,
            "the node is fenced",
        )
        assert not found["healthy"] and found["offline"] == []
        assert {"watched"} <= {partition["topic"] for partition in found["under_replicated"]}
        shown = logeion(cluster, "cluster", "health", "--timeout", "5")
        assert shown.returncode == UNHEALTHY and f"node {victim} is fenced" in shown.stdout
        kept = [line for line in shown.stdout.splitlines() if line.startswith("warning: tombstones in")]
        assert sum("keyed-0" in line and f"until node {victim} is in sync" in line for line in kept) == 1
        assert not any("watched" in line for line in kept)
        described = as_json(cluster, "topic", "describe", "watched", "--timeout", "5")
        assert {partition["state"] for partition in described["partitions"]} == {"under-replicated"}
        assert all(partition["offline"] == [victim] for partition in described["partitions"])
        states = {node["node"]: node["state"] for node in as_json(cluster, "cluster", "nodes", "--timeout", "5")}
        assert states == {1: "running", 2: "running", 3: "fenced"}
        with urllib.request.urlopen(f"http://{cluster.admin(1)}/api/cluster", timeout=30) as answer:
            told = json.load(answer)
        assert not told["healthy"] and [node["state"] for node in told["nodes"]] == ["running", "running", "fenced"]
        with urllib.request.urlopen(f"http://{cluster.admin(1)}/metrics/cluster", timeout=30) as answer:
            assert "kafka_brokers 2\n" in answer.read().decode()
    finally:
        cluster.resume_all()
    assert logeion(cluster, "cluster", "health", "--wait", "30").returncode == 0
    cluster.wait_healthy()


def test_every_node_tells_the_lag_of_every_group_by_kafka_exporters_names(cluster: Cluster) -> None:
    create_topic(cluster.bootstrap, "lagging", 3, 3, IN_SYNC)
    cluster.wait_healthy()
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(30):
        producer.produce("lagging", b"x", partition=number % 3)
    assert producer.flush(20) == 0
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "the group"})
    consumer.commit(offsets=[TopicPartition("lagging", partition, 2) for partition in range(3)], asynchronous=False)
    consumer.close()
    # six records of one partition are deleted, and four of those were never read
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    [trimmed] = admin.delete_records([TopicPartition("lagging", 0, 6)]).values()
    trimmed.result(20)

    def page(node: int) -> str:
        with urllib.request.urlopen(f"http://{cluster.admin(node)}/metrics/cluster", timeout=20) as answer:
            return str(answer.read().decode())

    for node in cluster.nodes:
        told = page(node)
        for partition, start, lag in [(0, 6, 4), (1, 0, 8), (2, 0, 8)]:
            which = f'topic="lagging",partition="{partition}"}}'
            assert f"kafka_topic_partition_current_offset{{{which} 10\n" in told
            assert f"kafka_topic_partition_oldest_offset{{{which} {start}\n" in told
            assert f'kafka_consumergroup_current_offset{{consumergroup="the group",{which} 2\n' in told
            assert f'kafka_consumergroup_lag{{consumergroup="the group",{which} {lag}\n' in told
        assert 'kafka_consumergroup_lag_sum{consumergroup="the group",topic="lagging"} 20\n' in told


KAFKAS_TOOLS = {
    "quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "features": "org.apache.kafka.tools.FeatureCommand",
    "elect": "org.apache.kafka.tools.LeaderElectionCommand",
    "reassign": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "configs": "kafka.admin.ConfigCommand",
}


@pytest.mark.release
def test_kafkas_own_tools_move_replicas_and_leaders_and_see_the_quorum(cluster: Cluster, tmp_path: Any) -> None:
    need_java()
    create_topic(cluster.bootstrap, "tooled", 1, 3, IN_SYNC)
    cluster.wait_healthy()

    def tool(name: str, *arguments: str) -> str:
        command = java(KAFKAS_TOOLS[name], "--bootstrap-server", cluster.listener(1), *arguments)
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, stdin=subprocess.DEVNULL)
        assert done.returncode == 0, f"{name} {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    status = tool("quorum", "describe", "--status")
    leader = cluster.view(1).controller
    assert f"LeaderId:               {leader}" in status and status.count('"id"') == 3
    assert "Feature: metadata.version" in tool("features", "describe")

    before = until(lambda: cluster.partition("tooled-0"), 30)
    wanted = [*before.replicas[1:], before.replicas[0]]
    plan = tmp_path / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "tooled", "partition": 0, "replicas": wanted}]}))
    about = ("--reassignment-json-file", str(plan))
    assert "Successfully started" in tool("reassign", *about, "--execute", "--throttle", "1000000")
    shown = tool("configs", "--describe", "--entity-type", "brokers", "--entity-name", "1")
    assert "follower.replication.throttled.rate=1000000" in shown
    until(lambda: "is completed" in tool("reassign", *about, "--verify"), 30, "the move is done")
    shown = tool("configs", "--describe", "--entity-type", "brokers", "--entity-name", "1")
    assert "throttled.rate" not in shown
    tool("elect", "--election-type", "preferred", "--topic", "tooled", "--partition", "0")
    until(lambda: cluster.partition("tooled-0").leader == wanted[0], 30, "the preferred replica leads")
    assert "No partition" not in tool("elect", "--election-type", "preferred", "--all-topic-partitions")
    assert f"Leader: {wanted[0]}" in tool("topics", "--describe", "--topic", "tooled")
    assert tool("topics", "--describe", "--under-replicated-partitions") == ""
    held = json.loads(tool("log-dirs", "--describe", "--topic-list", "tooled").splitlines()[-1])
    names = [
        part["partition"] for broker in held["brokers"] for folder in broker["logDirs"] for part in folder["partitions"]
    ]
    assert names == ["tooled-0"] * 3


def test_voters_are_shown_and_one_at_a_time_is_changed(cluster: Cluster) -> None:
    cluster.wait_healthy()
    shown = as_json(cluster, "cluster", "voters")
    assert sorted(member["node"] for member in shown["members"]) == [1, 2, 3]
    leaver = next(member["node"] for member in shown["members"] if member["node"] != shown["leader"])
    removed = as_json(cluster, "cluster", "voters", "--remove", str(leaver))
    assert sorted(member["node"] for member in removed["members"] if member["role"] != "observer") == sorted(
        {1, 2, 3} - {leaver}
    )
    added = as_json(cluster, "cluster", "voters", "--add", str(leaver))
    assert sorted(member["node"] for member in added["members"] if member["role"] != "observer") == [1, 2, 3]

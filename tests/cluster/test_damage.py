"""Damaged files under real nodes: the scrubber or a read finds the damage, and the other replicas mend it."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from logeion.log.checks.verify import verify_log_directory
from tests.harness.cluster import LONG_SESSION, Cluster, running_cluster
from tests.harness.command import run_logeion
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

KEY = "orders-0"
VALUES = [b"%04d" % number * 5_000 for number in range(200)]
QUICK = LONG_SESSION | {"LOGEION_SCRUB__INTERVAL_MS": "200", "LOGEION_SCRUB__BYTES_PER_S": "100000000"}


def fill(cluster: Cluster) -> bytes:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    config = {"segment.bytes": "1048576", "min.insync.replicas": "2"}
    admin.create_topics([NewTopic("orders", 1, 3, config=config)])["orders"].result(20)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, "batch.num.messages": 2})
    for value in VALUES:
        producer.produce("orders", value, partition=0)
    assert producer.flush(30) == 0
    sound = max((content(cluster, node) for node in cluster.nodes), key=len)
    restored(cluster, sound)
    return sound


def segments(cluster: Cluster, node: int) -> list[Path]:
    return sorted(cluster.folder_of(node, KEY).glob("*.log"))


def content(cluster: Cluster, node: int) -> bytes:
    while True:
        # A repair may remove a segment between the listing and the read.
        with contextlib.suppress(FileNotFoundError):
            return b"".join(path.read_bytes() for path in segments(cluster, node))


@contextlib.contextmanager
def at_once(cluster: Cluster) -> Iterator[None]:
    """No node runs meanwhile, so no repair begins before all the damage is done."""
    for node in cluster.nodes:
        cluster.pause_node(node)
    try:
        yield
    finally:
        cluster.resume_all()


def flip(path: Path, at: int) -> None:
    with path.open("r+b") as file:
        file.seek(at)
        file.write(bytes([path.read_bytes()[at] ^ 4]))


def metric(cluster: Cluster, node: int, name: str) -> float:
    with urllib.request.urlopen(f"http://{cluster.admin(node)}/metrics", timeout=20) as answer:
        return float(re.findall(rf"^logeion_{name} (\S+)", answer.read().decode(), re.MULTILINE)[0])


def restored(cluster: Cluster, sound: bytes) -> None:
    until(lambda: all(content(cluster, node) == sound for node in cluster.nodes), seconds=60, what="equal replicas")
    cluster.wait_healthy()


def read(cluster: Cluster, count: int = len(VALUES)) -> list[bytes | None]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "none", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, 0)])
    try:
        return [message.value() for message in consumer.consume(count, 30)]
    finally:
        consumer.close()


def test_three_replicas_that_are_damaged_in_different_places_mend_each_other(tmp_path: Path) -> None:
    with running_cluster(tmp_path, environment=QUICK) as cluster:
        sound = fill(cluster)
        with at_once(cluster):
            flip(segments(cluster, 1)[0], 6)
            flip(segments(cluster, 2)[0], 500_000)
            flip(segments(cluster, 2)[2].with_suffix(".index"), 6)
            segments(cluster, 3)[1].write_bytes(segments(cluster, 3)[1].read_bytes()[:100_000])
            segments(cluster, 3)[2].unlink()
        restored(cluster, sound)
        assert read(cluster) == VALUES
        for node in cluster.nodes:
            assert verify_log_directory(cluster.folder_of(node, KEY)).problems == []
            assert f"the replica of {KEY} on node {node} is damaged" in cluster.log_tail(5_000)
        assert metric(cluster, 1, "damage_found_total") == metric(cluster, 1, "replicas_restored_total") == 1
        assert 0 < metric(cluster, 1, "repair_bytes_total") < 50_000


def test_a_consumer_does_not_skip_a_missing_segment_but_waits_for_another_leader(tmp_path: Path) -> None:
    with running_cluster(tmp_path, environment=LONG_SESSION) as cluster:
        sound = fill(cluster)
        segments(cluster, cluster.leader(KEY).node)[1].unlink()
        assert read(cluster) == VALUES
        restored(cluster, sound)


@pytest.mark.release
def test_a_leader_whose_directory_is_deleted_is_copied_anew(tmp_path: Path) -> None:
    with running_cluster(tmp_path, environment=LONG_SESSION) as cluster:
        sound, leader = fill(cluster), cluster.leader(KEY)
        # In one step, for the leader still writes there.
        cluster.folder_of(leader.node, KEY).rename(tmp_path / "deleted")
        cluster.kill(leader)
        restored(cluster, sound)
        assert read(cluster) == VALUES
        assert "has had records, but its files are gone" in cluster.log_tail(5_000)

        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        admin.delete_topics(["orders"])["orders"].result(20)
        until(
            lambda: not any(list(cluster.folder_of(node).glob("*.held")) for node in cluster.nodes), 30, what="no notes"
        )
        fill(cluster)
        assert sum(metric(cluster, node, "damage_found_total") for node in cluster.nodes) == 1


def accept_loss(directory: Path, *flags: str) -> subprocess.CompletedProcess[str]:
    return run_logeion("log", "accept-loss", str(directory), *flags, timeout=30)


@pytest.mark.release
def test_accept_loss_gives_up_only_the_batch_that_no_replica_has(tmp_path: Path) -> None:
    with running_cluster(tmp_path, environment=QUICK) as cluster:
        fill(cluster)
        assert "no broker has found damage" in accept_loss(cluster.folder_of(1, KEY), "--yes").stderr
        with at_once(cluster):
            for node in cluster.nodes:
                flip(segments(cluster, node)[0], 510_000)
        until(
            lambda: cluster.log_tail(5_000).count("cannot be restored yet") >= 3,
            seconds=60,
            what="three failed repairs",
        )
        [last] = until(lambda: len(isr := cluster.isr(KEY)) == 1 and isr, 30, "one replica in the ISR")
        directory, damaged = cluster.folder_of(last, KEY), content(cluster, last)
        assert accept_loss(directory).returncode and content(cluster, last) == damaged
        # The command is refused while the node makes another attempt.
        said = until(lambda: accept_loss(directory, "--yes", "-o", "json").stdout, seconds=60, what="accept-loss")
        [lost] = json.loads(said)["lost"]
        assert lost["start"] <= 25 < lost["end"] <= lost["start"] + 2
        restored(cluster, content(cluster, last))
        left = VALUES[: lost["start"]] + VALUES[lost["end"] :]
        assert read(cluster, len(left)) == left

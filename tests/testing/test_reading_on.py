"""Consumers go on through what happens to their cluster: all of it away, and a leader that lacks what they read."""

from __future__ import annotations

import threading
from typing import Any

import pytest

import logeion
import logeion.testing
from logeion.compat.kafka import KafkaConsumer
from logeion.testing import Cluster, TopicFactory
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier


class Reading(threading.Thread):
    """A program that reads in a loop until its consumer is closed."""

    def __init__(self, consumer: Any) -> None:
        super().__init__()
        self.consumer = consumer
        self.seen: list[bytes] = []
        self.start()

    def run(self) -> None:
        self.seen.extend(record.value for record in self.consumer)

    def wait(self, count: int) -> list[bytes]:
        until(lambda: len(self.seen) >= count, 60, lambda: f"{count} records; {self.seen}")
        return self.seen

    def end(self) -> None:
        self.consumer.close()
        self.join()


def test_every_face_reads_on_when_the_whole_cluster_was_away(
    logeion_cluster: Cluster, logeion_topic: TopicFactory
) -> None:
    topic = logeion_topic()
    settings: dict[str, Any] = {"bootstrap_servers": logeion_cluster.bootstrap, "auto_offset_reset": "earliest"}
    readings = [
        Reading(logeion.Consumer(topic, **settings)),
        Reading(logeion.Consumer(topic, group_id=f"{topic}-1", **settings)),
        Reading(logeion.Consumer(topic, group_id=f"{topic}-2", group_protocol="consumer", **settings)),
        Reading(KafkaConsumer(topic, group_id=f"{topic}-3", **settings)),
    ]
    try:
        logeion_cluster.produce(topic, "before")
        for reading in readings:
            reading.wait(1)
        for node in logeion_cluster.nodes:
            logeion_cluster.kill(node)
        logeion_cluster.heal()
        logeion_cluster.produce(topic, "after")
        for reading in readings:
            assert reading.wait(2) == [b"before", b"after"]
    finally:
        for reading in readings:
            reading.end()


def test_what_an_unclean_leader_has_instead_of_what_was_read_is_read_too(caplog: pytest.LogCaptureFixture) -> None:
    # Only the node that is killed may leave the ISR, not one that is held up.
    with logeion.testing.cluster(5, {"controller.session_ms": "3000", "replica.lag_time_max_ms": "600000"}) as cluster:
        configs = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
        topic = cluster.topic(configs=configs, replication_factor=2)
        settings: dict[str, Any] = {"bootstrap_servers": cluster.bootstrap, "auto_offset_reset": "earliest"}
        reading = Reading(logeion.Consumer(topic, group_id="g", **settings))
        try:
            kept, lost, new = ([b"%s %d" % (what, n) for n in range(3)] for what in (b"kept", b"lost", b"new"))
            for value in kept:
                cluster.produce(topic, value)
            leader = cluster.leader(topic)
            (other,) = cluster.isr(topic) - {leader}
            cluster.kill(other)
            until(lambda: cluster.isr(topic) == {leader}, 60, lambda: f"in sync: {cluster.isr(topic)}")
            for value in lost:
                cluster.produce(topic, value)
            reading.wait(6)
            cluster.kill(leader)
            cluster.restart(other)
            assert cluster.leader(topic, timeout_s=30) == other
            for value in new:
                cluster.produce(topic, value)
            assert reading.wait(9) == kept + lost + new
            assert "its log differs from offset 3 on; reading continues at offset 3" in caplog.text
        finally:
            reading.end()

"""librdkafka repeats an OffsetFetch after a closed connection, but not after an error about the coordinator."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import confluent_kafka
import pytest

import logeion.testing
from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.wire import apis
from logeion.wire.errors import CoordinatorNotAvailableError
from tests.harness.broker import running_broker
from tests.harness.polling import until
from tests.harness.wire_client import WireClient, ask

pytestmark = pytest.mark.second_tier


def move_coordinator(cluster: logeion.testing.Cluster) -> None:
    """Returns when the former coordinator knows of the move."""
    old = cluster.leader(OFFSETS_TOPIC)
    address, replicas = cluster.address(old), [*({1, 2, 3} - {old}), old]
    topic = apis.ReassignableTopic(OFFSETS_TOPIC, [apis.ReassignablePartition(0, replicas)])
    ask(address, 45, 0, apis.AlterPartitionReassignmentsRequest(20_000, topics=[topic]))

    def elected() -> bool:
        ask(address, 43, 1, apis.ElectLeadersRequest(0, None, 9000))
        return ask(address, 10, 2, apis.FindCoordinatorRequest("g", 0)).node_id == replicas[0]

    until(elected, 60, "the new coordinator")


@pytest.mark.release
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_librdkafka_reads_from_its_offset_when_the_coordinator_moves_at_the_assignment(protocol: str) -> None:
    with logeion.testing.cluster(3, {"groups.offsets_partitions": 1}) as cluster:
        topic = cluster.topic()
        for value in (b"read", b"unread"):
            cluster.produce(topic, value)
        settings: dict[str, Any] = {"bootstrap.servers": cluster.bootstrap, "group.id": "g"}
        with closing(confluent_kafka.Consumer(settings)) as earlier:
            earlier.commit(offsets=[confluent_kafka.TopicPartition(topic, 0, 1)], asynchronous=False)
        # No heartbeat should find the move first.
        settings |= {"heartbeat.interval.ms": 15_000} if protocol == "classic" else {"group.protocol": protocol}
        with closing(confluent_kafka.Consumer(settings)) as consumer:
            consumer.subscribe([topic], on_assign=lambda _, partitions: partitions and move_coordinator(cluster))
            assert until(lambda: consumer.consume(1, 0.1), 90, "a record")[0].value() == b"unread"


def test_only_librdkafka_loses_its_connection_also_after_a_login(tmp_path: Path) -> None:
    """One node cannot create an offsets topic with three replicas, so no coordinator is available."""
    users, settings = tmp_path / "users", tmp_path / "settings.toml"
    users.touch(mode=0o600)
    users.write_text("ann=a-long-password\n")
    settings.write_text(
        'groups.offsets_replication_factor = 3\nlisteners.protocol = "SASL_PLAINTEXT"\n'
        f'sasl.mechanisms = "PLAIN"\nsasl.users_file = "{users}"\nacls.enabled = true\nacls.super_users = "User:ann"\n'
    )
    named = [apis.OffsetFetchRequestTopic("t", [0])]
    with running_broker(tmp_path / "broker", "--config", str(settings)) as broker:

        def fetch(software: str, topics: Any) -> int:
            with WireClient(broker.bootstrap, timeout_s=60) as client:
                client.ask(18, 3, apis.ApiVersionsRequest(software, "1"))
                client.ask(17, 1, apis.SaslHandshakeRequest("PLAIN"))
                assert not client.ask(36, 1, apis.SaslAuthenticateRequest(b"\0ann\0a-long-password")).error_code
                return client.ask(9, 7, apis.OffsetFetchRequest("g", topics)).error_code

        assert fetch("apache-kafka-java", named) == fetch("librdkafka", None) == CoordinatorNotAvailableError.code
        for software in ("librdkafka", "confluent-kafka-go"):
            with pytest.raises(ConnectionError):
                fetch(software, named)

"""What happens to a group when the actors around it die, idle, or are not there at all."""

from __future__ import annotations

import re
import signal
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import confluent_kafka
import kafka
import pytest
from kafka.admin import KafkaAdminClient, NewTopic

from logeion.actors.runtime import signals
from tests.harness.broker import Broker, running_broker
from tests.harness.group_offsets import fill
from tests.harness.members.driver import MemberProcess, until_owned, until_told
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

Where = kafka.TopicPartition
QUICK = """
[groups]
idle_exit_ms = 300
"""


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    settings = tmp_path / "settings.toml"
    settings.write_text(QUICK)
    with running_broker(tmp_path / "broker", "--config", str(settings)) as running:
        yield running


@pytest.fixture
def admin(broker: Broker) -> Iterator[Any]:
    client = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    yield client
    client.close()


@pytest.fixture
def start(broker: Broker, tmp_path: Path) -> Iterator[Callable[..., MemberProcess]]:
    members: list[MemberProcess] = []

    def make(**options: Any) -> MemberProcess:
        errors = tmp_path / f"member-{len(members)}.err"
        members.append(MemberProcess.python("confluent", errors, bootstrap=broker.bootstrap, **options))
        return members[-1]

    yield make
    for member in members:
        member.end()


def coordinators(broker: Broker, group: str = "") -> list[str]:
    """The Coordinators of this group or of all groups, the group index not counted."""
    return [actor for actor in broker.actors() if actor.startswith(f"coordinator/{group}")]


def commit(broker: Broker, group: str, topic: str, offset: int) -> None:
    """As one who reads by assignment and only keeps positions in a group."""
    consumer = kafka.KafkaConsumer(bootstrap_servers=broker.bootstrap, group_id=group, enable_auto_commit=False)
    consumer.assign([Where(topic, 0)])
    consumer.commit({Where(topic, 0): kafka.OffsetAndMetadata(offset, "", -1)})
    consumer.close()


def committed(admin: Any, group: str) -> dict[tuple[str, int], int]:
    found = admin.list_group_offsets({group: None})[group]
    return {(where.topic, where.partition): offset.offset for where, offset in found.items()}


def test_an_idle_coordinator_goes_and_what_it_knew_is_answered_without_it(broker: Broker, admin: Any) -> None:
    admin.create_topics([NewTopic("t", 1, 1)])
    commit(broker, "simple", "t", 7)
    until(lambda: not coordinators(broker), 30, "an idle coordinator ends")
    assert committed(admin, "simple") == {("t", 0): 7}
    assert admin.describe_groups(["simple"])["simple"]["group_state"] == "Empty"
    assert [group["group_id"] for group in admin.list_groups()] == ["simple"]
    assert not coordinators(broker), "asking started no process"
    commit(broker, "simple", "t", 9)
    assert committed(admin, "simple") == {("t", 0): 9}


def test_a_group_outlives_the_leader_of_its_offsets_and_everything_else(
    broker: Broker, admin: Any, start: Callable[..., MemberProcess]
) -> None:
    admin.create_topics([NewTopic("t", 4, 1)])
    members = [start(group="g", topics=["t"], commits=True) for _ in range(2)]
    everything = {("t", partition) for partition in range(4)}
    until_owned(members, everything, 20)
    producer = kafka.KafkaProducer(bootstrap_servers=broker.bootstrap)
    sent = 0
    for victim in ("partition/__consumer_offsets-0", "index/__consumer_offsets-0", "node/1", "controller/1"):
        before = len(members[0].of("assigning")) + len(members[1].of("assigning"))
        broker.kill(victim)
        for partition in range(4):
            producer.send("t", f"{victim} {partition}".encode(), partition=partition).get(30)
            sent += 1
        until_told(lambda: sum(len(member.records) for member in members) == sent, 20, members)  # noqa: B023
        until_told(lambda: sum(committed(admin, "g").values()) == sent, 20, members)  # noqa: B023
        after = len(members[0].of("assigning")) + len(members[1].of("assigning"))
        assert after == before, f"the death of {victim} moved partitions\n{broker.log_tail()}"
    producer.close()
    assert all(event["ok"] for member in members for event in member.of("commit"))


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_an_offset_fetch_outlives_the_leader_of_the_offsets(protocol: str, broker: Broker, admin: Any) -> None:
    """librdkafka would not ask again after NOT_COORDINATOR, and would never read its partition."""
    admin.create_topics([NewTopic("t", 1, 1)])
    with closing(kafka.KafkaProducer(bootstrap_servers=broker.bootstrap)) as producer:
        for value in (b"read", b"unread"):
            producer.send("t", value).get(30)
    commit(broker, "g", "t", 1)
    log, workers, messages = Mock(), [], []
    settings = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "group.protocol": protocol}
    with closing(confluent_kafka.Consumer(settings, debug="protocol", logger=log)) as consumer:

        def stop_workers(*_: Any) -> None:
            workers.extend(map(broker.process_of, ("partition/__consumer_offsets-0", "coordinator/g")))
            signals.send_signal(workers, signal.SIGSTOP)

        def has_asked() -> bool:
            messages.extend(consumer.consume(1, 0.01))
            return "Sent OffsetFetchRequest" in str(log.mock_calls)

        consumer.subscribe(["t"], on_assign=stop_workers)
        try:
            until(has_asked, 30, "the consumer's OffsetFetch")
            until(broker.serves, 30, "the gateway reads that request, and a later one")
        finally:
            signals.send_signal(workers, signal.SIGKILL)
        assert [(got.error(), got.value()) for got in messages or consumer.consume(1, 30)] == [(None, b"unread")]


def test_a_group_outlives_the_gateway(broker: Broker, admin: Any, start: Callable[..., MemberProcess]) -> None:
    admin.create_topics([NewTopic("t", 2, 1)])
    member = start(group="g", topics=["t"], commits=True)
    until_owned([member], {("t", 0), ("t", 1)}, 20)
    port = broker.bootstrap
    broker.kill("gateway/1")
    until(broker.serves, 30)
    assert broker.bootstrap == port
    producer = kafka.KafkaProducer(bootstrap_servers=broker.bootstrap)
    producer.send("t", b"after", partition=1).get(30)
    producer.close()
    until_told(lambda: len(member.records) == 1, 20, [member])
    until_told(lambda: member.of("commit"), 20, [member])


@pytest.mark.release
def test_a_restart_of_the_whole_node_keeps_generation_and_positions(
    broker: Broker, start: Callable[..., MemberProcess]
) -> None:
    """Nobody rebalances if all are back within their sessions; whoever is not is out, though nobody asks."""
    admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    admin.create_topics([NewTopic("t", 1, 1)])
    member = start(group="g", topics=["t"], session_ms=8_000)
    until_owned([member], {("t", 0)}, 20)
    commit(broker, "simple", "t", 5)
    admin.close()
    broker.stop(signal.SIGTERM)
    # Only now, or its session could end before the stop.
    member.kill()
    broker.start()
    admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    assert admin.describe_groups(["g"])["g"]["group_state"] == "Stable"
    assert committed(admin, "simple") == {("t", 0): 5}
    until(lambda: admin.describe_groups(["g"])["g"]["group_state"] != "Stable", 30, "the dead member is missed")
    until(lambda: not coordinators(broker), 30, "and its coordinator goes again")
    admin.close()


def test_positions_in_a_deleted_topic_go_with_it(broker: Broker, admin: Any) -> None:
    admin.create_topics([NewTopic("t", 1, 1), NewTopic("kept", 1, 1)])
    commit(broker, "running", "t", 3)
    commit(broker, "idle", "t", 4)
    commit(broker, "idle", "kept", 5)
    admin.delete_topics(["t"])
    until(lambda: committed(admin, "running") == {}, 30, "a running group forgets")
    until(lambda: committed(admin, "idle") == {("kept", 0): 5}, 30, "so does an idle one")
    admin.create_topics([NewTopic("t", 1, 1)])
    assert committed(admin, "running") == {}


def test_ten_thousand_groups_are_known_without_a_coordinator(broker: Broker) -> None:
    admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    admin.create_topics([NewTopic("t", 3, 1)])
    commit(broker, "g0", "t", 1)
    admin.close()
    broker.stop()
    fill(broker.data / "__consumer_offsets-0", 10_000)
    broker.start()
    admin = KafkaAdminClient(bootstrap_servers=broker.bootstrap)
    assert len(admin.list_groups()) == 10_000
    assert committed(admin, "g4321") == {("t", partition): 4321 for partition in range(3)}
    assert admin.describe_groups(["g1"])["g1"]["group_state"] == "Empty"
    admin.close()
    assert not coordinators(broker)
    indexed = re.findall(r"(\d+) groups indexed in ([0-9.]+) s", broker.log_tail(200))
    assert indexed[-1][0] == "10000"

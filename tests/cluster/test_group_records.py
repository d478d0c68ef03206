"""The records of groups on a real node: their migration to Kafka's format, Kafka's own readers, and crashes."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from logeion.actors.coordinator.stored import is_msgpack
from logeion.wire import apis, errors
from logeion.wire.records import Record, read_records
from tests.actors.coordinator.test_machine import subscription
from tests.harness.broker import Broker, running_broker
from tests.harness.in_process import run
from tests.harness.peers import java
from tests.harness.polling import until
from tests.harness.wire_client import WireClient
from tests.interop.conftest import need_java
from tests.interop.pending_offsets import UNSTABLE, Committer, Position, answered

pytestmark = pytest.mark.second_tier

UPGRADE, UNSAFE_DOWNGRADE = 1, 3
SESSION_MS = 600_000


def finalise(broker: Broker, level: int, how: int) -> None:
    update = apis.FeatureUpdate(feature="transaction.version", max_version_level=level, upgrade_type=how)
    assert answered(broker.bootstrap, 57, 2, apis.UpdateFeaturesRequest(feature_updates=[update])).error_code == 0


def join_classic(broker: Broker, group: str) -> None:
    request = apis.JoinGroupRequest(
        group_id=group,
        session_timeout_ms=SESSION_MS,
        rebalance_timeout_ms=SESSION_MS,
        group_instance_id="fixed",
        protocol_type="consumer",
        protocols=[apis.JoinGroupRequestProtocol(name="range", metadata=subscription("t"))],
    )
    assert answered(broker.bootstrap, 11, 7, request).error_code == 0


def join_consumer(broker: Broker, group: str) -> None:
    request = apis.ConsumerGroupHeartbeatRequest(
        group_id=group, member_id="a", rebalance_timeout_ms=1, subscribed_topic_names=["t"], topic_partitions=[]
    )
    assert answered(broker.bootstrap, 68, 1, request).error_code == 0


def described(broker: Broker) -> list[Any]:
    requests = (
        (15, 5, apis.DescribeGroupsRequest(groups=["classic"])),
        (69, 1, apis.ConsumerGroupDescribeRequest(group_ids=["mixed"])),
    )
    return [answered(broker.bootstrap, *request, lambda response: response.groups[0]) for request in requests]


def logged(broker: Broker, topic: str = "__consumer_offsets") -> list[Record]:
    paths = sorted(broker.data.glob(f"{topic}-*/*.log"))
    return [record for path in paths for record in read_records(path.read_bytes(), max_bytes=1 << 20)]


def formats(broker: Broker) -> set[str]:
    """The formats of the records that compaction would keep."""
    newest = {record.key: record.value for record in logged(broker)}
    return {"msgpack" if is_msgpack(key) else "kafka" for key, value in newest.items() if key and value}


@pytest.fixture(scope="module")
def migrated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Broker, list[Any]]]:
    """A node whose groups began in msgpack, and how they were described then. Group "idle" had no Coordinator."""
    folder = tmp_path_factory.mktemp("records")
    settings = folder / "settings.toml"
    settings.write_text(f"[groups]\nidle_exit_ms = 300\nconsumer_session_timeout_ms = {SESSION_MS}\n")
    with running_broker(folder, "--config", str(settings)) as broker:
        finalise(broker, 0, UNSAFE_DOWNGRADE)
        with WireClient(broker.bootstrap) as wire:
            wire.create("t", 1)
        Position(broker.bootstrap, "t", "idle").commit(7)
        join_classic(broker, "classic")
        join_consumer(broker, "mixed")
        join_classic(broker, "mixed")
        until(lambda: "coordinator/idle" not in broker.actors(), 30, "an idle Coordinator ends")
        assert formats(broker) == {"msgpack"}
        before = described(broker)
        finalise(broker, 2, UPGRADE)
        until(lambda: formats(broker) == {"kafka"}, 60, "running and idle groups are rewritten")
        producer = Committer(Position(broker.bootstrap, "t", "copier"), 5, "copy")
        assert producer.commit(9) == 0
        producer.end(commit=True)
        assert producer.position.stable() == 9
        yield broker, before


@pytest.fixture
def broker(migrated: tuple[Broker, list[Any]]) -> Broker:
    return migrated[0]


def test_migrated_groups_are_the_same_after_a_restart(migrated: tuple[Broker, list[Any]]) -> None:
    broker, before = migrated
    broker.stop()
    broker.start()
    assert [len(group.members) for group in before] == [1, 2]
    assert described(broker) == before
    assert Position(broker.bootstrap, "t", "idle").stable() == 7


@pytest.mark.parametrize("victim", ["index/__consumer_offsets-0", "partition/__consumer_offsets-0"])
def test_pending_offsets_outlive_the_actors_of_their_group(broker: Broker, victim: str) -> None:
    position = Position(broker.bootstrap, "t")
    position.commit(1)
    commits, aborts = Committer(position, 5), Committer(position, 3)
    assert commits.commit(2) == aborts.commit(3) == 0
    broker.kill(victim)
    assert (position.fetch(), position.fetch(stable=False)) == ((UNSTABLE, -1), (0, 1))
    join_classic(broker, position.group)
    assert position.fetch() == (UNSTABLE, -1), "a new Coordinator has loaded the pending offsets"
    commits.end(commit=True)
    aborts.end(commit=False)
    assert position.stable() == 2


@pytest.mark.parametrize(
    ("version", "error"), [(3, errors.InvalidTxnStateError), (5, errors.InvalidProducerEpochError)]
)
def test_offsets_that_reach_the_log_after_the_abort_are_refused(broker: Broker, version: int, error: Any) -> None:
    position = Position(broker.bootstrap, "t")
    join_classic(broker, position.group)
    producer = Committer(position, version)
    assert producer.commit(1) == 0
    coordinator = f"coordinator/{position.group}"
    with ThreadPoolExecutor() as pool, WireClient(broker.bootstrap) as wire:
        end = wire.latest("__consumer_offsets", 0)
        # An operator's pause lasts. Any other is taken for a hang after a second or so.
        run("actor", "pause", coordinator, "--for", "5m", "--yes", "-b", broker.bootstrap)

        def count_waiting() -> int:
            return json.loads(run("actor", "show", coordinator, "-o", "json", "-b", broker.bootstrap))["waiting"]

        before = count_waiting()
        late = pool.submit(producer.commit, 2, add=False, **producer.ids)
        until(lambda: count_waiting() > before, 20, "the verified commit waits for its Coordinator")
        producer.end(commit=False)
        until(lambda: wire.latest("__consumer_offsets", 0) > end, 20, "the marker")
        run("actor", "resume", coordinator, "-b", broker.bootstrap)
        assert late.result() == error.code
    assert position.fetch() == (0, -1)


def tool(name: str, *arguments: str) -> str:
    need_java()
    done = subprocess.run(
        java(f"org.apache.kafka.tools.{name}", *arguments), capture_output=True, text=True, timeout=90
    )
    assert done.returncode == 0 and "Exception" not in done.stderr, done.stderr
    return done.stdout


def dumped(broker: Broker, topic: str, decoder: str) -> list[tuple[Any, Any]]:
    """The keys and values that kafka-dump-log shows."""
    output = tool("DumpLogSegments", decoder, "--files", ",".join(map(str, broker.data.glob(f"{topic}-*/*.log"))))
    assert "Error" not in output, output
    return [
        (json.loads(key), json.loads(value)["data"])
        for key, value in re.findall(r"key: (\{.*) payload: (\{.*)", output)
    ]


@pytest.mark.oracle
def test_kafkas_dump_tool_decodes_every_type_of_record(broker: Broker) -> None:
    found = dumped(broker, "__consumer_offsets", "--offsets-decoder")
    assert len(found) == sum(
        bool(stored_record.key and stored_record.value and not is_msgpack(stored_record.key))
        for stored_record in logged(broker)
    )
    of = {(int(key["type"]), *key["data"].values()): value for key, value in found}
    (fixed,) = (key[2] for key in of if key[0] == 5 and key[2] != "a")
    assert (of[1, "idle", "t", 0]["offset"], of[1, "copier", "t", 0]["offset"]) == (7, 9)
    assert of[2, "classic"]["members"][0]["subscription"]["topics"] == ["t"]
    assert of[3, "mixed"]["epoch"] == of[6, "mixed"]["assignmentEpoch"] == 2
    assert of[5, "mixed", fixed]["classicMemberMetadata"]["sessionTimeoutMs"] == SESSION_MS
    assert of[7, "mixed", "a"]["topicPartitions"][0]["partitions"] == [0]
    assert of[8, "mixed", "a"]["assignedPartitions"][0]["assignmentEpochs"] == [1]
    states = dumped(broker, "__transaction_state", "--transaction-log-decoder")
    assert [state["transactionStatus"] for key, state in states if key["data"]["transactionalId"] == "copy"][:3] == [
        0,
        1,
        2,
    ]


@pytest.mark.oracle
@pytest.mark.parametrize(
    ("topic", "formatter", "shown"),
    [
        ("__consumer_offsets", "Offsets", r'"group":"idle","topic":"t","partition":0.{,50}"offset":7,'),
        ("__consumer_offsets", "GroupMetadata", r'"group":"classic".{,400}"groupInstanceId":"fixed"'),
        ("__transaction_state", "TransactionLog", r'"transactionalId":"copy".{,300}"topic":"__consumer_offsets"'),
    ],
    ids=["offsets", "groups", "transactions"],
)
def test_kafkas_console_consumer_formats_the_records(broker: Broker, topic: str, formatter: str, shown: str) -> None:
    arguments = ["--bootstrap-server", broker.bootstrap, "--topic", topic, "--from-beginning"]
    arguments += ["--max-messages", str(len(logged(broker, topic)))]
    arguments += ["--formatter", f"org.apache.kafka.tools.consumer.{formatter}MessageFormatter"]
    assert re.search(shown, tool("consumer.ConsoleConsumer", *arguments))

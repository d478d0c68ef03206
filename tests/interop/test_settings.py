"""Settings of topics, brokers, groups and client metrics: what is accepted, what is refused, and what it then does.

Each test says the same of Apache Kafka. Its brokers apply what was set a moment later, so that is waited for.
"""

from __future__ import annotations

import itertools
import subprocess
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from logeion.wire.apis import ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, ListConfigResourcesRequest
from tests.harness.error_codes import Code
from tests.harness.peers import java
from tests.interop.clients import Client, Record
from tests.interop.conftest import need_java
from tests.interop.settings import (
    APPEND,
    BAD_NAME,
    BROKER,
    DELETE,
    GROUP,
    INVALID_CONFIG,
    INVALID_REQUEST,
    LOGGER,
    METRICS,
    SET,
    SUBTRACT,
    TOPIC,
    UNKNOWN_TOPIC,
    Admin,
    until,
)

pytestmark = pytest.mark.second_tier


@pytest.fixture(scope="module")
def admin(bootstrap: str) -> Admin:
    return Admin(bootstrap)


@pytest.fixture
def topic(admin: Admin, topic_name: str) -> Iterator[str]:
    assert admin.create(topic_name) == 0
    yield topic_name
    admin.delete(topic_name)


def test_what_no_topic_has_can_be_deleted_from_one_and_not_set(admin: Admin, topic: str) -> None:
    assert admin.alter(TOPIC, topic, ("no.such.key", DELETE, None), ("retention.ms", SET, "5000")) == 0
    until(lambda: admin.value(TOPIC, topic, "retention.ms") == ("5000", 1))
    for operation in (SET, APPEND, SUBTRACT):
        assert admin.alter(TOPIC, topic, ("no.such.key", operation, "1")) == INVALID_CONFIG


@pytest.mark.parametrize(
    ("name", "changes", "code"),
    [
        (None, [("retention.ms", SET, None)], INVALID_REQUEST),
        (None, [("cleanup.policy", APPEND, None)], INVALID_REQUEST),
        (None, [("retention.ms", APPEND, "5")], INVALID_CONFIG),
        (None, [("retention.ms", SET, "5"), ("retention.ms", SET, "6")], INVALID_REQUEST),
        ("", [("retention.ms", SET, "5")], INVALID_REQUEST),
        ("no-such-topic", [("no.such.key", DELETE, None)], UNKNOWN_TOPIC),
        ("no spaces", [("retention.ms", SET, "5")], BAD_NAME),
    ],
)
def test_a_change_that_cannot_be_is_answered_with_kafkas_code(
    admin: Admin, topic: str, name: str | None, changes: list[tuple[str, int, str | None]], code: int
) -> None:
    assert admin.alter(TOPIC, topic if name is None else name, *changes) == code


# Key, value as it is set, and value as it is shown; None where it is refused.
VALUES = [
    ("cleanup.policy", "", ""),
    ("cleanup.policy", " compact , delete ", "compact,delete"),
    ("cleanup.policy", "delete,", None),
    ("cleanup.policy", "none", None),
    ("compression.gzip.level", "-1", "-1"),
    ("compression.gzip.level", "0", None),
    ("compression.gzip.level", "9", "9"),
    ("compression.gzip.level", "10", None),
    ("compression.lz4.level", "17", "17"),
    ("compression.lz4.level", "18", None),
    ("compression.zstd.level", "-131072", "-131072"),
    ("compression.zstd.level", "23", None),
    ("compression.type", "none", None),
    ("preallocate", "TRUE", "true"),
    ("preallocate", "yes", None),
    ("retention.bytes", "-5", "-5"),
    ("retention.ms", "-2", None),
    ("retention.ms", "+7", "7"),
    ("retention.ms", "1_000", None),
    ("segment.index.bytes", "4", "4"),
    ("segment.index.bytes", "3", None),
    ("min.cleanable.dirty.ratio", "1", "1.0"),
    ("min.cleanable.dirty.ratio", "1.1", None),
    ("max.compaction.lag.ms", "1", "1"),
    ("leader.replication.throttled.replicas", "0:1,1:2", "0:1,1:2"),
    ("leader.replication.throttled.replicas", "none", None),
    ("remote.storage.enable", "false", "false"),
    ("remote.storage.enable", "true", None),
    ("remote.log.copy.disable", "true", "true"),
    ("remote.log.delete.on.disable", "true", "true"),
    ("local.retention.ms", "1000", "1000"),
    ("local.retention.ms", "-3", None),
    ("local.retention.bytes", "-2", "-2"),
]


def test_values_of_topics_have_kafkas_limits_at_a_change_and_at_a_creation(
    admin: Admin, topic: str, topic_name: str
) -> None:
    for number, (key, value, shown) in enumerate(VALUES):
        code = 0 if shown is not None else INVALID_CONFIG
        assert admin.alter(TOPIC, topic, (key, SET, value)) == code, (key, value)
        assert admin.create(f"{topic_name}.{number}", {key: value}) == code, (key, value)
        if shown is not None:
            until(lambda key=key, shown=shown: admin.value(TOPIC, topic, key) == (shown, 1))
            assert admin.value(TOPIC, f"{topic_name}.{number}", key) == (shown, 1)
            admin.delete(f"{topic_name}.{number}")
            assert admin.alter(TOPIC, topic, (key, DELETE, None)) == 0


def test_a_least_lag_of_compaction_above_the_most_is_refused(admin: Admin, topic: str, topic_name: str) -> None:
    lags = {"min.compaction.lag.ms": "10", "max.compaction.lag.ms": "5"}
    assert admin.alter(TOPIC, topic, *((key, SET, value) for key, value in lags.items())) == INVALID_CONFIG
    assert admin.create(f"{topic_name}.lags", {**lags}) == INVALID_CONFIG


# Where both have a row, it is the same in these: type, whether it can be changed, and the name at the broker.
KEYS_OF_TOPICS = {
    "cleanup.policy": (7, "log.cleanup.policy"),
    "compression.type": (2, "compression.type"),
    "compression.zstd.level": (3, "compression.zstd.level"),
    "delete.retention.ms": (5, "log.cleaner.delete.retention.ms"),
    "file.delete.delay.ms": (5, "log.segment.delete.delay.ms"),
    "flush.messages": (5, "log.flush.interval.messages"),
    "index.interval.bytes": (3, "log.index.interval.bytes"),
    "max.message.bytes": (3, "message.max.bytes"),
    "message.timestamp.type": (2, "log.message.timestamp.type"),
    "min.cleanable.dirty.ratio": (6, "log.cleaner.min.cleanable.ratio"),
    "preallocate": (1, "log.preallocate"),
    "remote.storage.enable": (1, None),
    "retention.bytes": (5, "log.retention.bytes"),
    "segment.bytes": (3, "log.segment.bytes"),
    "segment.index.bytes": (3, "log.index.size.max.bytes"),
}
KEYS_OF_BROKERS = {
    "advertised.listeners": (7, True),
    "auto.create.topics.enable": (1, True),
    "compression.type": (2, False),
    "connections.max.idle.ms": (5, True),
    "default.replication.factor": (3, True),
    "group.consumer.heartbeat.interval.ms": (3, True),
    "group.consumer.session.timeout.ms": (3, True),
    "log.dirs": (7, True),
    "log.retention.ms": (5, False),
    "log.segment.bytes": (3, False),
    "max.connections": (3, False),
    "message.max.bytes": (3, False),
    "min.insync.replicas": (3, False),
    "node.id": (3, True),
    "num.partitions": (3, True),
    "offset.metadata.max.bytes": (3, True),
    "offsets.retention.minutes": (3, True),
    "offsets.topic.replication.factor": (4, True),
    "producer.id.expiration.ms": (3, False),
    "unclean.leader.election.enable": (1, False),
}


def test_rows_have_kafkas_types_synonyms_and_read_only_flags(admin: Admin, topic: str) -> None:
    rows = {row.name: row for row in admin.describe(TOPIC, topic).configs}
    for key, (kind, synonym) in KEYS_OF_TOPICS.items():
        row = rows[key]
        assert (row.config_type, row.read_only) == (kind, False), key
        assert [synonym.name for synonym in row.synonyms] == ([synonym] if synonym else []), key
        assert row.documentation
    rows = {row.name: row for row in admin.describe(BROKER, admin.broker).configs}
    shown = {key: (rows[key].config_type, rows[key].read_only) for key in KEYS_OF_BROKERS}
    assert shown == KEYS_OF_BROKERS
    assert rows["default.replication.factor"].value == "1", "what CreateTopics takes"
    assert rows["offsets.retention.minutes"].value in ("576000", "10080"), "our default, or Kafka's"


def test_a_broker_tells_apart_what_it_reads_at_its_start(admin: Admin) -> None:
    for name in ("", admin.broker):
        for key in ("num.partitions", "node.id", "default.replication.factor", "offsets.retention.minutes"):
            assert admin.alter(BROKER, name, (key, SET, "1")) == INVALID_REQUEST, key
            assert admin.alter(BROKER, name, (key, DELETE, None)) == 0, key
        assert admin.alter(BROKER, name, ("message.max.bytes", SET, "-1")) == INVALID_REQUEST
        assert admin.alter(BROKER, name, ("message.max.bytes", SET, None)) == INVALID_REQUEST
        assert admin.alter(BROKER, name, ("producer.id.expiration.ms", SET, "0")) == INVALID_REQUEST
    assert admin.alter(BROKER, admin.broker, ("min.insync.replicas", SET, "1")) == INVALID_CONFIG
    assert admin.alter(BROKER, "4711", ("message.max.bytes", SET, "1000")) == INVALID_REQUEST


def test_a_limit_that_all_brokers_are_told_holds_for_topics_without_their_own(
    admin: Admin, topic: str, topic_name: str, client_named: Callable[[str], Client]
) -> None:
    client, own = client_named("confluent-kafka"), f"{topic_name}.own"
    assert admin.create(own, {"max.message.bytes": "100000"}) == 0
    client.produce(topic, 0, [Record(value=b"x" * 5_000)])
    try:
        assert admin.alter(BROKER, "", ("message.max.bytes", SET, "2000"), ("log.retention.ms", SET, "86400000")) == 0
        until(lambda: admin.value(TOPIC, topic, "max.message.bytes") == ("2000", 3))
        until(lambda: admin.value(TOPIC, topic, "retention.ms") == ("86400000", 3))
        assert admin.value(TOPIC, own, "max.message.bytes") == ("100000", 1)
        assert admin.value(BROKER, admin.broker, "message.max.bytes") == ("2000", 3)
        assert admin.value(BROKER, "", "message.max.bytes") == ("2000", 3)

        def refused() -> bool:
            try:
                client.produce(topic, 0, [Record(value=b"x" * 5_000)])
            except Exception as error:
                return "MSG_SIZE_TOO_LARGE" in str(error) or "too large" in str(error).lower()
            return False

        until(refused)
        client.produce(own, 0, [Record(value=b"x" * 5_000)])
        assert admin.alter(BROKER, admin.broker, ("message.max.bytes", SET, "50000")) == 0
        until(lambda: admin.value(TOPIC, topic, "max.message.bytes") == ("50000", 2))
    finally:
        assert admin.alter(BROKER, admin.broker, ("message.max.bytes", DELETE, None)) == 0
        assert admin.alter(BROKER, "", ("message.max.bytes", DELETE, None), ("log.retention.ms", DELETE, None)) == 0
        admin.delete(own)
    until(lambda: admin.value(TOPIC, topic, "max.message.bytes") == ("1048588", 5))
    until(lambda: not refused())
    client.produce(topic, 0, [Record(value=b"x" * 5_000)])


def test_groups_and_client_metrics_have_settings_before_they_exist(admin: Admin) -> None:
    group, metrics = f"group-{uuid.uuid4().hex[:8]}", f"metrics-{uuid.uuid4().hex[:8]}"
    # 5 s and 45 s are Kafka's least, so that a test cannot ask for less.
    assert admin.alter(GROUP, group, ("consumer.session.timeout.ms", SET, "50000")) == 0
    until(lambda: admin.value(GROUP, group, "consumer.session.timeout.ms") == ("50000", 8))
    assert admin.value(GROUP, f"{group}-2", "consumer.session.timeout.ms") == ("45000", 5)
    for change in (("consumer.session.timeout.ms", SET, "70000"), ("no.such.key", SET, "1")):
        assert admin.alter(GROUP, group, change) == INVALID_CONFIG
    assert admin.alter(GROUP, "", ("consumer.session.timeout.ms", SET, "50000")) == INVALID_REQUEST

    assert admin.alter(METRICS, metrics, ("interval.ms", SET, "60000"), ("metrics", SET, "org.apache.kafka")) == 0
    until(lambda: admin.value(METRICS, metrics, "interval.ms") == ("60000", 7))
    assert admin.value(METRICS, metrics, "match") == ("", 5)
    assert admin.alter(METRICS, metrics, ("interval.ms", SET, "50")) == INVALID_REQUEST
    assert admin.alter(METRICS, metrics, ("match", SET, "colour=red")) == INVALID_CONFIG

    assert {(GROUP, group), (METRICS, metrics), (BROKER, admin.broker)} <= set(admin.listed([]))
    assert (METRICS, metrics) in admin.listed([], 0)
    assert admin.ask(74, ListConfigResourcesRequest(resource_types=[3])).error_code == Code.UNSUPPORTED_VERSION
    assert admin.alter(GROUP, group, ("consumer.session.timeout.ms", DELETE, None)) == 0
    assert admin.alter(METRICS, metrics, ("interval.ms", DELETE, None), ("metrics", DELETE, None)) == 0
    until(lambda: not {(GROUP, group), (METRICS, metrics)} & set(admin.listed([])))


def test_how_much_a_broker_logs_is_set_while_it_runs(admin: Admin) -> None:
    [other] = [row.name for row in admin.describe(LOGGER, admin.broker).configs if row.name != "root"][:1]
    before, source = admin.value(LOGGER, admin.broker, "root")
    assert source == 6
    assert admin.alter(LOGGER, admin.broker, ("root", SET, "ERROR"), (other, SET, "DEBUG")) == 0
    until(lambda: admin.value(LOGGER, admin.broker, "root") == ("ERROR", 6))
    until(lambda: admin.value(LOGGER, admin.broker, other) == ("DEBUG", 6))
    assert admin.alter(LOGGER, admin.broker, (other, DELETE, None)) == 0
    until(lambda: admin.value(LOGGER, admin.broker, other) == ("ERROR", 6))
    assert admin.alter(LOGGER, admin.broker, ("root", SET, before)) == 0
    for change, code in (
        (("root", SET, "debug"), INVALID_CONFIG),
        (("root", SET, " INFO "), INVALID_CONFIG),
        (("root", SET, None), INVALID_REQUEST),
        (("root", APPEND, "INFO"), INVALID_REQUEST),
        (("no.such", SET, "INFO"), INVALID_CONFIG),
        (("no.such", DELETE, None), INVALID_CONFIG),
    ):
        assert admin.alter(LOGGER, admin.broker, change) == code, change
    for name in ("", "x", "4711"):
        assert admin.alter(LOGGER, name, ("root", SET, "INFO")) == INVALID_REQUEST, name


def run_tool(admin: Admin, main: str, *arguments: str) -> str:
    need_java()
    command = java(main, "--bootstrap-server", admin.bootstrap, *arguments)
    done = subprocess.run(command, capture_output=True, text=True, timeout=50)
    assert done.returncode == 0, f"{main} {' '.join(arguments)}: {done.stdout}{done.stderr}"
    return done.stdout


@pytest.mark.parametrize(
    ("kind", "entity", "key", "value"),
    [
        pytest.param("brokers", "", "log.cleaner.delete.retention.ms", "90000000", marks=pytest.mark.release),
        ("brokers", "{broker}", "log.segment.delete.delay.ms", "50000"),
        pytest.param("groups", "billing", "consumer.heartbeat.interval.ms", "6000", marks=pytest.mark.release),
        pytest.param("topics", "{topic}", "preallocate", "true", marks=pytest.mark.release),
    ],
)
def test_kafka_configs_sets_shows_and_removes_a_setting(
    admin: Admin, topic: str, kind: str, entity: str, key: str, value: str
) -> None:
    name = entity.format(broker=admin.broker, topic=topic)
    what = ("--entity-type", kind, *(("--entity-name", name) if name else ("--entity-default",)))
    tool = "kafka.admin.ConfigCommand"
    run_tool(admin, tool, "--alter", *what, "--add-config", f"{key}={value}")
    until(lambda: f"{key}={value}" in run_tool(admin, tool, "--describe", *what))
    run_tool(admin, tool, "--alter", *what, "--delete-config", key)


@pytest.mark.release
def test_kafka_client_metrics_makes_lists_and_removes_a_subscription(admin: Admin) -> None:
    tool, name = "org.apache.kafka.tools.ClientMetricsCommand", ("--name", "every-client")
    run_tool(admin, tool, "--alter", *name, "--interval", "60000", "--metrics", "org.apache.kafka.producer.")
    until(lambda: "every-client" in run_tool(admin, tool, "--list"))
    assert "interval.ms=60000" in run_tool(admin, tool, "--describe", *name)
    run_tool(admin, tool, "--delete", *name)


def test_a_member_beats_as_often_as_its_group_says(admin: Admin, topic: str) -> None:
    """By the protocol, for what clients make of it differs: the interval is in each answer (KIP-848)."""
    group = f"beats-{uuid.uuid4().hex[:8]}"
    assert admin.alter(GROUP, group, ("consumer.heartbeat.interval.ms", SET, "7000")) == 0
    until(lambda: admin.value(GROUP, group, "consumer.heartbeat.interval.ms") == ("7000", 8))
    until(lambda: admin.ask(10, FindCoordinatorRequest(coordinator_keys=[group])).coordinators[0].error_code == 0)
    epochs = itertools.count()
    member = str(uuid.uuid4())

    def beat() -> Any:
        epoch = next(epochs) and state["epoch"]
        request = ConsumerGroupHeartbeatRequest(
            group_id=group,
            member_id=member,
            member_epoch=epoch,
            rebalance_timeout_ms=30_000 if not epoch else -1,
            subscribed_topic_names=[topic] if not epoch else None,
            topic_partitions=[] if not epoch else None,
        )
        answer = admin.ask(68, request)
        state["epoch"] = answer.member_epoch if not answer.error_code else 0
        return answer

    state = {"epoch": 0}
    until(lambda: beat().error_code == 0)
    until(lambda: beat().heartbeat_interval_ms == 7_000)
    assert admin.alter(GROUP, group, ("consumer.heartbeat.interval.ms", SET, "8000")) == 0
    until(lambda: beat().heartbeat_interval_ms == 8_000)
    assert admin.alter(GROUP, group, ("consumer.heartbeat.interval.ms", DELETE, None)) == 0

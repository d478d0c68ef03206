"""Settings that are made while brokers run: of all brokers, of one, of groups and of client metrics."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.metadata.features import SETTINGS, SUPPORTED
from logeion.actors.metadata.image import METADATA_VERSION, MetadataImage
from tests.actors.controller.controller_world import World, refused
from tests.harness.error_codes import Code

FIRST = {METADATA_VERSION: SUPPORTED[METADATA_VERSION]}
MIN_ISR, UNCLEAN = "min.insync.replicas", "unclean.leader.election.enable"


def alter(world: World, resource: str, name: str, *changes: tuple[str, str | None]) -> int:
    wanted = [m.ConfigChange(key=key, operation="delete" if to is None else "set", value=to) for key, to in changes]
    reply = world.ask(m.AlterConfigs(resource=resource, name=name, changes=wanted))
    return 0 if isinstance(reply, m.ConfigsAltered) else refused(reply)


def test_a_topic_without_its_own_value_has_that_of_the_broker_then_of_all_brokers_then_of_the_node() -> None:
    world = World(2)
    world.topic("own", [1], **{"retention.ms": "5"})
    world.topic("t", [1])
    images = {node: MetadataImage({"retention.ms": "40"}, node) for node in (1, 2)}

    def seen(name: str = "t") -> list[str]:
        return [
            image.build_from_snapshot(world.image.snapshot_records()).topic_config_value(name, "retention.ms")
            for image in images.values()
        ]

    assert seen() == ["40", "40"]
    assert alter(world, "broker", "", ("log.retention.ms", "30")) == 0
    assert seen() == ["30", "30"]
    assert alter(world, "broker", "2", ("log.retention.ms", "20")) == 0
    assert seen() == ["30", "20"] and seen("own") == ["5", "5"]
    assert alter(world, "broker", "", ("log.retention.ms", None)) == 0
    assert seen() == ["40", "20"]
    assert alter(world, "broker", "2", ("log.retention.ms", None)) == 0
    assert seen() == ["40", "40"]


def test_an_unclean_election_that_all_brokers_now_allow_is_held_at_once() -> None:
    world = World(2)
    free, own = world.topic("t", [1, 2]), world.topic("own", [1, 2], **{UNCLEAN: "false"})
    world.kill(2)
    world.kill(1)
    world.up(2)
    assert [world.image.partition(topic, 0).leader for topic in (free, own)] == [-1, -1]  # type: ignore[union-attr]
    assert alter(world, "broker", "", (UNCLEAN, "true")) == 0
    assert [world.image.partition(topic, 0).leader for topic in (free, own)] == [2, -1]  # type: ignore[union-attr]


def test_the_least_isr_of_all_brokers_counts_for_topics_without_their_own_and_ends_their_elr() -> None:
    world = World(3)
    topic = world.topic("t", [1, 2, 3], **{"retention.ms": "5"})
    assert alter(world, "broker", "", (MIN_ISR, "3")) == 0
    assert world.image.min_isr("t") == 3
    world.kill(3)
    assert world.image.partition(topic, 0).elr == [3]  # type: ignore[union-attr]
    assert alter(world, "broker", "", (MIN_ISR, "2")) == 0
    assert world.image.partition(topic, 0).elr == []  # type: ignore[union-attr]
    assert alter(world, "broker", "1", (MIN_ISR, "2")) == 40, "brokers must not differ in it"


@pytest.mark.parametrize(
    ("resource", "name", "key", "value", "code"),
    [
        ("broker", "", "num.partitions", "3", Code.INVALID_REQUEST),
        ("broker", "1", "no.such.key", "3", Code.INVALID_REQUEST),
        ("broker", "", "message.max.bytes", "-1", Code.INVALID_REQUEST),
        ("broker", "", "num.io.threads", "16", Code.INVALID_REQUEST),
        ("broker", "", "no.such.key", None, 0),
        ("topic", "t", "no.such.key", None, 0),
        ("topic", "t", "no.such.key", "1", Code.INVALID_CONFIG),
        ("topic", "t", "remote.storage.enable", "true", Code.INVALID_CONFIG),
        ("topic", "t", "remote.storage.enable", "false", 0),
        ("topic", "t", "local.retention.ms", "1000", 0),
        ("group", "g", "consumer.session.timeout.ms", "50000", 0),
        ("group", "g", "consumer.session.timeout.ms", "44999", Code.INVALID_CONFIG),
        ("group", "g", "consumer.heartbeat.interval.ms", "4999", Code.INVALID_CONFIG),
        ("group", "g", "consumer.heartbeat.interval.ms", "15001", Code.INVALID_CONFIG),
        ("group", "g", "share.isolation.level", "read_committed", 0),
        ("group", "g", "streams.num.standby.replicas", "1", Code.INVALID_CONFIG),
        ("group", "g", "no.such.key", "1", Code.INVALID_CONFIG),
        ("group", "g", "no.such.key", None, 0),
        ("group", "", "consumer.session.timeout.ms", "50000", Code.INVALID_REQUEST),
        ("client-metrics", "all", "interval.ms", "60000", 0),
        ("client-metrics", "all", "interval.ms", "99", Code.INVALID_REQUEST),
        ("client-metrics", "all", "match", "client_id=app-.*,client_source_port=1", 0),
        ("client-metrics", "all", "match", "client_id=[", Code.INVALID_CONFIG),
        ("client-metrics", "all", "match", "colour=red", Code.INVALID_CONFIG),
        ("client-metrics", "all", "no.such.key", "1", Code.INVALID_REQUEST),
        ("client-metrics", "", "interval.ms", "60000", Code.INVALID_REQUEST),
        ("client-quotas", "x", "rate", "1", Code.INVALID_REQUEST),
        ("broker-logger", "1", "root", "DEBUG", 0),
        ("broker-logger", "1", "root", "debug", Code.INVALID_CONFIG),
        ("broker-logger", "1", "root", " DEBUG", Code.INVALID_CONFIG),
        ("broker-logger", "1", "no.such", "DEBUG", Code.INVALID_CONFIG),
        ("broker-logger", "1", "no.such", None, Code.INVALID_CONFIG),
        ("broker-logger", "2", "root", "DEBUG", Code.INVALID_REQUEST),
        ("broker-logger", "", "root", "DEBUG", Code.INVALID_REQUEST),
    ],
)
def test_each_kind_of_resource_takes_what_kafka_takes(
    resource: str, name: str, key: str, value: str | None, code: int
) -> None:
    world = World(1)
    world.topic("t", [1])
    assert alter(world, resource, name, (key, value)) == code
    assert world.follower.config_overrides(resource, name) == ({key: value} if code == 0 and value is not None else {})


def test_the_controller_goes_on_after_text_that_python_cannot_read() -> None:
    world = World(1)
    # More digits, repetitions and brackets than Python takes; clients ask again whoever leads after a crash.
    assert alter(world, "broker", "9" * 5_000, ("log.retention.ms", "5")) == 42
    assert alter(world, "broker-logger", "9" * 5_000, ("root", "DEBUG")) == 42
    for pattern in ("a{99999999999999999999}", "(" * 2_000 + ")" * 2_000):
        assert alter(world, "client-metrics", "all", ("match", f"client_id={pattern}")) == 0
    assert alter(world, "broker", "1", ("log.retention.ms", "5")) == 0


@pytest.mark.parametrize(
    ("resource", "name", "key", "value"),
    [
        ("topic", "t", "preallocate", "true"),
        ("topic", "t", "cleanup.policy", ""),
        ("topic", "t", "retention.bytes", "-5"),
        ("broker", "", "log.retention.ms", "5"),
        ("broker-logger", "1", "root", "DEBUG"),
        ("group", "g", "consumer.session.timeout.ms", "50000"),
        ("client-metrics", "all", "interval.ms", "60000"),
    ],
)
def test_what_an_older_node_would_not_obey_waits_until_it_is_upgraded(
    resource: str, name: str, key: str, value: str
) -> None:
    world = World(1)
    world.topic("t", [1])
    world.of_first_release().register(2, features=FIRST)
    before = len(world.log)
    assert alter(world, resource, name, (key, value)) == 40 and len(world.log) == before
    if resource == "topic":
        wanted = [m.TopicToCreate(name="new", partitions=1, replication_factor=1, configs={key: value})]
        created = world.ask(m.CreateTopics(topics=wanted))
        assert isinstance(created, m.TopicsChanged) and created.results[0].code == Code.INVALID_CONFIG
    world.register(2)
    assert alter(world, resource, name, (key, value)) == 0
    assert world.image.features[SETTINGS] == 1
    assert refused(world.register(3, features=FIRST)) == 35, "it would act against what is set"


def test_a_topic_refuses_records_only_once_every_node_can() -> None:
    world, setting = World(1), ("confluent.value.schema.validation", "true")
    world.topic("t", [1])
    world.register(2, features=SUPPORTED | {SETTINGS: [0, 1]})
    assert alter(world, "topic", "t", ("preallocate", "false")) == 0
    assert alter(world, "topic", "t", ("preallocate", "true"), setting) == 40
    world.register(2)
    assert alter(world, "topic", "t", setting) == 0
    assert world.image.features[SETTINGS] == 2


def test_what_an_older_node_knows_needs_no_level() -> None:
    world = World(1)
    world.topic("t", [1])
    world.of_first_release().register(2, features=FIRST)
    assert alter(world, "topic", "t", ("retention.bytes", "-1"), ("cleanup.policy", "compact")) == 0
    assert alter(world, "broker", "", ("leader.replication.throttled.rate", "5")) == 0
    assert SETTINGS not in world.image.features


def test_an_older_node_is_let_in_again_once_nothing_needs_the_level() -> None:
    world = World(1)
    world.topic("t", [1])
    assert alter(world, "topic", "t", ("preallocate", "false")) == 0

    def lower(kind: int) -> int:
        reply = world.ask(m.UpdateFeatures(changes=[m.FeatureChange(name=SETTINGS, level=0, upgrade=kind)]))
        return 0 if isinstance(reply, m.Recorded) else refused(reply)

    assert lower(2) == 95
    assert alter(world, "topic", "t", ("preallocate", None)) == 0
    assert lower(2) == 0
    assert isinstance(world.of_first_release().register(2, features=FIRST), m.NodeRegistered)


@pytest.mark.parametrize("key", ["logeion.mirror", "logeion.mirror.source.id"])
def test_the_settings_of_a_copy_need_their_feature_and_keep_it(key: str) -> None:
    def set_level(level: int) -> bool:
        change = m.FeatureChange(name="mirror.version", level=level, upgrade=1 if level else 2)
        return isinstance(world.ask(m.UpdateFeatures(changes=[change])), m.Recorded)

    world = World(1)
    world.topic("t", [1])
    assert set_level(0) and alter(world, "topic", "t", (key, ".restore")) == 40
    assert set_level(1) and alter(world, "topic", "t", (key, ".restore")) == 0
    assert not set_level(0)
    assert alter(world, "topic", "t", (key, None)) == 0 and set_level(0)

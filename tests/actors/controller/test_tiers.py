"""Switching tiered storage on and off: tier ids, pending removals, Kafka's refusals and the feature level."""

from __future__ import annotations

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.controller import tiers
from logeion.actors.controller.entries import pack_snapshot, read_records
from logeion.actors.controller.features import SAFE_DOWNGRADE, UNSAFE_DOWNGRADE, UPGRADE
from logeion.actors.controller.tiers import MAY_DELETE, POLICY
from logeion.actors.metadata.features import OFFERED, OFFERED_WITH_STORE, TIERING_VERSION
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.metadata.tiers import TierRecord
from logeion.actors.node.machine.slices import Dirty, SlicePeers, build_partition_metadata_slice
from logeion.actors.node.machine.throttles import NOBODY
from logeion.log.config import COPY_LAG, NO_COPIES, TIERED, LogConfig
from logeion.wire.errors import InvalidConfigError
from tests.actors.controller.controller_world import World

ON, OFF = {TIERED: "true"}, {TIERED: "false", MAY_DELETE: "true"}


@pytest.fixture
def world() -> World:
    made = World(0)
    made.register(1, features=OFFERED_WITH_STORE)
    made.beat(1)
    return made


def alter(world: World, settings: dict[str, str | None], name: str = "t", **options: bool) -> str:
    """The reason of the refusal, if any. The empty name stands for all brokers."""
    changes = [m.ConfigChange(key=key, operation="set" if to else "delete", value=to) for key, to in settings.items()]
    reply = world.ask(m.AlterConfigs(resource="topic" if name else "broker", name=name, changes=changes, **options))
    if isinstance(reply, m.ConfigsAltered):
        return ""
    assert reply.code == InvalidConfigError.code
    return reply.reason


def finalise(world: World, level: int, how: int) -> str:
    reply = world.ask(m.UpdateFeatures(changes=[m.FeatureChange(name=TIERING_VERSION, level=level, upgrade=how)]))
    return reply.reason if isinstance(reply, m.Refused) else ""


def test_each_switching_on_has_a_new_tier_id_and_each_end_is_a_pending_removal(world):
    topic, image = world.topic("t", [1], **ON), world.image
    first = image.tier_id(topic)
    assert not alter(world, {TIERED: " TRUE", "retention.ms": "5"}) and not alter(world, OFF, validate_only=True)
    assert image.tier_id(topic) == first != ""
    assert not alter(world, OFF) and not image.tiers
    assert not alter(world, ON)
    second = image.tier_id(topic)
    assert second not in ("", first)

    restored = MetadataImage().build_from_snapshot(read_records(pack_snapshot(image.snapshot_records(), 0)))
    assert (restored.tiers, list(restored.tier_removals)) == ({topic: second}, [first])

    world.ask(m.FinishRemoval(tier_id=second))
    world.ask(m.DeleteTopics(names=["t"]))
    for _ in range(2):
        assert isinstance(world.ask(m.FinishRemoval(tier_id=first)), m.Recorded)
    assert (image.tiers, list(image.tier_removals)) == ({}, [second])
    assert [msgspec.to_builtins(record) for record in world.log if isinstance(record, TierRecord)][2:] == [
        {"type": "TierStarted", "topic_id": topic, "tier_id": second},
        {"type": "TierEnded", "topic_id": topic, "tier_id": second, "name": "t"},
        {"type": "TierRemoved", "tier_id": first},
    ]


def test_the_slices_of_the_topic_follow_its_tier_id(world):
    topic, dirty = world.topic("t", [1], [1]), Dirty()
    for settings in (ON, OFF):
        before = len(world.log)
        assert not alter(world, settings)
        for record in world.log[before:]:
            dirty.mark_affected_slices(record)
        assert dirty.pop_dirty_keys([], world.image) == [(topic, 0), (topic, 1)]
        assert bool(
            build_partition_metadata_slice(world.image, SlicePeers(1), 0, 0, world.state(), NOBODY).tier_id
        ) == (settings is ON)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({POLICY: "delete,compact"}, "compacted"),
        ({"local.retention.ms": "604800001", "retention.ms": "604800000"}, "keeps more"),
        ({"local.retention.ms": "-1", "retention.ms": "604800000"}, "keeps more"),
        ({"local.retention.ms": "604800001"}, ""),
        ({"local.retention.bytes": "1", "retention.bytes": "0"}, "keeps more"),
        ({"local.retention.bytes": "1", NO_COPIES: "true"}, NO_COPIES),
        ({"local.retention.bytes": "1"}, ""),
        ({"local.retention.ms": "-1", "retention.ms": "-1"}, ""),
        ({"local.retention.ms": "5", "retention.ms": "5", NO_COPIES: "true"}, ""),
    ],
)
def test_kafkas_rules_hold_for_a_new_topic_a_switch_and_a_later_change(world, settings, reason):
    world.topic("t", [1], **ON)
    world.topic("plain", [1], **settings)
    (created,) = world.ask(m.CreateTopics(topics=[m.TopicToCreate(name="new", configs=ON | settings)])).results
    for said in (created.reason, alter(world, ON, "plain"), alter(world, settings)):
        assert reason in said and bool(said) == bool(reason)
    assert len(world.image.tiers) == (1 if reason else 3)


def test_no_way_of_switching_off_deletes_without_the_topics_own_consent(world):
    world.image.defaults[MAY_DELETE] = "true"
    world.topic("t", [1], **ON)
    assert MAY_DELETE in alter(world, {TIERED: "false"})
    assert MAY_DELETE in alter(world, {TIERED: None})
    assert MAY_DELETE in alter(world, {"retention.ms": "5"}, replace=True)
    assert world.image.tiers and not world.image.tier_removals


def test_no_default_compacts_a_tiered_topic_or_blocks_its_throttles(world):
    world.topic("t", [1], **ON, **{"local.retention.ms": "9"})
    assert "cannot be compacted" in alter(world, {"log.cleanup.policy": "compact"}, "")
    elsewhere = MetadataImage({POLICY: "compact"}).build_from_snapshot(world.image.snapshot_records())
    assert not LogConfig.from_topic(elsewhere.effective_topic_configs("t")).compact
    assert not alter(world, {POLICY: "delete"})
    assert not alter(world, {"log.cleanup.policy": "compact", "log.retention.ms": "5"}, "")
    assert not alter(world, {"leader.replication.throttled.replicas": "*"})


def test_a_node_without_a_store_blocks_only_the_switching_on(world):
    world.topic("t", [1], **ON)
    world.register(2, features=OFFERED)
    assert not alter(world, {"retention.ms": "5"}) and not alter(world, OFF)
    assert "set tiering.url on node 2" in alter(world, ON)


def test_too_many_pending_removals_block_the_switching_on(world, monkeypatch):
    monkeypatch.setattr(tiers, "REMOVALS_MAX", 1)
    world.topic("t", [1], **ON)
    assert not alter(world, OFF)
    assert "not removed yet" in alter(world, ON)


def test_an_older_node_meets_no_new_record_and_no_new_setting(world):
    assert not finalise(world, 0, SAFE_DOWNGRADE)
    world.register(2, features={name: levels for name, levels in OFFERED.items() if name != TIERING_VERSION})
    world.topic("t", [1], **OFF)
    for settings in (ON, {COPY_LAG: "5"}):
        assert "finalise tiering.version=1" in alter(world, settings)
    world.ask(m.DeleteTopics(names=["t"]))
    assert not any(isinstance(record, TierRecord) for record in world.log)
    assert "node 2" in finalise(world, 1, UPGRADE)
    world.register(2, features=OFFERED_WITH_STORE)
    assert not finalise(world, 1, UPGRADE)
    assert world.image.tier_id(world.topic("t", [1], **ON))


def test_only_an_unsafe_downgrade_without_tiered_topics_gives_up_the_pending_removals(world):
    world.topic("t", [1], **ON)
    assert "tiered topic 't'" in finalise(world, 0, UNSAFE_DOWNGRADE)
    assert not alter(world, OFF)
    assert "only an unsafe downgrade" in finalise(world, 0, SAFE_DOWNGRADE)
    assert not finalise(world, 0, UNSAFE_DOWNGRADE) and not world.image.tier_removals
    assert not finalise(world, 1, UPGRADE)
    assert "only an unsafe downgrade" in finalise(world, 0, SAFE_DOWNGRADE)


def test_a_log_gets_its_local_retention_and_the_settings_of_uploads():
    config = LogConfig.from_topic({"retention.bytes": "7", "local.retention.ms": "3", COPY_LAG: "5", NO_COPIES: "true"})
    assert (config.local_retention_ms_and_bytes(), config.remote_copy_max_lag_ms, config.remote_log_copy_disable) == (
        (3, 7),
        5,
        True,
    )

"""A plan's warnings about topics."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.client.admin.mirror_plan import _topic_warnings
from logeion.client.admin.mirror_rules import TopicState, topic_conflict_reason
from logeion.wire.copies import MARK, SOURCE_ID
from logeion.wire.fields import ZERO_UUID
from logeion.wire.mirrors import MirrorDefinition, Source

AN_ID = "1" + ZERO_UUID[1:]


@pytest.mark.parametrize(
    ("pattern", "topic_id", "settings", "words"),
    [
        ("shop-*", AN_ID, {"remote.storage.enable": "true"}, "tiered storage does not follow"),
        ("shop-*", AN_ID, {"message.format.version": "2.7"}, "no setting message.format.version (shop-1)"),
        ("shop-*", ZERO_UUID, {}, "no topic ids"),
        ("shop-.*", AN_ID, {}, "not a regular expression"),
    ],
)
def test_each_cause_gets_one_warning(pattern: str, topic_id: str, settings: dict[str, str], words: str) -> None:
    definition = MirrorDefinition(name="old", source=Source("127.0.0.1:1"), topics=(pattern,))
    topic = TopicState("shop-1", topic_id, 1, settings, frozenset(settings))
    (warning,) = _topic_warnings(definition, {topic.name: topic}, {"remote.storage.enable": "false"})
    assert words in warning


def warnings(*names: str, settings: dict[str, str] | None = None, **fields: Any) -> str:
    definition = MirrorDefinition(name="old", source=Source("127.0.0.1:1"), **fields)
    topics = {name: TopicState(name, AN_ID, 1, settings or {}, frozenset()) for name in names}
    return "\n".join(_topic_warnings(definition, {n: t for n, t in topics.items() if definition.selects(n)}, {}))


def test_a_platforms_own_topics_are_proposed_for_exclusion_unless_they_are_named() -> None:
    names = ("orders", "_confluent-metrics", "_confluent-command", "heartbeats")
    assert warnings(*names).endswith("add --exclude '_confluent*' --exclude 'heartbeats'")
    assert warnings(*names, exclude=("_confluent*", "heartbeats")) == ""
    assert warnings(*names, topics=("heartbeats",)) == ""


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"cleanup.policy": "compact,delete", "delete.retention.ms": "100"}, "delete.retention.ms is only 100,"),
        ({"cleanup.policy": "compact", "delete.retention.ms": "86400000"}, ""),
        ({"cleanup.policy": "delete", "delete.retention.ms": "100"}, ""),
        ({"message.format.version": "0.10.2-IV0"}, "before Kafka 0.11"),
        ({"message.format.version": "0.11.0-IV2"}, ""),
    ],
)
def test_a_setting_that_may_stop_the_copy_gets_a_warning(settings: dict[str, str], words: str) -> None:
    said = warnings("users", settings=settings)
    assert words in said and bool(said) == bool(words)


@pytest.mark.parametrize(("copied", "follows"), [(ZERO_UUID, True), (AN_ID, True), ("2" * 32, False)])
def test_a_source_may_gain_topic_ids(copied: str, follows: bool) -> None:
    here = TopicState("t", "3" * 32, 1, {MARK: "old", SOURCE_ID: copied}, frozenset())
    assert (
        not topic_conflict_reason("old", TopicState("t", AN_ID, 1, {}, frozenset()), here, has_records=True)
    ) == follows


def test_a_higher_default_of_in_sync_replicas_gets_a_warning() -> None:
    assert "this cluster's is 1" in warnings("users", settings={"min.insync.replicas": "2"})

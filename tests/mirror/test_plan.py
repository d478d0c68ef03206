"""A plan's warnings about topics."""

from __future__ import annotations

import pytest

from logeion.client.admin.mirror_plan import _topic_warnings
from logeion.client.admin.mirror_rules import TopicState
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

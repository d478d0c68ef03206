"""Whatever is accepted can be worked with by every process that reads it: none of them stops over a setting."""

from __future__ import annotations

import itertools

import pytest

from logeion.actors import messages as m
from logeion.actors.controller import elections
from logeion.actors.controller.entries import pack_records, unpack_records
from logeion.actors.gateway.admin.config_rows import (
    client_metrics_rows,
    group_config_rows,
    log_level_rows,
    topic_config_rows,
)
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.node.machine import throttles
from logeion.actors.settings import log_levels
from logeion.actors.settings.group_settings import effective_group_settings
from logeion.actors.settings.resources import BROKER, CLIENT_METRICS, GROUP, LOGGER, TABLES, TOPIC
from logeion.actors.settings.sections import GroupsSection
from logeion.log.config import LogConfig
from tests.actors.controller.controller_world import World

pytestmark = pytest.mark.second_tier

NAMES = {TOPIC: ["t"], BROKER: ["", "1", "2"], LOGGER: ["1"], GROUP: ["g"], CLIENT_METRICS: ["all"]}
WORDS = (
    "-9223372036854775808", "-131072", "-2", "-1", "0", "1", "3", "4", "23", "+5", " 7 ", "1_0", "\u0663",
    "5000", "46000", "1048576", "2147483647", "9223372036854775807", "0.0", "1.0", "1e-3", "nan", "inf", "",
    " ", ",", "a,,b", "*", "*,0:1", "0:1, 1:2", "true", " FALSE ", "compact", " delete , compact ", "gzip",
    "lz4", "zstd", "CreateTime", "os", "interval", "DEBUG", "TRACE", " INFO ", "client_id=a.*", "client_id=[",
    "org.apache.kafka.",
)  # fmt: skip


@pytest.mark.parametrize("resource", list(NAMES))
def test_what_is_accepted_can_be_read_by_all_who_work_with_it(resource: str) -> None:
    world = World(2)
    topic_id = world.topic("t", [1, 2])
    images = [MetadataImage({"min.insync.replicas": "2"}, node) for node in (1, 2)]
    for image in images:
        image.apply_all(world.log)
    accepted = 0
    for name, key, value, operation in itertools.product(NAMES[resource], TABLES[resource], WORDS, ("set", "append")):
        before = len(world.log)
        change = m.ConfigChange(key=key, operation=operation, value=value)
        world.ask(m.AlterConfigs(resource=resource, name=name, changes=[change]))
        records = world.log[before:]
        if records:
            accepted += 1
            assert unpack_records(pack_records(records, 0)) == records
            for image in images:
                image.apply_all(records)
                check(image, topic_id)
    assert accepted >= len(TABLES[resource])


def check(image: MetadataImage, topic_id: str) -> None:
    """Do what the processes of this node do with its settings."""
    LogConfig.from_topic(image.effective_topic_configs("t"))
    elections.election_rules(image, topic_id)
    topic = image.topics[topic_id]
    throttles.replica_throttle_rate(
        image, topic, topic.partitions[0], image.node or 0, throttles.count_throttled_replicas(image)
    )
    effective_group_settings(GroupsSection(), image.config_overrides(GROUP, "g"))
    for key in ("max.connections", "max.connections.per.ip"):
        assert int(image.dynamic_broker_config(key) or 1) > 0
    for level in log_levels.effective_levels("info", image.config_overrides(LOGGER, str(image.node))).values():
        assert level in log_levels.LEVELS
    rows = topic_config_rows(image, image.config_overrides(TOPIC, "t")) + group_config_rows(
        image, "g", GroupsSection(), has_acls=False
    )
    rows += client_metrics_rows(image, "all") + log_level_rows(image, "info")
    assert all(isinstance(row.layers[0].value, str) for row in rows)

"""A released node exits at a topic setting that it does not know. So a new setting needs a new feature level."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from msgspec.structs import replace

from logeion.actors.controller.features import required_feature_records
from logeion.actors.metadata.features import SETTINGS, SUPPORTED
from logeion.actors.metadata.image import ConfigChanged, FeatureLevelSet
from logeion.actors.settings.resources import LOGGER, TABLES, TOPIC
from logeion.log.config import TOPIC_CONFIGS, Level
from logeion.wire.errors import InvalidConfigError
from tests.actors.controller.controller_world import World

RELEASED = tomllib.loads(Path(__file__).with_name("released_settings.toml").read_text())


def is_released(need: Level) -> bool:
    return need.level <= RELEASED["levels"].get(need.feature, 0)


def label(need: Level) -> str:
    return f"({need.feature}={need.level})" if need.only_for else f"{need.feature}={need.level}"


@pytest.mark.parametrize("resource", sorted(TABLES.keys() - {LOGGER}))
def test_a_released_level_neither_gains_nor_loses_a_key(resource: str) -> None:
    found = {
        key: {label(need) for need in row.needs if is_released(need)}
        for key, row in TABLES[resource].items()
        if all(is_released(need) or need.only_for for need in row.needs)
    }
    known = {key: set(levels.split()) for levels, keys in RELEASED["keys"][resource].items() for key in keys}
    assert found == known, "a new setting needs a new feature level: see docs/internals/changes.md"


def test_this_release_supports_each_level_that_a_setting_needs() -> None:
    for table in TABLES.values():
        for key, row in table.items():
            assert all(0 < need.level <= SUPPORTED[need.feature][1] for need in row.needs), key


def test_a_new_row_is_refused_until_all_nodes_support_its_level(monkeypatch: pytest.MonkeyPatch) -> None:
    image, level = World(2).image, SUPPORTED[SETTINGS][1] + 1
    monkeypatch.setitem(TOPIC_CONFIGS, "new", replace(TOPIC_CONFIGS["segment.ms"], needs=(Level(SETTINGS, level),)))
    changes = [ConfigChanged(resource=TOPIC, name="t", key="new", value="1")]
    for node in (1, 2):
        with pytest.raises(InvalidConfigError, match=f"node {node} runs an older release"):
            required_feature_records(image, changes)
        image.brokers[node] = replace(image.brokers[node], features={SETTINGS: [0, level]})
    assert required_feature_records(image, changes) == [FeatureLevelSet(name=SETTINGS, level=level)]

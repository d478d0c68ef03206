"""The rows of DescribeConfigs, and Kafka's numbers for where a value comes from and what type it has."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

from logeion.log.config import RARE_CONFIGS, TOPIC_CONFIGS, TopicConfig

from ...rules.queue_letters import TOPIC_KEY, letter_defaults, topic_to_read_letters
from ...settings.group_settings import group_defaults
from ...settings.log_levels import effective_levels
from ...settings.resources import CLIENT_METRICS, CLIENT_METRICS_CONFIGS, GROUP, GROUP_CONFIGS, LOGGER, LOGGER_CONFIGS

if TYPE_CHECKING:
    from ...metadata.image import MetadataImage
    from ...settings.sections import GroupsSection


class ConfigSource(IntEnum):
    """Where a value comes from."""

    TOPIC = 1
    BROKER = 2
    BROKERS = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    LOGGER = 6
    CLIENT_METRICS = 7
    GROUP = 8


TYPES = {"boolean": 1, "string": 2, "int": 3, "short": 4, "long": 5, "double": 6, "list": 7}


# The most characters of a value: no key needs more, and old versions of DescribeConfigs could not show much more.
VALUE_MAX = 4_096


class Layer(NamedTuple):
    """A key's value from one source, under the name that the key has there; "" if the default is no setting's value."""

    name: str
    value: str | None
    source: ConfigSource


class Row(NamedTuple):
    """One key; the first of its ``layers`` is in force."""

    name: str
    layers: list[Layer]
    type: int
    doc: str
    read_only: bool = False


def broker_config_synonyms(image: MetadataImage, name: str, known: TopicConfig) -> list[Layer]:
    """The values of a broker's setting, the one in force first: of this broker, of all brokers, the default."""
    layers = [Layer(name, known.default, ConfigSource.DEFAULT)]
    for source, broker in ((ConfigSource.BROKERS, ""), (ConfigSource.BROKER, str(image.node))):
        values = image.config_overrides("broker", broker)
        if name in values:
            layers.insert(0, Layer(name, known.format_value(values[name]), source))
    return layers


def topic_config_rows(image: MetadataImage, overrides: Mapping[str, str | None]) -> list[Row]:
    """All keys of a topic: the topic's own value, otherwise the brokers' value, otherwise Kafka's default."""
    rows = []
    for key, known in sorted(TOPIC_CONFIGS.items()):
        own = overrides.get(key)
        if own is None and key in RARE_CONFIGS and key not in image.own_defaults:
            continue  # these rows would make every topic's description a quarter longer
        layers = topic_default_synonyms(image, key) if known.broker or key in image.defaults else []
        if own is not None:
            layers.insert(0, Layer(key, known.format_value(own), ConfigSource.TOPIC))
        # Logeion's own keys are shown as read-only, though they can be set: tools that copy topics to Kafka skip those.
        ours = key.startswith("logeion.")
        rows.append(
            Row(key, layers or [Layer("", known.default, ConfigSource.DEFAULT)], TYPES[known.type], known.doc, ours)
        )
    return rows


def topic_default_synonyms(image: MetadataImage, key: str) -> list[Layer]:
    """The broker's values for a topic's key, which hold unless the topic has its own."""
    known = TOPIC_CONFIGS[key]
    name = known.broker or key
    layers = broker_config_synonyms(image, name, known)
    in_file = image.retentions[key].value if key in image.retentions else image.own_defaults.get(key)
    if in_file is not None:
        layers.insert(-1, Layer(name, known.format_value(in_file), ConfigSource.STATIC_BROKER))
    if key in image.safety and image.safety[key].value != layers[0].value:
        layers.insert(0, Layer(name, image.safety[key].value, ConfigSource.BROKERS))
    return layers


def group_config_rows(image: MetadataImage, name: str, settings: GroupsSection, *, has_acls: bool) -> list[Row]:
    """All keys of a group, whether or not it exists, as in Kafka."""
    own = image.config_overrides(GROUP, name)
    of_node = group_defaults(settings)
    of_letters = letter_defaults(image, name, has_acls=has_acls)
    if TOPIC_KEY not in own:
        of_letters[TOPIC_KEY] = topic_to_read_letters(image, name)
    rows = []
    for key, known in sorted(GROUP_CONFIGS.items()):
        default = str(of_node.get(key, known.default))
        source = ConfigSource.DEFAULT if default == known.default else ConfigSource.STATIC_BROKER
        layers = [Layer(f"group.{key}", of_letters.get(key, default), source)]
        if key in own:
            layers.insert(0, Layer(key, known.format_value(own[key]), ConfigSource.GROUP))
        rows.append(Row(key, layers, TYPES[known.type], known.doc))
    return rows


def client_metrics_rows(image: MetadataImage, name: str) -> list[Row]:
    """All keys of a subscription to client metrics (KIP-714), whether or not it exists, as in Kafka."""
    own = image.config_overrides(CLIENT_METRICS, name)
    return [
        Row(
            key,
            [
                Layer(key, known.format_value(own[key]), ConfigSource.CLIENT_METRICS)
                if key in own
                else Layer("", known.default, ConfigSource.DEFAULT)
            ],
            TYPES[known.type],
            known.doc,
        )
        for key, known in sorted(CLIENT_METRICS_CONFIGS.items())
    ]


def log_level_rows(image: MetadataImage, configured: str) -> list[Row]:
    """The log level of each part of this broker; ``configured`` is the node's setting log.level."""
    levels = effective_levels(configured, image.config_overrides(LOGGER, str(image.node)))
    return [
        Row(name, [Layer("", level, ConfigSource.LOGGER)], 0, LOGGER_CONFIGS[name].doc)
        for name, level in levels.items()
    ]


def unacknowledged_loss_rows(image: MetadataImage) -> list[Row]:
    """The unacknowledged losses of the cluster."""
    doc = "delete this key to acknowledge the loss"
    return [
        Row(key, [Layer(key, text, ConfigSource.BROKERS)], TYPES["string"], doc)
        for key, text in image.unacknowledged_losses.items()
    ]

"""Turns the settings of a test or a container, by Logeion's names or Kafka's, into those of a node."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping

from logeion.spelling import parse_key_value_pairs
from logeion.wire.errors import ConfigError

from .hints import format_advice
from .kafka_names import KAFKA_SETTINGS, find_equivalent_setting, to_dotted_name
from .loading import all_setting_keys

TOPIC_DEFAULTS = "topics.configs"


def translate_settings(given: Mapping[str, object]) -> tuple[dict[str, str], list[str]]:
    """The settings as ``section.key`` with texts, and a warning for each that has no effect. Raises ConfigError.

    An unknown name stays, so that the node refuses it with its hint.
    """
    own = {f"{section}.{key}" for section, key in all_setting_keys()}
    settings: dict[str, str] = {}
    of_kafka, warnings = [], []
    for name, value in given.items():
        key, text = name.lower().replace("__", "."), _format_env_value(name, value)
        if key.removeprefix("logeion_") in own:
            settings[key.removeprefix("logeion_")] = text
        elif not (row := find_equivalent_setting(name)):
            settings[key] = text
            if "." not in key and key != "build":  # LOGEION_BUILD is the only variable without a section
                warnings.append(f"{name} has no effect: Logeion has no such setting")
        elif row.ours:
            of_kafka.append((list(KAFKA_SETTINGS).index(to_dotted_name(name)), name, text, row))
        else:
            warnings.append(f"{name} has no effect: {row.note}")
    defaults = _parse_topic_defaults(settings) if any(row.is_topic_config for *_, row in of_kafka) else {}
    for _, name, text, row in sorted(of_kafka):
        try:
            converted = row.convert(text)
        except ValueError:
            warnings.append(f"{name}={text} has no effect: {format_advice(row)}")
            continue
        if (first := (defaults if row.is_topic_config else settings).setdefault(row.ours, converted)) != converted:
            warnings.append(f"{name} has no effect: another setting gives {row.ours}={first}")
    if defaults:
        settings[TOPIC_DEFAULTS] = _format_env_value(TOPIC_DEFAULTS, defaults)
    return settings, warnings


def _parse_topic_defaults(settings: Mapping[str, str]) -> dict[str, str]:
    try:
        return parse_key_value_pairs(text) if (text := settings.get(TOPIC_DEFAULTS)) else {}
    except ValueError as error:
        raise ConfigError(f"{TOPIC_DEFAULTS}: {error}") from None


def _format_env_value(name: str, value: object) -> str:
    """The value as an environment variable has it."""
    if isinstance(value, str | bytes | os.PathLike):
        return os.fsdecode(value)
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    if isinstance(value, int | float):
        return str(value).lower()
    if isinstance(value, Mapping):
        return ",".join(f"{key}={_format_env_value(name, item)}" for key, item in value.items())
    if isinstance(value, list | tuple):
        if any(isinstance(item, Mapping) for item in value):
            return json.dumps(value, default=str)
        return ",".join(_format_env_value(name, item) for item in value)
    raise ConfigError(f"the setting {name} is {value!r}: give a text, a number, a bool, a list or a dict")

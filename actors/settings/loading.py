"""Loads the settings of a node, and checks them.

A flag wins over the environment (``LOGEION_SECTION__KEY``), the environment over the file (TOML), and the file over the
section's default. Unknown sections and keys are refused with a guess at what was meant. The origin of each value is
kept for ``logeion config show --origin``.
"""

from __future__ import annotations

import difflib
import functools
import json
import re
import sys
import typing
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from logeion.log.config import MIRROR_CONFIGS, TIERED, TOPIC_CONFIGS, is_true, parse_topic_config_value
from logeion.wire.errors import ConfigError

from . import as_typed, hints
from .addresses import parse_address, parse_voter
from .config import Config

PREFIX = "LOGEION_"
VOTERS_MAX = 9
FILE_BYTES_MAX, DEPTH_MAX = 4 << 20, 100
# The parser's time and memory grow with the square of a key's parts, so such a key is refused before it runs.
_DEEP_KEY = rf"""(?:\.[ \t]*+(?:[\w-]++|"[^"\\\n]*+(?:\\.[^"\\\n]*+)*"|'[^'\n]*+')[ \t]*+){{{DEPTH_MAX}}}"""
# A password is before the host. An @ after the host and its port belongs to the path.
_URL_WITH_PATH = r"\w+://(\[[^/@]*\]|[^/@:]+)(:\d+)?/"
# The nearest name would mislead: frame_bytes with the value of first_frame_bytes refuses ordinary requests.
_REMOVED = ("node.spares", "limits.first_frame_bytes")


class Loaded(msgspec.Struct, frozen=True):
    """A configuration, and for each ``section.key`` the origin of its value. ``warnings`` name ignored variables."""

    config: Config
    origins: dict[str, str]
    warnings: list[str] = []
    kafka_rules: int = 0  # the version of the rules by which the container image applies Kafka's variables


def load_config(
    file: Path | None = None,
    environment: Mapping[str, str] | None = None,
    flags: Mapping[str, object] | None = None,
    defaults: Mapping[str, object] | None = None,
) -> Loaded:
    """The settings in force.

    ``flags`` maps ``section.key`` to a value, or to None where the flag was not given. ``defaults`` are a command's own
    defaults; they win over the sections' own. Raises ``ConfigError`` that names the origin, the setting and the
    remedy.
    """
    config = Config()
    origins = {f"{section}.{key}": "default" for section, key in all_setting_keys()}
    for name, given in (defaults or {}).items():
        section, _, key = name.partition(".")
        config = _apply_layer(config, origins, {section: {key: given}}, "default")
    if file is not None:
        config = _apply_layer(config, origins, _read_toml_file(file), f"file {file}")
    for name, text in sorted((environment or {}).items()):
        section, _, key = name.removeprefix(PREFIX).lower().partition("__")
        _check_env_var_underscores(name, text)
        if name.startswith(PREFIX) and key:
            config = _apply_layer(config, origins, {section: {key: text}}, f"environment {name}", texts=True)
    warnings = hints.ignored_variable_warnings(environment or {})
    for flag, given in (flags or {}).items():
        if given is not None:
            section, _, key = flag.partition(".")
            before, origin = config, origins.get(flag, "")
            config = _apply_layer(config, origins, {section: {key: given}}, "flag")
            if config != before and origin.startswith("environment"):
                warnings.append(f"{origin} has no effect: a flag of the command sets {flag} to {given}")
    config = _strip_advertise_schemes(config, origins)
    _validate_semantics(config, origins)
    own = config.voter_addresses().get(config.node.id)
    if own is not None and origins["cluster.port"] == "default":
        config = _apply_layer(config, origins, {"cluster": {"port": own[1]}}, origins["cluster.voters"])
    return Loaded(config, origins, warnings)


def override_defaults(loaded: Loaded, texts: Mapping[str, str], origin: str) -> Loaded:
    """Sets each ``section.key`` that still has its default, from a variable's text. Raises ``ConfigError``."""
    config, origins = loaded.config, dict(loaded.origins)
    for name, text in texts.items():
        section, _, key = name.partition(".")
        if origins[name] == "default":
            config = _apply_layer(config, origins, {section: {key: text}}, origin, texts=True)
    _validate_semantics(config, origins)
    return msgspec.structs.replace(loaded, config=config, origins=origins)


def all_setting_keys() -> list[tuple[str, str]]:
    """All settings as (section, key), in the order of the sections."""
    return [(section, key) for section in Config.__struct_fields__ for key in _field_types(section)]


def _check_env_var_underscores(name: str, text: str) -> None:
    """Refuse a variable that names a setting with the wrong underscores: it would be ignored without a word.

    Values like tcp://ADDRESS:PORT are let through: for a service ``logeion-http``, Kubernetes itself sets
    ``LOGEION_HTTP_PORT`` to one.
    """
    if not name.startswith(PREFIX) or text.startswith(("tcp://", "udp://")):
        return
    meant = _settings_by_joined_name().get(name.removeprefix(PREFIX).lower().replace("_", ""))
    if meant is None:
        return
    section, key = meant
    right = f"{PREFIX}{section}__{key}".upper()
    if name.upper() != right:
        raise ConfigError(f"environment {name}: the setting {section}.{key} is {right}; correct the underscores")


@functools.cache
def _settings_by_joined_name() -> dict[str, tuple[str, str]]:
    """Each setting by its section and key, written together without underscores."""
    return {(section + key).replace("_", ""): (section, key) for section, key in all_setting_keys()}


def _read_toml_file(file: Path) -> dict[str, Any]:
    too_deep = ConfigError(
        f"{file}: tables or lists are nested more than {DEPTH_MAX} deep: check that it is the right file"
    )
    try:
        with file.open("rb") as opened:
            data = opened.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise ConfigError(
                f"{file}: the file has more than {FILE_BYTES_MAX >> 20} MiB: check that it is the right file"
            )
        if re.search(_DEEP_KEY, text := data.decode(json.detect_encoding(data))):
            raise too_deep
        parsed = msgspec.toml.decode(text)
    except RecursionError:
        raise too_deep from None
    except OSError as error:
        raise ConfigError(f"{file}: the file cannot be read: {error.strerror}") from error
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ConfigError(f"{file}: line {line} is not UTF-8: save the file as UTF-8") from error
    except (msgspec.DecodeError, ValueError) as error:  # a number may have too many digits
        raise ConfigError(f"{file}: {error}") from error
    if _is_deeper(parsed, DEPTH_MAX):
        raise too_deep
    assert isinstance(parsed, dict)
    return parsed


def _is_deeper(value: object, levels: int) -> bool:
    items = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return levels < 0 or any(_is_deeper(item, levels - 1) for item in items)


def _apply_layer(
    config: Config, origins: dict[str, str], layer: Mapping[str, Any], where: str, *, texts: bool = False
) -> Config:
    """``config`` with the values of one layer put over it. ``texts``: the layer has numbers and booleans as text."""
    _reject_unknown_settings(layer, where)
    whole = msgspec.to_builtins(config)
    for section, values in layer.items():
        for key, value in values.items():
            kind = _field_types(section)[key]
            try:
                whole[section][key] = as_typed.normalize_value(
                    key, kind, as_typed.parse_env_value(kind, value) if texts else value
                )
            except ValueError as error:
                raise ConfigError(f"{where}: {section}.{key}: {error}") from error
            origins[f"{section}.{key}"] = where
    try:
        return msgspec.convert(whole, Config, strict=not texts)
    except msgspec.ValidationError as error:
        message = str(error).replace("`$.", "`").replace("Object contains", "contains")
        raise ConfigError(f"{where}: {message}") from error


def _reject_unknown_settings(layer: Mapping[str, Any], where: str) -> None:
    for section, values in layer.items():
        if section not in Config.__struct_fields__:
            hint = hints.node_setting_hint(section, values) or _did_you_mean(section, Config.__struct_fields__)
            raise ConfigError(f"{where}: unknown section [{section}]{hint}")
        if not isinstance(values, Mapping):
            raise ConfigError(
                f"{where}: [{section}] must be a table of settings{hints.node_setting_hint(section, values)}"
            )
        known = _field_types(section)
        for key in values:
            if f"{section}.{key}" in _REMOVED:
                raise ConfigError(f"{where}: the setting {section}.{key} is gone, and had no effect: delete it")
            if key not in known:
                hint = hints.node_setting_hint(f"{section}.{key}", values[key]) or _did_you_mean(key, known)
                raise ConfigError(f"{where}: unknown setting {section}.{key}{hint}")


def _did_you_mean(name: str, known: typing.Iterable[str]) -> str:
    close = difflib.get_close_matches(name, list(known), n=1)
    return f", did you mean {close[0]}?" if close else f"; known names: {', '.join(sorted(known))}"


@functools.cache
def _field_types(section: str) -> dict[str, Any]:
    return typing.get_type_hints(type(getattr(Config(), section)))


def _strip_advertise_schemes(config: Config, origins: Mapping[str, str]) -> Config:
    """``config`` with HOST[:PORT] as each listener's ``advertise``. The protocol may come from another layer."""
    whole = msgspec.to_builtins(config)
    first = whole["listeners"]
    for values, listener in zip([first, *first["more"]], config.listeners.all_listeners(), strict=True):
        try:
            if listener.advertise:
                values["advertise"] = as_typed.advertised_address(listener)
                parse_address(values["advertise"], 0)
        except (ValueError, ConfigError) as error:
            setting = "listeners.advertise" if values is first else "listeners.more"
            raise ConfigError(f"{origins[setting]}: {setting}: {error}") from error
    return msgspec.convert(whole, Config)


def _check_valid_unicode(config: Config, origins: Mapping[str, str]) -> None:
    """Refuse text that is not valid Unicode, such as a path of arbitrary bytes: messages and logs cannot carry it."""
    for section, settings in msgspec.to_builtins(config).items():
        for key, value in settings.items():
            try:
                msgspec.json.encode(value)
            except UnicodeEncodeError as error:
                raise ConfigError(
                    f"{origins[f'{section}.{key}']}: {section}.{key} is {value!a}, which is not UTF-8 here "
                    f"({sys.getfilesystemencoding()}): choose another name, or set PYTHONUTF8=1"
                ) from error


def _validate_semantics(config: Config, origins: Mapping[str, str]) -> None:
    """Check what the types of the settings cannot express."""
    _check_valid_unicode(config, origins)
    for key, value in config.topics.configs.items():
        try:
            if key not in TOPIC_CONFIGS:
                raise ConfigError(hints.format_unknown_topic_config(key, value))
            parse_topic_config_value(key, value)
            if key in MIRROR_CONFIGS or (key == TIERED and is_true(value)):
                raise ConfigError(f"{key} belongs to one topic, and cannot be a default: remove it")
        except ConfigError as error:
            raise ConfigError(f"{origins['topics.configs']}: topics.configs: {error}") from error
    for setting, addresses in (("listeners.bind", config.listeners.bind), ("http.bind", config.http.bind)):
        if not addresses:
            raise ConfigError(
                f"{origins[setting]}: {setting} is empty; to listen for clients of this host only, write 127.0.0.1"
            )
    url = config.sasl.jwks_url
    if set(url) & set("?#") or ("@" in url and not re.match(_URL_WITH_PATH, url)):
        raise ConfigError(
            f"{origins['sasl.jwks_url']}: sasl.jwks_url may have neither a query nor a password, because settings are "
            "shown and logged; download such an address into sasl.jwks_file"
        )
    for key, remedy in config.tiering.find_invalid_settings():
        raise ConfigError(f"{origins[f'tiering.{key}']}: tiering.{key}: {remedy}")
    if config.groups.min_session_timeout_ms > config.groups.max_session_timeout_ms:
        raise ConfigError(
            f"{origins['groups.min_session_timeout_ms']}: groups.min_session_timeout_ms is above "
            "groups.max_session_timeout_ms"
        )
    try:
        parse_address(config.registry.advertise or "localhost", 0)
    except ConfigError as error:
        raise ConfigError(f"{origins['registry.advertise']}: registry.advertise: {error}") from error
    _check_cluster_settings(config, origins)


def _check_cluster_settings(config: Config, origins: Mapping[str, str]) -> None:
    cluster = config.cluster

    def setting_error(setting: str, cause: object) -> ConfigError:
        return ConfigError(f"{origins[f'cluster.{setting}']}: cluster.{setting}: {cause}")

    seen: dict[int, str] = {}
    places: dict[tuple[str, int], str] = {}
    for entry in cluster.voters:
        try:
            node, place = parse_voter(entry)
        except ConfigError as error:
            raise setting_error("voters", error) from error
        twin = seen.get(node) or places.get(place)
        if twin is not None:
            raise setting_error("voters", f"{twin!r} and {entry!r} have the same {'id' if node in seen else 'address'}")
        seen[node] = places[place] = entry
    if len(seen) > VOTERS_MAX:
        raise setting_error(
            "voters", f"there are {len(seen)} voters; choose 1, 3 or 5, because more voters only make the quorum slower"
        )
    if cluster.advertise:
        try:
            parse_address(cluster.advertise, 0)
        except ConfigError as error:
            raise setting_error("advertise", error) from error

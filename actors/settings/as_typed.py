"""The values of a node's settings as Kafka's users type them: in the file, in a flag or in the environment."""

from __future__ import annotations

import re
import types
import typing
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import msgspec

from logeion.spelling import expand_home, parse_key_value_pairs

from .listeners import Listener

_LISTENER = typing.get_type_hints(Listener)


def parse_env_value(kind: Any, text: str) -> object:
    """The text of an environment variable as a file would have it. Raises ValueError."""
    origin = typing.get_origin(kind)
    if kind == list[Listener] or (origin is list and re.match(r'\s*\[\s*["\]]', text)):
        try:
            return msgspec.json.decode(text or "[]")
        except msgspec.DecodeError as error:
            example = '[{"protocol": "SSL", "port": 9093}]' if kind == list[Listener] else '["a", "b"]'
            raise ValueError(f"must be JSON, for example {example}") from error
    if origin is types.UnionType and not text:
        return None
    if kind in (bool, bool | None):
        lowered = text.strip().lower()
        if lowered not in ("true", "false", "1", "0"):
            raise ValueError(f"{text!r} is neither true nor false")
        return lowered in ("true", "1")
    return text


def normalize_value(key: str, kind: Any, value: Any) -> Any:
    """The value in the one form that the node uses. A value of a wrong type stays as it is. Raises ValueError."""
    origin = typing.get_origin(kind)
    if kind is Listener and isinstance(value, Mapping):
        return {name: normalize_value(name, _LISTENER.get(name), item) for name, item in value.items()}
    if origin is list and isinstance(value, str | list):
        return [normalize_value(key, typing.get_args(kind)[0], item) for item in _split_list_value(key, value)]
    if origin is dict and isinstance(value, Mapping):
        return _flatten_topic_configs(value)
    if not isinstance(value, str):
        return value
    if origin is dict:
        return parse_key_value_pairs(value) if value.strip(", ") else {}
    if origin is typing.Literal:
        return _match_choice(value, typing.get_args(kind))
    if key.endswith(("_file", "_dir")):
        return expand_home(value)
    if key == "bind":
        return _parse_bind_address(value.strip())
    if key == "hosts" and ("://" in value or value.count(":") == 1):
        return urlsplit("//" + value.rpartition("://")[2]).hostname or value
    return value.strip() if key == "advertise" else value


def _split_list_value(key: str, value: str | list[Any]) -> list[Any]:
    if key == "super_users":
        # Kafka separates these by semicolons, because the name from a certificate has commas.
        separator = r"(?<!\\);|,(?=\s*(?:User:|$))" if isinstance(value, str) else r"(?<!\\)[;,](?=\s*User:)"
        if isinstance(value, str) and not set(value) & set(";="):
            separator = ","
    elif key == "audience":
        if isinstance(value, list):
            return value
        separator = ","
    else:
        separator = r"[,;\s]"
    found: list[Any] = []
    for item in [value] if isinstance(value, str) else value:
        if isinstance(item, str) and (item or item is value):
            found += filter(None, map(str.strip, re.split(separator, item)))
        else:
            found.append(item)
    for item in found if key == "super_users" else ():
        if not str(item).startswith("User:"):
            raise ValueError(f"{item!r} is not User:NAME; end each name with a semicolon, as in User:Doe, Jo;User:ada")
    return found


def _flatten_topic_configs(values: Mapping[str, Any], prefix: str = "") -> dict[str, str]:
    """Kafka's names and texts. TOML reads a dotted name without quotes as tables inside tables."""
    found: dict[str, str] = {}
    for key, value in values.items():
        if isinstance(value, Mapping):
            found |= _flatten_topic_configs(value, f"{prefix}{key}.")
        elif isinstance(value, list):
            found[prefix + key] = ",".join(map(str, value))
        else:
            found[prefix + key] = str(value).lower() if isinstance(value, bool) else str(value)
    return found


def _match_choice(text: str, choices: tuple[str, ...]) -> str:
    for choice in choices:
        if choice.lower() == text.strip().lower().removeprefix("tlsv"):
            return choice
    raise ValueError(f"{text!r} is not one of {', '.join(choices)}")


def _parse_bind_address(text: str) -> str:
    if "://" in text or "]:" in text or text.count(":") == 1:
        raise ValueError(
            f"{text!r} must be an address alone, such as 0.0.0.0; port and protocol have their own settings"
        )
    return text.removeprefix("[").removesuffix("]")


def advertised_address(listener: Listener) -> str:
    """``advertise`` without the listener's ``NAME://``, as in Kafka's advertised.listeners. Raises ValueError."""
    text = listener.advertise
    if "," in text:
        raise ValueError(f"{text!r} has several addresses; each further listener stands in listeners.more")
    scheme, mark, address = text.partition("://")
    if not mark:
        return text
    if scheme.upper() not in (listener.effective_name, listener.protocol):
        raise ValueError(
            f"{text!r} is for {scheme}, but the listener is {listener.effective_name}; "
            "set its protocol or name, or write HOST:PORT"
        )
    return address.removesuffix("/") or text

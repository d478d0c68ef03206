"""What metadata and rules add to the bytes whose MD5 is a schema's GUID. Pure.

Confluent's log holds no GUID, and records may name a schema by its GUID alone. So these bytes must be Confluent's.
"""

from __future__ import annotations

from typing import Any

import msgspec

_METADATA = ("tags", "properties", "sensitive")
_RULE_LISTS = ("migrationRules", "domainRules", "encodingRules")
_RULE = ("name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure")
_DEFAULTS = {"kind": "TRANSFORM", "mode": "WRITEREAD"}


def encode_extras_for_hash(metadata: dict[str, Any] | None, rule_set: dict[str, Any] | None) -> bytes:
    """An empty table counts, and None does not. Any JSON is taken, because nothing has checked these tables."""
    parts = []
    if metadata is not None:
        parts += ["\1", *(_flatten_json(metadata.get(name)) for name in _METADATA)]
    if rule_set is not None:
        lists = [rules for rules in map(rule_set.get, _RULE_LISTS) if isinstance(rules, list)]
        parts += ["\1", *(_flatten_rule(rule) for rules in lists for rule in rules if isinstance(rule, dict))]
    return "".join(parts).encode()


def _flatten_rule(rule: dict[str, Any]) -> str:
    return "".join(_flatten_json(rule.get(name) or _DEFAULTS.get(name)) for name in _RULE) + "\1" * bool(
        rule.get("disabled")
    )


def _flatten_json(value: Any) -> str:
    if isinstance(value, dict):
        return "".join(name + _flatten_json(value[name]) for name in sorted(value, key=_java_sort_key))
    if isinstance(value, list):
        return "".join(sorted(set(map(_flatten_json, value)), key=_java_sort_key))
    return (value or "") if isinstance(value, str | None) else msgspec.json.encode(value).decode()


def _java_sort_key(text: str) -> bytes:
    return text.encode("utf-16-be")

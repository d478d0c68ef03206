"""Compares what a new type has decoded from JSON or MessagePack with what those bytes meant to an old type. Pure."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import functools
import json
import re
from collections import abc
from collections.abc import Iterable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from types import NoneType
from typing import Any
from uuid import UUID

import msgspec

from logeion.client.codecs.hints import field_type_hints

from ..state.outlines import Class, Field, Kind, Kinds, Outline, to_stable_json

_SCALARS: dict[str, Any] = {
    kind.__name__: kind for kind in (NoneType, bool, int, float, str, Decimal, UUID, date, time, datetime, timedelta)
}
_CONTAINERS: dict[str, Any] = {"list": list, "set": list, "tuple": list, "dict": dict}
_NOTHING = type("Nothing", (), {"__repr__": lambda self: "nothing"})()
_ANY = (Kind("any"),)


def decode_untyped(form: str, stored: bytes) -> Any:
    """The data in stored bytes. Raises ValueError."""
    return msgspec.msgpack.decode(stored) if form == "msgpack" else json.loads(stored)


def may_contain_rounded_int(value: Any) -> bool:
    """Whether it has a float that may stand for several integers of 64 bits."""
    if isinstance(value, float):
        return 2**53 <= abs(value) <= 2**63
    if isinstance(value, dict | list | tuple | set | frozenset):
        return any(map(may_contain_rounded_int, value.values() if isinstance(value, dict) else value))
    return any(may_contain_rounded_int(getattr(value, name, None)) for name in field_type_hints(type(value)) or ())


def normalize_decoded_value(value: Any, names: set[str], drops_unknown: bool) -> None:
    """Makes a decoded value encode like one that the program constructs. Sets these fields in each dataclass.

    msgspec leaves a missing field's default on the class, and then does not encode that field. Protobuf, and pydantic
    with ``extra="allow"``, keep the fields that a class does not have, and encode them again.
    """
    if drops_unknown and hasattr(value, "DiscardUnknownFields"):
        value.DiscardUnknownFields()
    elif drops_unknown and (extra := getattr(value, "__pydantic_extra__", None)):
        extra.clear()
    if isinstance(value, dict | list | tuple | set | frozenset):
        parts = list(value.values() if isinstance(value, dict) else value)
    else:
        fields = {name: getattr(value, name) for name in field_type_hints(type(value)) or () if hasattr(value, name)}
        if dataclasses.is_dataclass(value):
            for name in names & fields.keys():
                object.__setattr__(value, name, fields[name])
        parts = list(fields.values())
    for part in parts:
        normalize_decoded_value(part, names, drops_unknown)


class Comparison:
    """Two outlines. ``foreign`` data is an input's own, which validators may change and the old type may not fit.

    Data that an ``outdated`` type does not take was written after it, so that type has no say.
    """

    def __init__(self, old: Outline, new: Outline, *, foreign: bool, outdated: bool = False) -> None:
        # Whether the new type has read a part that the old type passes over. An earlier type knows its meaning.
        self.reads_more: bool = False
        self._old: Outline = _without_validators(old) if foreign else old
        self._new: Outline = _without_validators(new) if foreign else new
        self._foreign, self._outdated = foreign, outdated
        self._same = functools.cache(self._are_same_types)

    def find_mismatch(self, data: Any, value: Any) -> str | None:
        """Where ``value`` differs from the old meaning of ``data``; None if nowhere."""
        self.reads_more = False
        return self._compare_union(self._old.kinds, self._new.kinds, data, value, True)

    def _are_same_types(self, old: Kinds, new: Kinds) -> bool:
        waiting, met = list(old), set()
        while waiting:
            kind = waiting.pop()
            waiting += [inner for part in kind.parts for inner in part]
            if kind.label == "class" and kind.name not in met:
                met.add(kind.name)
                waiting += [inner for field in self._old.classes[kind.name].fields for inner in field.kinds]
        return old == new and all(self._old.classes[name] == self._new.classes.get(name) for name in met)

    def _compare_union(self, old: Kinds, new: Kinds, data: Any, value: Any, same_rules: bool) -> str | None:
        """``same_rules``: no enclosing class has other validators now."""
        if (data is None and value is None) or (same_rules and self._same(old, new)):
            return None
        while getattr(value, "__pydantic_root_model__", False):
            value = value.root
        faults = []
        for kind in old:
            if kind.coder or kind.label not in (*_SCALARS, *_CONTAINERS, "any", "enum", "class"):
                is_kept = data is not None and self._same(
                    _strip_validators_and_none(old), _strip_validators_and_none(new)
                )
                faults.append(None if is_kept else f": {kind.label} has its own encoding, and the type has changed")
            elif self._kind_accepts_data(kind, data):
                faults.append(self._compare_branch(kind, old, new, data, value, same_rules))
        same_order = [(kind.label, kind.name) for kind in _strip_validators_and_none(old)] == [
            (kind.label, kind.name) for kind in _strip_validators_and_none(new)
        ]
        if not faults:
            if len(bare := _strip_validators_and_none(old)) == 1 and _is_pydantic_encoding_of(bare[0], data, value):
                return None
            return (
                None
                if self._outdated or (self._foreign and same_rules and same_order)
                else _format_mismatch(data, value)
            )
        # Several branches may take the same data. Which one it meant is sure only while they stay in their order.
        return None if same_order and None in faults else _first_mismatch(faults)

    def _kind_accepts_data(self, kind: Kind, data: Any) -> bool:
        if kind.label == "class":
            old = self._old.classes[kind.name]
            if old.coder or not isinstance(data, list if old.array else dict):
                return bool(old.coder)
            parts = _as_field_dict(data)
            is_tagged = old.tag is None or parts.get(old.tag[0], old.tag[1]) == old.tag[1]
            return is_tagged and all(_field_accepts_data(field, parts) for field in old.fields)
        if kind.label in _CONTAINERS:
            return type(data) is _CONTAINERS[kind.label] and (kind.label != "tuple" or len(data) == len(kind.parts))
        return bool(
            _enum_member_names(kind, data) is not None
            if kind.label == "enum"
            else _interpret_scalar(kind, data) is not _NOTHING
        )

    def _compare_branch(
        self, kind: Kind, old: Kinds, new: Kinds, data: Any, value: Any, same_rules: bool
    ) -> str | None:
        if kind.label == "class":
            return self._compare_class(kind, old, new, data, value, same_rules)
        if kind.label == "enum":
            return _find_enum_mismatch(_enum_member_names(kind, data) or set(), data, value)
        if kind.label not in _CONTAINERS:
            meant = _interpret_scalar(kind, data)
            return None if _are_values_equal(meant, value) else _format_mismatch(meant, value)
        holds: Any = {"dict": abc.Mapping, "set": abc.Sequence | abc.Set}.get(kind.label, abc.Sequence)
        if not isinstance(value, holds) or len(value) != len(data):
            return _format_mismatch(data, value)
        alike = [each for each in new if _CONTAINERS.get(each.label) is _CONTAINERS[kind.label]]
        same_rules &= all(each.rules == kind.rules for each in alike)

        def compare_element(index: int, data: Any, value: Any) -> str | None:
            inner = tuple(branch for each in alike for branch in _element_kinds(each, index))
            return self._compare_union(_element_kinds(kind, index), inner or _ANY, data, value, same_rules)

        if kind.label == "dict":
            return _first_mismatch(
                compare_element(0, self._decode_dict_key(kind.parts[0], key), new_key)
                or compare_element(1, data[key], value[new_key])
                for key, new_key in zip(data, value, strict=True)
            )
        if isinstance(value, abc.Set):
            by_json = {to_stable_json(item): item for item in value}  # saves the search for most items
            lost = (item for item in data if compare_element(0, item, by_json.get(to_stable_json(item), _NOTHING)))
            return _first_mismatch(
                _format_mismatch(data, value)
                for item in lost
                if all(compare_element(0, item, other) for other in value)
            )
        return _first_mismatch(
            compare_element(index, *pair) for index, pair in enumerate(zip(data, value, strict=True))
        )

    def _decode_dict_key(self, kinds: Kinds, key: Any) -> Any:
        """JSON writes a number as text there."""
        if isinstance(key, str) and not any(self._kind_accepts_data(kind, key) for kind in kinds):
            with contextlib.suppress(ValueError):
                return json.loads(key)
        return key

    def _compare_class(
        self, kind: Kind, olds: Kinds, news: Kinds, data: Any, value: Any, same_rules: bool
    ) -> str | None:
        old = self._old.classes[kind.name]
        classes = [self._new.classes[each.name] for each in news if each.label == "class"]
        new = next((each for each in classes if each.name == type(value).__name__), None)
        if new is None and isinstance(value, dict) and classes:  # a TypedDict
            new = next((each for each in classes if each.name == old.name), classes[0])
        if new is None or (
            new.name != old.name
            and (new.name in (each.name for each in olds) or old.name in (each.name for each in classes))
        ):
            return f": a stored {old.name} would be read as {type(value).__name__}"
        if old.coder:
            is_kept = old.coder == new.coder and all(
                field in new.fields and self._same(field.kinds, field.kinds) for field in old.fields
            )
            return None if is_kept else f": {old.name} has its own serializer, so it can only get new fields"
        same_rules &= old.rules == new.rules
        return _first_mismatch(self._compare_fields(old, new, _as_field_dict(data), value, same_rules))

    def _compare_fields(
        self, old: Class, new: Class, data: dict[Any, Any], value: Any, same_rules: bool
    ) -> Iterator[str]:
        known = {field.attribute: field for field in old.fields}
        gone = [] if old.array else [known[name] for name in known.keys() - {field.attribute for field in new.fields}]
        for now in new.fields:
            attribute, fault = now.attribute, None
            read = value.get(attribute, _NOTHING) if isinstance(value, dict) else getattr(value, attribute, _NOTHING)
            before = known.get(attribute) or next((field for field in gone if {*field.names} & {*now.names}), None)
            if before is not None and (name := _find_field_key(before, data)) is not None:
                is_same = name == _find_field_key(now, data)
                fault = self._compare_union(before.kinds, now.kinds, data[name], read, same_rules and is_same)
                if not is_same:
                    fault = fault or f": it was stored as {name!r}, and is now read from {now.names[0]!r}"
            elif before is not None and before.omitted is not None:
                is_same = before.omitted == now.omitted and _find_field_key(now, data) is None
                fault = self._compare_union(
                    before.kinds, now.kinds, json.loads(before.omitted), read, same_rules and is_same
                )
                if not is_same:
                    fault = fault or f": its default {before.omitted:.80} was left out, so the class must still omit it"
            elif (name := _find_field_key(now, data)) is not None:
                self.reads_more = True
                if name in (_find_field_key(field, data) for field in old.fields) or (old.tag and name == old.tag[0]):
                    fault = f": it would get {data[name]!r:.80}, the value of another field"
            if fault:
                yield f".{attribute}{fault}"


def _without_validators(part: Any) -> Any:
    if isinstance(part, msgspec.Struct):
        kept = {name: inner for name, inner in msgspec.structs.asdict(part).items() if name != "rules"}
        return type(part)(**_without_validators(kept))
    if isinstance(part, dict):
        return {name: _without_validators(inner) for name, inner in part.items()}
    return tuple(map(_without_validators, part)) if isinstance(part, tuple) else part


def _first_mismatch(faults: Iterable[str | None]) -> str | None:
    return next(filter(None, faults), None)


def _format_mismatch(meant: Any, value: Any) -> str:
    return f": {meant!r:.80} would be read as {value!r:.80}"


@functools.lru_cache(1024)
def _strip_validators_and_none(kinds: Kinds) -> Kinds:
    return tuple(msgspec.structs.replace(kind, rules="") for kind in kinds if kind.label != "NoneType")


def _element_kinds(kind: Kind, index: int) -> Kinds:
    return kind.parts[min(index, len(kind.parts) - 1)]


def _as_field_dict(data: Any) -> dict[Any, Any]:
    return data if isinstance(data, dict) else dict(enumerate(data))


def _find_field_key(field: Field, data: dict[Any, Any]) -> str | int | None:
    for name in field.names:
        if name in data:
            return name
    return None


def _field_accepts_data(field: Field, data: dict[Any, Any]) -> bool:
    """Whether the data may be of the field's class. In pydantic's unions a Literal tells the classes apart."""
    if (name := _find_field_key(field, data)) is None:
        return not field.required
    choices = field.kinds[0].choices
    return len(field.kinds) > 1 or len(choices) != 1 or choices[0][1] == to_stable_json(data[name])


def _interpret_scalar(kind: Kind, data: Any) -> Any:
    if kind.label == "any":
        return data
    if kind.label not in _SCALARS or (kind.choices and ("", to_stable_json(data)) not in kind.choices):
        return _NOTHING
    try:
        return msgspec.convert(data, _SCALARS[kind.label])
    except ValueError:
        return _NOTHING


def _is_pydantic_encoding_of(kind: Kind, data: Any, value: Any) -> bool:
    """Whether the data is the value in a form that only pydantic writes or takes, such as a duration with years."""
    if kind.label == "timedelta" and isinstance(data, str):
        data = re.sub(r"(\d+)Y(?:(\d+)D)?", lambda found: f"{int(found[1]) * 365 + int(found[2] or 0)}D", data)
    try:
        return kind.label in _SCALARS and _are_values_equal(
            msgspec.convert(data, _SCALARS[kind.label], strict=False), value
        )
    except ValueError:
        return False


def _are_values_equal(meant: Any, value: Any) -> bool:
    if isinstance(meant, bool) != isinstance(value, bool):
        return False
    return (meant == value) is True or (type(meant) is type(value) and repr(meant) == repr(value))  # NaN


def _enum_member_names(kind: Kind, data: Any) -> set[str] | None:
    """The names of the members that the data stands for. A Flag has any number."""
    text = to_stable_json(data)
    if names := {name for name, value in kind.choices if value == text}:
        return names
    if type(data) is int and all(value.isdigit() for _, value in kind.choices):
        return {name for name, value in kind.choices if int(value) & data}
    return None


def _find_enum_mismatch(names: set[str], data: Any, value: Any) -> str | None:
    """A member with a text may get a new name. A number may have moved to another member, as by ``auto()``."""
    if not isinstance(value, enum.Enum):
        is_kept = _are_values_equal(data, value)
    elif isinstance(data, str) and names.isdisjoint(type(value).__members__):
        is_kept = value.value == data
    else:
        members = {type(value).__members__.get(name) for name in names}
        is_kept = members == (set(value) if isinstance(value, enum.Flag) else {value})
    return None if is_kept else _format_mismatch("|".join(sorted(names)), value)

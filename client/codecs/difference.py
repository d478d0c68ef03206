"""Finds where a decoded value differs from the value that was encoded. Pure."""

from __future__ import annotations

import reprlib
from collections import deque
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, NamedTuple, get_args, get_origin

from .hints import field_type_hints, union_members

_ABSENT = type("Absent", (), {"__repr__": lambda self: "nothing"})()
# A step of the path, what was written there, what was read, and the hints that may apply.
Part = tuple[str, Any, Any, list[Any]]


class Difference(NamedTuple):
    """The innermost place at which two values differ."""

    path: str
    written: Any
    read: Any

    def format_message(self, root: str) -> str:
        """The place, both values and the repair."""
        short = reprlib.Repr()
        short.maxother = short.maxstring = 100
        written, read = short.repr(self.written), short.repr(self.read)
        return f"{root}{self.path}: {written} would come back as {read}; {self._suggest_fix()}"

    def _suggest_fix(self) -> str:
        ours, theirs = type(self.written), type(self.read)
        if isinstance(self.written, float) and self.read is None:
            return NOT_FINITE
        if hasattr(ours, "get_secret_value"):
            return "pydantic hides a secret: exclude the field, or give it a serializer that reveals it"
        if ours is theirs:
            return "the codec, a validator, a serializer or __post_init__ changes it: use a value that they keep"
        if issubclass(ours, theirs):
            return "send the declared class, not a subclass, or declare a tagged union"
        return f"declare a type that reads only as {ours.__name__} there, or convert the value"


NOT_FINITE = "JSON has no NaN or infinity: use None with `float | None`, or a topic with codec='msgpack' or 'avro'"


def find_difference(written: Any, read: Any, hints: list[Any]) -> Difference | None:
    """None if the values are equal. They may differ where ``hints`` state no type; without hints, nowhere.

    Beyond ``==``: NaN equals NaN, times with a zone are compared as instants, and objects by the fields they write.
    """
    try:
        if (written == read) is True:
            return None
    except ValueError, TypeError, ArithmeticError, AttributeError:
        pass  # as for an array, a signalling NaN or an unset field; the parts decide
    if _is_numpy(written) and (not written.shape or _is_numpy(read)):
        return find_difference(written.tolist(), read.tolist() if _is_numpy(read) else read, hints)
    hints = [branch for hint in hints for branch in union_members(hint)]
    if (Any in hints and read is not _ABSENT) or _same_scalar(written, read):
        return None
    parts = _pair_up_parts(
        written, read, [hint for hint in hints if hint is not Any and _hint_matches_value(hint, read)]
    )
    if parts is None:
        return Difference("", written, read)
    for step, ours, theirs, inner in parts:
        if (found := find_difference(ours, theirs, inner)) is not None:
            return found._replace(path=step + found.path)
    return None


def _is_numpy(value: Any) -> bool:
    """Whether this is one of NumPy's arrays or scalars, whose ``==`` gives no bool."""
    return type(value).__module__ == "numpy" and hasattr(value, "tolist")


def _same_scalar(written: Any, read: Any) -> bool:
    if isinstance(written, datetime) and isinstance(read, datetime):
        # In the hour that a zone repeats, ``==`` is false for the same instant in any other zone.
        return bool(written.tzinfo and read.tzinfo) and written - read == timedelta(0)
    return isinstance(read, float | Decimal) and isinstance(written, type(read)) and str(written) == str(read)


def _hint_matches_value(hint: Any, value: Any) -> bool:
    kind = get_origin(hint) or hint
    return isinstance(kind, type) and isinstance(value, dict if hasattr(kind, "__required_keys__") else kind)


def _pair_up_parts(written: Any, read: Any, hints: list[Any]) -> Iterable[Part] | None:
    """The pairs of parts; None if the values have no parts that belong together."""
    if isinstance(written, Mapping) and isinstance(read, Mapping):
        return _pair_up_entries(written, read, hints)
    if _unparameterized_class(written) is not _unparameterized_class(read):
        return None
    if (fields := field_type_hints(type(read))) is not None:
        return _pair_up_fields(written, read, fields, hints)
    lacks_equality = _unparameterized_class(read).__eq__ is object.__eq__ and not isinstance(read, Enum)
    if lacks_equality and (state := object.__getstate__(written)) is not None:
        return [("", state, object.__getstate__(read), [])]  # a class without ``==``, with the user's serializer
    if not isinstance(read, list | tuple | deque | set | frozenset) or len(written) != len(read):
        return None
    if isinstance(read, set | frozenset):
        written, read = sorted(written - read, key=repr), sorted(read - written, key=repr)
    return (
        (f"[{index}]", ours, theirs, [_type_argument(hint, index) for hint in hints])
        for index, (ours, theirs) in enumerate(zip(written, read, strict=True))
    )


def _unparameterized_class(value: Any) -> Any:
    """pydantic makes a class for ``Page[int]``, whose objects equal those of ``Page``."""
    return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or type(value)


def _type_argument(hint: Any, index: int) -> Any:
    arguments = [argument for argument in get_args(hint) if argument is not ...] or [Any]
    return arguments[min(index, len(arguments) - 1)]


def _pair_up_fields(written: Any, read: Any, names: Iterable[str], hints: list[Any]) -> Iterable[Part]:
    declared = [field_type_hints(hint) or {} for hint in hints]
    described = getattr(type(read), "__pydantic_fields__", {})
    for name in names:
        ours, excluded = getattr(written, name, _ABSENT), getattr(described.get(name), "exclude_if", None)
        if not (excluded and excluded(ours)):
            yield f".{name}", ours, getattr(read, name, _ABSENT), [each[name] for each in declared if name in each]
    extra, extra_read = (getattr(value, "__pydantic_extra__", None) or {} for value in (written, read))
    for name in extra | extra_read:
        untyped = [Any] if hints and name in extra else []
        yield f".{name}", extra.get(name, _ABSENT), extra_read.get(name, _ABSENT), untyped


def _pair_up_entries(written: Mapping[Any, Any], read: Mapping[Any, Any], hints: list[Any]) -> Iterable[Part] | None:
    typed_dicts = [fields for hint in hints if (fields := field_type_hints(hint)) is not None]
    keys, items = (
        [_type_argument(hint, index) for hint in hints if field_type_hints(hint) is None] for index in (0, 1)
    )
    if len(written) != len(read):
        return () if Any in keys else None
    parts: list[Part] = []
    changed = (key for key in read if key not in written)
    for key, item in written.items():
        key_read = key if key in read else next(changed)
        inner = items + [fields[key] for fields in typed_dicts if key in fields]
        parts += [(" (a key)", key, key_read, keys), (f"[{key!r}]", item, read[key_read], inner)]
    return parts

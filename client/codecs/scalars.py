"""Replaces the scalars of NumPy and pandas inside a value by Python's own, if those are equal. Pure.

Neither library is imported: their scalars are subclasses of Python's types, or have the method ``item``.
"""

from __future__ import annotations

import copy
from contextlib import suppress
from datetime import MAXYEAR, MINYEAR, datetime, timedelta
from enum import Enum
from typing import Any, get_origin

import msgspec

from .hints import field_type_hints, union_members

_COLLECTIONS = (list, tuple, set, frozenset)
_PLAIN = frozenset({type(None), bool, int, float, str, bytes, datetime, timedelta})
_ADVICE = {
    **dict.fromkeys(("NAType", "NaTType"), "use None for a missing value"),
    **dict.fromkeys(("Timestamp", "Timedelta"), "Python has no nanoseconds: round it with .floor('us')"),
    **dict.fromkeys(("datetime64", "timedelta64"), "round it to microseconds, and use None for NaT"),
    "ndarray": "convert it with .tolist()",
}


class PlainCopy:
    """``value`` is a copy with plain scalars. It is the given object itself if there is nothing to replace."""

    def __init__(self, given: Any) -> None:
        # The path of the first part of each other class, by the end of the class's name.
        self._others: dict[str, str] = {}
        # The path of the first field that has pandas' NaN in place of None.
        self._missing: str | None = None
        self.value: Any = given
        with suppress(RecursionError):
            self.value = self._convert(given, "")

    def explain_refusal(self, root: str, error: Exception) -> str | None:
        """The field and the repair, for pandas' missing values and for a class that msgspec does not know."""
        if self._missing is not None:
            return f"{root}{self._missing}: NaN does not fit the declared type; {_ADVICE['NAType']}"
        for name, path in self._others.items():
            if name == "NaTType" or str(error).endswith((f" {name} is unsupported", f".{name} is unsupported")):
                advice = _ADVICE.get(name, "convert it to the declared type")
                return f"{root}{path}: the {name} cannot be encoded; {advice}"
        return None

    def _convert(self, value: Any, path: str) -> Any:
        kind = type(value)
        if kind in _PLAIN or isinstance(value, Enum):
            return value
        if isinstance(value, dict):
            pairs = [
                (self._convert(key, f"{path} (a key)"), self._convert(item, f"{path}[{key!r}]"))
                for key, item in value.items()
            ]
            is_same = all(new[0] is old[0] and new[1] is old[1] for new, old in zip(pairs, value.items(), strict=True))
            return value if is_same else dict(pairs)
        if (fields := field_type_hints(kind)) is not None:
            old = {name: getattr(value, name, None) for name in fields}
            new = {name: self._convert(part, f"{path}.{name}") for name, part in old.items()}
            for name, part in new.items():
                if self._missing is None and type(part) is float and part != part and _excludes_floats(fields[name]):
                    self._missing = f"{path}.{name}"
            changes = {name: part for name, part in new.items() if part is not old[name]}
            return _replace_fields(value, changes) if changes else value
        if kind in _COLLECTIONS:
            items = [self._convert(item, f"{path}[{index}]") for index, item in enumerate(value)]
            return value if all(new is old for new, old in zip(items, value, strict=True)) else kind(items)
        if (plain := _to_plain_scalar(value)) is None:
            self._others.setdefault(kind.__name__, path)
            return value
        return plain


def _excludes_floats(hint: Any) -> bool:
    kinds = (get_origin(member) or member for member in union_members(hint))
    return all(isinstance(kind, type) and kind is not Any and not issubclass(float, kind) for kind in kinds)


def _replace_fields(value: Any, changes: dict[str, Any]) -> Any:
    """A copy with these fields, also of a frozen object. Validators do not run again."""
    if isinstance(value, tuple):
        named: Any = value
        return named._replace(**changes)
    changed = copy.copy(value)
    for name, part in changes.items():
        if isinstance(changed, msgspec.Struct):
            msgspec.structs.force_setattr(changed, name, part)
        else:
            object.__setattr__(changed, name, part)
    return changed


def _to_plain_scalar(value: Any) -> Any:
    """None unless one of Python's types holds exactly this value."""
    if isinstance(value, float):
        return float(value)
    if isinstance(value, datetime):
        if value != value or not MINYEAR <= value.year <= MAXYEAR:  # pandas has NaT, and more years
            return None
        moment = datetime.combine(value.date(), value.timetz())
        return moment if value == moment else None
    if isinstance(value, timedelta):
        span = timedelta(value.days, value.seconds, value.microseconds)
        return span if value == span else None
    if type(value).__module__ != "numpy" or getattr(value, "shape", None) != ():
        return None
    if isinstance(value, str | bytes):
        return value[:]  # ``item`` would drop zero bytes at the end
    if value.dtype.kind not in "mM":
        return plain if type(plain := value.item()) in _PLAIN else None
    if value.dtype.name in ("timedelta64", "timedelta64[M]", "timedelta64[Y]"):
        return None  # these have no fixed length
    # ``item`` gives an int for nanoseconds, and for a time outside of Python's range.
    rounded = value.astype(f"{value.dtype.kind}8[us]") if type(value.item()) is int else value
    return rounded.item() if rounded == value and type(rounded.item()) is not int else None

"""Has the reader turn an untrusted payload into JSON values. Pure.

Six bytes can announce a billion nulls, so the values and their depth are limited. An error names its field.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from ..errors import PayloadError, locate_error
from ..limits import PAYLOAD_DEPTH_MAX, VALUES_WITHOUT_BYTES_MAX
from .binary import FLOAT, Read, read_whole_payload
from .bounds import VALUES_PER_BYTE, can_reach_limits
from .logical import Convert, build_logical_formatter
from .reading import Part, Plan, Target, build_reader
from .types import CONTAINERS, Type, is_ambiguous_union


def build_json_decoder(root: Type, keep: bool) -> Callable[[bytes], Any]:
    """Without ``keep`` a payload is only checked, and no array or map is built. The function raises PayloadError."""
    read_counting = build_reader(_JsonValues(keep, counts=True), root, True)

    def decode_counting(payload: bytes) -> Any:
        counted = _CountedPayload(payload)
        counted.values_left = VALUES_WITHOUT_BYTES_MAX + VALUES_PER_BYTE * len(payload)
        return read_whole_payload(read_counting, counted)

    if can_reach_limits(root):
        return decode_counting
    read = build_reader(_JsonValues(keep, counts=False), root, True)

    def decode(payload: bytes) -> Any:
        try:
            return read_whole_payload(read, payload)
        except PayloadError:
            pass  # the cause may be an earlier block that announces too many items, which only counting shows
        return decode_counting(payload)

    return decode


class _CountedPayload(bytes):
    """Carries the counts of one call, because threads share a reader."""

    values_left: int
    depth = 0

    def check_count(self, count: int) -> None:
        if count > self.values_left:
            raise PayloadError(f"{count:,} items are announced, more than the payload can hold")


class _JsonValues(Target[bool]):
    """What is wanted of a part is whether it converts its own value."""

    def __init__(self, keep: bool, counts: bool) -> None:
        self._keep = keep
        self._counts = counts

    def plan_reading(self, written: Type, wanted: bool) -> Plan[bool]:
        match written.kind:
            case "record":
                return Plan(
                    [Part(field.type, True, name) for name, field in written.fields.items()], locate=locate_error
                )
            case "array" | "map":
                # Doubles that need no call of their own are read all at once.
                is_of_doubles = self._keep and written.kind == "array" and written.inner[0].kind == "double"
                return Plan(
                    [Part(written.inner[0], not is_of_doubles)],
                    convert=_doubles_for_json if is_of_doubles else None,
                    locate=locate_error,
                    check_count=_CountedPayload.check_count if self._counts else None,
                    keeps_items=self._keep,
                )
            case "union":
                named = self._keep and is_ambiguous_union(written)
                return Plan(
                    [Part(each, True, convert=_branch_namer(each) if named else None) for each in written.inner]
                )
        convert = _scalar_converter(written) if self._keep and wanted else None
        if written.kind == "int":
            return Plan(convert=_check_int if convert is None else lambda number: convert(_check_int(number)))
        return Plan(convert=convert)

    def guard_reader(self, written: Type, read: Read) -> Read:
        if not self._counts:
            return read
        is_container = written.kind in CONTAINERS

        def read_counting(data: Any, at: int) -> tuple[Any, int]:
            data.values_left -= 1
            if data.values_left < 0:
                raise PayloadError(f"the payload holds more values than its {len(data):,} bytes allow")
            if not is_container:
                return read(data, at)
            if data.depth >= PAYLOAD_DEPTH_MAX:
                raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
            data.depth += 1
            found = read(data, at)
            data.depth -= 1
            return found

        return read_counting


def _branch_namer(branch: Type) -> Convert | None:
    name = branch.branch_name
    return None if branch.kind == "null" else lambda value: {name: value}


def _scalar_converter(node: Type) -> Convert | None:
    return build_logical_formatter(node) or _CONVERTERS.get(node.kind)


def _check_int(number: int) -> int:
    if not -(1 << 31) <= number < 1 << 31:
        raise PayloadError(f"{number} is too large for an int")
    return number


def _double_for_json(number: float) -> float | str:
    if math.isfinite(number):
        return number
    return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"


def _doubles_for_json(numbers: list[float]) -> list[Any]:
    return numbers if math.isfinite(sum(numbers)) else [*map(_double_for_json, numbers)]


def _float_for_json(number: float) -> float | str:
    if abs(number) < 3.4e38:  # 0.1, not 0.10000000149011612
        short = float(f"{number:.7g}")
        return short if FLOAT.pack(short) == FLOAT.pack(number) else float(f"{number:.9g}")
    return _double_for_json(number)


def _bytes_for_json(data: bytes) -> str:
    return data.decode("latin-1")


_CONVERTERS: dict[str, Convert] = {
    "float": _float_for_json,
    "double": _double_for_json,
    "bytes": _bytes_for_json,
    "fixed": _bytes_for_json,
}

"""The reader of Avro's binary form: one function for each part of a writer's schema, built once. Pure.

A ``Target`` says what the values become: JSON values in ``to_json.py``, and objects in the client.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any, NamedTuple

from ..errors import PayloadError
from .binary import READERS, Read, read_doubles, read_fixed, read_long, read_string, read_union_or_enum_index
from .logical import Convert
from .types import Type, sharing_key

# Takes an error, and the field's key, the map's key or the item's index. Gives the error that names this place.
Locate = Callable[[ValueError, str | int], Exception]


class Part[Wanted](NamedTuple):
    """A field, a branch, or the items of an array or a map. A field without a ``key`` is read and dropped."""

    written: Type
    wanted: Wanted
    key: str = ""
    convert: Convert | None = None


class Plan[Wanted](NamedTuple):
    """How one type is read. Left alone, a record and a map give a dict, an array a list, and an enum its symbol."""

    parts: Sequence[Part[Wanted]] = ()
    convert: Convert | None = None
    make: Callable[..., Any] | None = None  # takes a record's fields as keyword arguments
    locate: Locate | None = None
    check_count: Callable[[Any, int], None] | None = None  # takes the payload, and the items that a block announces
    keeps_items: bool = True
    refusal: str = ""  # fails each payload that has a value of this type


class Target[Wanted](ABC):
    """What a payload becomes. ``Wanted`` describes that for one part of it."""

    @abstractmethod
    def plan_reading(self, written: Type, wanted: Wanted) -> Plan[Wanted]:
        """The plan must limit the items of an array that take no bytes."""

    def guard_reader(self, written: Type, read: Read) -> Read:
        """The place for limits that hold for each value."""
        return read


def build_reader[Wanted](target: Target[Wanted], written: Type, wanted: Wanted) -> Read:
    built: dict[tuple[Hashable, Wanted], Read] = {}
    # Fields are built later, because a record may contain itself, or begin a chain that is longer than the stack.
    unfilled: list[tuple[list[tuple[str, Read]], Sequence[Part[Wanted]]]] = []

    def build_part(part: Part[Wanted]) -> Read:
        node, key = part.written, (sharing_key(part.written), part.wanted)
        if key not in built:
            plan = target.plan_reading(node, part.wanted)
            built[key] = target.guard_reader(node, converting_reader(build_type(node, plan), plan.convert))
        return converting_reader(built[key], part.convert)

    def build_type(node: Type, plan: Plan[Wanted]) -> Read:
        if plan.refusal:
            return failing_reader(plan.refusal)
        match node.kind:
            case "record":
                fields: list[tuple[str, Read]] = []
                unfilled.append((fields, plan.parts))
                return _record_reader(fields, plan)
            case "array" | "map":
                return collection_reader(node.kind, build_part(plan.parts[0]), plan)
            case "union":
                return union_reader([build_part(branch) for branch in plan.parts])
            case "enum":
                return _enum_reader(node.symbols_in_order)
            case "fixed":
                return partial(read_fixed, node.size)
        return READERS[node.kind]

    read = build_part(Part(written, wanted))
    while unfilled:
        fields, parts = unfilled.pop()
        fields += [(part.key, build_part(part)) for part in parts]
    return read


def failing_reader(reason: str) -> Read:
    def read(data: bytes, at: int) -> tuple[Any, int]:
        raise ValueError(reason)

    return read


def converting_reader(plain: Read, convert: Convert | None) -> Read:
    if convert is None:
        return plain

    def read(data: bytes, at: int) -> tuple[Any, int]:
        value, at = plain(data, at)
        return convert(value), at

    return read


def _enum_reader(symbols: Sequence[str]) -> Read:
    count = len(symbols)

    def read(data: bytes, at: int) -> tuple[Any, int]:
        index, at = read_union_or_enum_index(count, "symbol", data, at)
        return symbols[index], at

    return read


def union_reader(branches: Sequence[Read]) -> Read:
    by_first_byte = {index << 1: branch for index, branch in enumerate(branches[:64])}

    def read(data: bytes, at: int) -> tuple[Any, int]:
        try:
            read_branch = by_first_byte[data[at]]
            at += 1
        except LookupError:
            index, at = read_union_or_enum_index(len(branches), "branch", data, at)
            read_branch = branches[index]
        return read_branch(data, at)

    return read


def _record_reader(fields: list[tuple[str, Read]], plan: Plan[Any]) -> Read:
    make, locate, drops_fields = plan.make, plan.locate, not all(part.key for part in plan.parts)

    def read(data: bytes, at: int) -> tuple[Any, int]:
        values = {}
        for key, read_field in fields:
            try:
                values[key], at = read_field(data, at)
            except ValueError as error:
                raise (locate(error, key) if locate else error) from None
        if drops_fields:
            del values[""]
        return values if make is None else make(**values), at

    return read


def collection_reader(kind: str, read_item: Read, plan: Plan[Any]) -> Read:
    """The reader of an array or a map, which come in blocks."""
    is_map, keeps_items, locate, check_count = kind == "map", plan.keeps_items, plan.locate, plan.check_count
    is_of_doubles = read_item is READERS["double"] and keeps_items and not is_map

    def read(data: bytes, at: int) -> tuple[Any, int]:
        items: Any = {} if is_map else []
        step: str | int
        done = 0
        while True:
            count, at = read_long(data, at)
            if not count:
                return items, at
            size = None
            if count < 0:
                count, (size, at) = -count, read_long(data, at)
            if check_count is not None:
                check_count(data, count)
            start = at
            if is_of_doubles:
                at = read_doubles(data, at, count, items)
            else:
                for step in range(done, done + count):
                    if is_map:
                        step, at = read_string(data, at)
                    try:
                        item, at = read_item(data, at)
                    except ValueError as error:
                        raise (locate(error, step) if locate else error) from None
                    if not keeps_items:
                        continue
                    if is_map:
                        items[step] = item
                    else:
                        items.append(item)
            done += count
            if size is not None and size != at - start:
                raise PayloadError(f"a block announces {size:,} bytes and has {at - start:,}")

    return read

"""The writer of Avro's binary form: one function for each part of a value, built once. Pure.

Its users say how a value is taken apart: ``from_json.py`` for JSON values, and the client for objects.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from .binary import Write, encode_primitive, try_write_doubles, write_double, write_long

# Takes an error, and the field's key, the map's key or the item's index. Gives the error that names this place.
Locate = Callable[[Exception, str | int], Exception]
Fields = Sequence[tuple[str, Write]]


class Branch(NamedTuple):
    """A branch of a union, with its encoded index."""

    prefix: bytes
    write: Write


def number_branches(writers: Sequence[Write]) -> list[Branch]:
    return [Branch(encode_primitive("long", index), write) for index, write in enumerate(writers)]


def union_writer(by_class: Mapping[type, Branch], choose_branch: Callable[[Any, Any], Branch]) -> Write:
    """``choose_branch`` takes the output and a value whose class does not decide. It may raise."""
    find = {kind: tuple(branch) for kind, branch in by_class.items()}.get  # a plain tuple is unpacked faster

    def write(out: bytearray, value: Any) -> None:
        branch: Any = find(type(value)) or choose_branch(out, value)
        prefix, write_branch = branch
        out += prefix
        write_branch(out, value)

    return write


def record_writer(fields_for: Callable[[Any], Fields], get: Callable[[Any, str], Any], locate: Locate) -> Write:
    """``fields_for`` checks a value, and gives the key and the writer of each field. ``get`` takes value and key."""

    def write(out: bytearray, value: Any) -> None:
        for key, write_field in fields_for(value):
            try:
                write_field(out, get(value, key))
            except (TypeError, ValueError) as error:
                raise locate(error, key) from None

    return write


def array_writer(
    classes: tuple[type, ...], refuse: Callable[[Any], Exception], write_item: Write, locate: Locate | None = None
) -> Write:
    """``refuse`` gives the error for a value that is of none of the ``classes``."""
    is_of_doubles = write_item is write_double

    def write(out: bytearray, items: Any) -> None:
        if not isinstance(items, classes):
            raise refuse(items)
        listed: Any = items
        if listed:
            write_long(out, len(listed))
            if not (is_of_doubles and try_write_doubles(out, listed)):
                for item in listed:
                    try:
                        write_item(out, item)
                    except (TypeError, ValueError) as error:
                        # Counting only now spares all other items that work. The same object would have failed earlier.
                        index = next(index for index, each in enumerate(listed) if each is item)
                        raise (locate(error, index) if locate else error) from None
        out.append(0)

    return write


def map_writer(
    classes: tuple[type, ...],
    refuse: Callable[[Any], Exception],
    write_key: Write,
    write_item: Write,
    locate: Locate | None = None,
) -> Write:
    """``refuse`` gives the error for a value that is of none of the ``classes``."""

    def write(out: bytearray, items: Any) -> None:
        if not isinstance(items, classes):
            raise refuse(items)
        entries: Any = items
        if entries:
            write_long(out, len(entries))
            for key, item in entries.items():
                write_key(out, key)
                try:
                    write_item(out, item)
                except (TypeError, ValueError) as error:
                    raise (locate(error, key) if locate else error) from None
        out.append(0)

    return write

"""Encoders that refuse a value unless it comes back equal. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, get_args, get_origin

import msgspec

from logeion.wire.errors import ConfigError

from .difference import NOT_FINITE, find_difference
from .hints import field_type_hints, format_type, union_members
from .plain import Encode, Writer, build_fast_path_encoder
from .scalars import PlainCopy

_BOUNDS = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length")


class Coding(NamedTuple):
    """The unchecked functions of a codec for one type. ``writer`` is None for the user's own codec.

    ``second`` writes another form, for a value that does not come back from the first.
    """

    write: Encode
    read: Callable[[bytes], Any]
    writer: Writer | None
    second: Encode | None = None


def build_round_trip_encoder(kind: Any, coding: Coding, *, converts: bool) -> Encode:
    """An encoder that raises TypeError for a value that would change. ``converts`` allows that in untyped places."""
    write, read, writer, second = coding
    hints, name = [kind] if converts else [], format_type(kind)

    def find_round_trip_error(value: Any, data: bytes) -> str | None:
        try:
            back = read(data)
            found = find_difference(value, back, hints) if writer else None
        except RecursionError:
            return f"the {type(value).__name__} is nested too deeply to be read again"
        except (ValueError, TypeError, msgspec.DecodeError) as cause:
            is_null = "`float`, got `null`" in str(cause) or "float_type, input_value=None" in str(cause)
            advice = f"; {NOT_FINITE}" if is_null and writer in ("json", "pydantic") else ""
            return f"the {type(value).__name__} does not fit the topic's type {name}: {cause}{advice}"
        return None if found is None else found.format_message(name)

    # Avro's writer checks classes itself, and takes NumPy's numbers.
    expected = object if writer == "avro" else _class_for_isinstance(kind)

    def encode_and_verify(value: Any) -> bytes:
        if type(value) is not kind and not isinstance(value, expected):
            raise TypeError(f"the topic's type is {name}, not {type(value).__name__}")
        data = write(value)
        reason = find_round_trip_error(value, data) if writer or not converts else None
        if reason is None or (second is not None and find_round_trip_error(value, data := second(value)) is None):
            return data
        raise TypeError(reason)

    def encode_with_plain_scalars(value: Any) -> bytes:
        try:
            return encode_and_verify(value)
        except (TypeError, ValueError) as error:
            refusal, plain = error, PlainCopy(value)
        if plain.value is not value:
            try:
                return encode_and_verify(plain.value)
            except TypeError as error:
                refusal = error
        raise TypeError(reason) if (reason := plain.explain_refusal(name, refusal)) else refusal

    return (
        build_fast_path_encoder(encode_with_plain_scalars, write, kind, writer, converts=converts)
        if writer
        else encode_and_verify
    )


def reject_crashing_unions(kind: Any) -> None:
    """Raises ConfigError for a union that crashes the process once msgspec 0.23 has made a decoder for it."""
    hints = [kind]
    for hint in hints:
        notes: list[Any] = []
        kinds = union_members(hint, notes)
        has_bound = any(getattr(note, name, None) is not None for note in notes for name in _BOUNDS)
        if (
            has_bound
            and len(kinds) > 1
            and any(get_origin(each) is tuple and ... not in get_args(each) for each in kinds)
        ):
            raise ConfigError(
                f"{hint}: msgspec cannot read a union of a fixed tuple and a type with bounds; use a NamedTuple"
            )
        for each in kinds:
            hints += [
                inner for inner in (*get_args(each), *(field_type_hints(each) or {}).values()) if inner not in hints
            ]


def _class_for_isinstance(kind: Any) -> Any:
    """What ``isinstance`` can check of a type. As in type checkers, an int is accepted as a float."""
    try:
        isinstance(None, kind)
    except TypeError:  # as for Any, a TypedDict or list[int]
        return object
    return (int, float) if kind is float else kind if isinstance(kind, type) else object

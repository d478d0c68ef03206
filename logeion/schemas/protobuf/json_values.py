"""Says where JSON does not fit a Protobuf message. Pure.

Google's library takes any empty list or text for a message, and drops what is no base64 from bytes. It often refuses
a value in the words of Python.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.message import DecodeError, EncodeError

from ..errors import PayloadError, format_json_preview, shorten_text

# What Google's library raises for a descriptor, or for a value, that it cannot take.
REFUSED = (
    json_format.Error, DecodeError, EncodeError, TypeError, ValueError, LookupError, OverflowError, AttributeError,
)  # fmt: skip
_BASE64 = re.compile(r"[A-Za-z0-9+/_\s-]*(=\s*)*")
_OWN_FORMS = frozenset(
    f"google.protobuf.{name}" for name in ("Any", "Duration", "FieldMask", "ListValue", "Struct", "Timestamp", "Value")
)


def check_json_value(value: Any, message: Any) -> None:
    """Raises PayloadError for what the library would take wrongly. ``message`` is its description of the value."""
    if _has_own_form(message):
        if message.name == "BytesValue":
            _check_base64(value, message.fields[0])
        return
    if not isinstance(value, dict):
        raise PayloadError(f"{format_json_preview(value)} is no message; write an object with its fields")
    for name, field in _fields_to_check(message).items():
        if (given := value.get(name)) is not None:
            for steps, item, _ in _iter_items(field, name, given):
                try:
                    if (inner := _item_field(field).message_type) is not None:
                        check_json_value(item, inner)
                    else:
                        _check_base64(item, _item_field(field))
                except PayloadError as error:
                    raise _at(steps, error) from None


def _check_base64(value: Any, field: Any) -> None:
    if isinstance(value, str) and not _BASE64.fullmatch(value):
        raise PayloadError(_describe_misfit(value, field))


def _has_own_form(message: Any) -> bool:
    """Whether JSON has this message as a text, a number, a list, or an object with other fields.

    The library knows the wrappers by their file, and the others by their names. Those may be a subject's own schema.
    """
    return message.full_name in _OWN_FORMS or message.file.name == "google/protobuf/wrappers.proto"


def explain_refusal(value: Any, kind: Any, types: Any, cause: Exception) -> PayloadError:
    """The error for a value that the library has refused as a message of the class ``kind``."""
    found = None
    if not isinstance(cause, RecursionError) and not _has_own_form(kind.DESCRIPTOR):
        with suppress(RecursionError):
            found = _find_misfit(value, kind.DESCRIPTOR, types)
    return found or PayloadError(shorten_text(" ".join(str(cause).split()), 300))


def _find_misfit(value: dict[str, Any], message: Any, types: Any) -> PayloadError | None:
    """Gives the library one field and one item at a time, until it refuses one."""

    def refusal(name: str, given: Any) -> str:
        try:
            json_format.ParseDict({name: given}, message_factory.GetMessageClass(message)(), descriptor_pool=types)
        except REFUSED as error:
            return str(error) or "refused"
        return ""

    fields = _fields_by_json_names(message)
    for name, given in value.items():
        if not refusal(name, given):
            continue
        if (field := fields.get(name)) is None:
            return _at([name], PayloadError(f"{shorten_text(message.name)} has no such field"))
        for steps, item, alone in _iter_items(field, name, given):
            if not (words := refusal(name, alone)):
                continue
            inner = _item_field(field).message_type
            if _is_map(field) and refusal(name, {"1": item}) == "":
                key = field.message_type.fields_by_name["key"]
                return _at([name], PayloadError(f"the key {_describe_misfit(steps[-1], key)}"))
            if inner is not None and not _has_own_form(inner) and isinstance(item, dict):
                found = _find_misfit(item, inner, types)
                return found and _at(steps, found)
            if inner is not None and inner.name == "Any" and isinstance(item, dict):
                return _at(steps, PayloadError(shorten_text(" ".join(words.split()), 300)))
            return _at(steps, PayloadError(_describe_misfit(item, _item_field(field))))
    return None


def _describe_misfit(value: Any, field: Any) -> str:
    shown = format_json_preview(value)
    if field.enum_type is not None:
        return f"{shown} is none of {shorten_text(', '.join(each.name for each in field.enum_type.values), 200)}"
    if field.message_type is not None:
        return f"{shown} is no {field.message_type.name}"
    kind = FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    return f"{shown} is no {'text in base64' if kind == 'bytes' else kind}"


def _iter_items(field: Any, name: str, given: Any) -> Iterator[tuple[list[str | int], Any, Any]]:
    """Each item of a field with its path, and the field's value if it had only that item. Raises PayloadError."""
    # In each release of the library, only a repeated field has a list as its default.
    if not isinstance(field.default_value, list):
        yield [name], given, given
    elif _is_map(field) and isinstance(given, dict):
        for key, item in given.items():
            yield [name, str(key)], item, {key: item}
    elif not _is_map(field) and isinstance(given, list | tuple):
        for index, item in enumerate(given):
            yield [name, index], item, [item]
    else:
        raise _at([name], PayloadError(f"{format_json_preview(given)} is no {'map' if _is_map(field) else 'list'}"))


def _at(steps: list[str | int], error: PayloadError) -> PayloadError:
    for step in reversed(steps):
        error.prepend_path(step)
    return error


def _is_map(field: Any) -> bool:
    return field.message_type is not None and bool(field.message_type.GetOptions().map_entry)


def _item_field(field: Any) -> Any:
    return field.message_type.fields_by_name["value"] if _is_map(field) else field


def _fields_by_json_names(message: Any) -> dict[str, Any]:
    return {name: field for field in message.fields for name in (field.name, field.json_name)}


@lru_cache(maxsize=256)
def _fields_to_check(message: Any) -> dict[str, Any]:
    """The fields that hold messages or bytes."""
    return {
        name: field
        for name, field in _fields_by_json_names(message).items()
        if _item_field(field).message_type is not None or _item_field(field).type == field.TYPE_BYTES
    }

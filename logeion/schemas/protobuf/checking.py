"""Checks a Protobuf payload without building its message. Pure.

Google's library names no field in its errors, and takes a field of the wrong type for an unknown one. Fields that the
schema does not have pass: Protobuf's readers keep them and write them again.
"""

from __future__ import annotations

from ..errors import PayloadError
from ..limits import PAYLOAD_DEPTH_MAX
from .messages import Field, Message

_VARINT, _EIGHT_BYTES, _SIZED, _GROUP, _GROUP_END, _FOUR_BYTES = range(6)
_WIRE_TYPES = {
    **dict.fromkeys(("double", "fixed64", "sfixed64"), _EIGHT_BYTES),
    **dict.fromkeys(("float", "fixed32", "sfixed32"), _FOUR_BYTES),
    **dict.fromkeys(("string", "bytes", "message"), _SIZED),
    "group": _GROUP,
}
_NO_VALUE = frozenset((_GROUP_END, 6, 7))
_WRITTEN_AS = ("a varint", "8 bytes", "bytes with a length", "a group", "a group's end", "4 bytes")
_UNKNOWN = Message({}, frozenset(), False, "proto2")


class Checker:
    def __init__(self, messages: dict[str, Message], payload: bytes) -> None:
        self._messages = messages
        self._payload = payload
        # The fields of all messages in the payload, set or not. The library takes memory for each.
        self.slots: int = 0
        self.has_unknown: bool = False

    def validate_as_message(self, name: str) -> None:
        self._check_message(self._messages[name], 0, len(self._payload), 0, 1)

    def _check_message(self, message: Message, at: int, end: int, group: int, depth: int) -> int:
        """Reads up to ``end``, or up to the end of the group with this number. Returns the position after that."""
        if depth > PAYLOAD_DEPTH_MAX:
            raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
        payload, fields = self._payload, message.fields
        self.slots += len(fields)
        missing = set(message.required) if message.required else None
        while at < end or group:
            # Most tags and lengths have one byte. A call for each would double the cost.
            if at < end and (tag := payload[at]) < 128:
                at += 1
            else:
                tag, at = _read_varint(payload, at, end)
            number, wire_type = tag >> 3, tag & 7
            if wire_type == _GROUP_END and group and number == group:
                break
            if wire_type in _NO_VALUE or not 0 < number < 1 << 29:
                raise PayloadError(f"the bytes before position {at} start no field")
            if (field := fields.get(number)) is None:
                self.has_unknown = True
            elif missing:
                missing.discard(number)
            try:
                if field is not None and wire_type != _WIRE_TYPES.get(field.kind, _VARINT):
                    at = self._check_other_form(field, message.syntax, number, wire_type, at, end, depth)
                elif wire_type == _SIZED:
                    if at < end and (size := payload[at]) < 128 and size < end - at:
                        start = at + 1
                        at = start + size
                    else:
                        start, at = _read_span(payload, at, end)
                    if field is None:
                        continue
                    if field.kind == "message":
                        self._check_message(self._messages[field.type_name], start, at, 0, depth + 1)
                    elif field.kind == "string" and message.syntax != "proto2":
                        payload[start:at].decode()
                elif wire_type == _GROUP:
                    inner = _UNKNOWN if field is None else self._messages[field.type_name]
                    at = self._check_message(inner, at, end, number, depth + 1)
                else:
                    at = _skip_number(payload, wire_type, at, end)
            except (PayloadError, UnicodeDecodeError) as cause:
                error = cause if isinstance(cause, PayloadError) else PayloadError("the string is not UTF-8")
                raise error.prepend_path(f"#{number}" if field is None else field.name) from None
        if missing:
            raise PayloadError("the required field is missing").prepend_path(fields[min(missing)].name)
        return at

    def _check_other_form(
        self, field: Field, syntax: str, number: int, wire_type: int, at: int, end: int, depth: int
    ) -> int:
        """Goes past a value that lacks the wire type of its field. Only a group or packed numbers may."""
        expected = _WIRE_TYPES.get(field.kind, _VARINT)
        if wire_type == _GROUP and (field.kind, syntax) == ("message", "editions"):
            return self._check_message(self._messages[field.type_name], at, end, number, depth + 1)
        if wire_type != _SIZED or field.label != "repeated" or expected == _GROUP:
            raise PayloadError(f"the schema has {field.kind}, and the payload has {_WRITTEN_AS[wire_type]}")
        at, packed_end = _read_span(self._payload, at, end)
        while at < packed_end:
            at = _skip_number(self._payload, expected, at, packed_end)
        return at


def _skip_number(payload: bytes, wire_type: int, at: int, end: int) -> int:
    if wire_type == _VARINT:
        return at + 1 if at < end and payload[at] < 128 else _read_varint(payload, at, end)[1]
    if (size := 8 if wire_type == _EIGHT_BYTES else 4) > end - at:
        raise _lack_of_bytes(size, end - at)
    return at + size


def _read_span(payload: bytes, at: int, end: int) -> tuple[int, int]:
    """Where the bytes start and end whose length stands at this position."""
    size, at = _read_varint(payload, at, end)
    if size > end - at:
        raise _lack_of_bytes(size, end - at)
    return at, at + size


def _lack_of_bytes(size: int, left: int) -> PayloadError:
    return PayloadError(f"{size:,} bytes are needed, and {left:,} are left")


def _read_varint(payload: bytes, at: int, end: int) -> tuple[int, int]:
    number = shift = 0
    while at < end and shift < 70:
        byte = payload[at]
        at += 1
        number |= (byte & 127) << shift
        if byte < 128:
            return number, at
        shift += 7
    raise PayloadError("a number has more than 64 bits" if shift == 70 else "the payload ends too early")

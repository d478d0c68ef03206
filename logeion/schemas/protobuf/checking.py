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
_WRITTEN_AS = ("a varint", "8 bytes", "bytes with a length", "a group", "a group's end", "4 bytes")
_UNKNOWN = Message({}, frozenset(), False, "proto2")


class Checker:
    def __init__(self, messages: dict[str, Message], payload: bytes) -> None:
        self._messages = messages
        self._payload = payload
        self._at = 0
        # The fields of all messages in the payload, set or not. The library takes memory for each.
        self.slots: int = 0
        self.has_unknown: bool = False

    def validate_as_message(self, name: str) -> None:
        self._check_message(self._messages[name], len(self._payload), 0, 1)

    def _check_message(self, message: Message, end: int, group: int, depth: int) -> None:
        """Reads up to ``end``, or up to the end of the group with this number."""
        if depth > PAYLOAD_DEPTH_MAX:
            raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
        self.slots += len(message.fields)
        seen = set()
        while group or self._at < end:
            number, wire_type = divmod(self._read_varint(end), 8)
            if group and (number, wire_type) == (group, _GROUP_END):
                break
            if not 0 < number < 1 << 29 or wire_type in (_GROUP_END, 6, 7):
                raise PayloadError(f"the bytes before position {self._at} start no field")
            if (field := message.fields.get(number)) is None:
                self.has_unknown = True
            try:
                if field is not None:
                    seen.add(number)
                    self._check_field(field, message.syntax, number, wire_type, end, depth)
                elif wire_type == _GROUP:
                    self._check_message(_UNKNOWN, end, number, depth + 1)
                else:
                    self._skip_value(wire_type, end)
            except PayloadError as error:
                raise error.prepend_path(f"#{number}" if field is None else field.name) from None
        if not message.required <= seen:
            raise PayloadError("the required field is missing").prepend_path(
                message.fields[min(message.required - seen)].name
            )

    def _check_field(self, field: Field, syntax: str, number: int, wire_type: int, end: int, depth: int) -> None:
        expected = _WIRE_TYPES.get(field.kind, _VARINT)
        if wire_type == _GROUP and (field.kind == "group" or (field.kind, syntax) == ("message", "editions")):
            self._check_message(self._messages[field.type_name], end, number, depth + 1)
        elif wire_type == _SIZED and field.kind == "message":
            self._check_message(
                self._messages[field.type_name], self._value_end_position(self._read_varint(end), end), 0, depth + 1
            )
        elif wire_type == expected:
            start = self._skip_value(wire_type, end)
            if field.kind == "string" and syntax != "proto2":
                try:
                    self._payload[start : self._at].decode()
                except UnicodeDecodeError:
                    raise PayloadError("the string is not UTF-8") from None
        elif wire_type == _SIZED and field.label == "repeated" and expected != _GROUP:
            packed_end = self._value_end_position(self._read_varint(end), end)
            while self._at < packed_end:
                self._skip_value(expected, packed_end)
        else:
            raise PayloadError(f"the schema has {field.kind}, and the payload has {_WRITTEN_AS[wire_type]}")

    def _skip_value(self, wire_type: int, end: int) -> int:
        """Goes past one value, and returns where its bytes start."""
        size = 8 if wire_type == _EIGHT_BYTES else 4 if wire_type == _FOUR_BYTES else self._read_varint(end)
        start = self._at
        if wire_type != _VARINT:
            self._at = self._value_end_position(size, end)
        return start

    def _value_end_position(self, size: int, end: int) -> int:
        if size > end - self._at:
            raise PayloadError(f"{size:,} bytes are needed, and {end - self._at:,} are left")
        return self._at + size

    def _read_varint(self, end: int) -> int:
        number = shift = 0
        while self._at < end and shift < 70:
            byte = self._payload[self._at]
            self._at += 1
            number |= (byte & 127) << shift
            if byte < 128:
                return number
            shift += 7
        raise PayloadError("a number has more than 64 bits" if shift == 70 else "the payload ends too early")

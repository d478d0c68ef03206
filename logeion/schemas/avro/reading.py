"""Reads an Avro payload that nobody vouches for. Pure.

A library believes the counts in a payload: six bytes can announce a billion nulls. Here each length and count is
compared with the bytes that are left, and an error names its field.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Iterator
from typing import Any

from ..errors import PayloadError
from ..limits import PAYLOAD_DEPTH_MAX, VALUES_WITHOUT_BYTES_MAX
from .logical import to_text
from .types import Type

FLOATS = {"float": struct.Struct("<f"), "double": struct.Struct("<d")}
# A byte can be the only one of several nested records, and can have nulls as its neighbours.
_VALUES_PER_BYTE = 8


def read(root: Type, payload: bytes, keep: bool) -> Any:
    """The payload's value. Without ``keep`` the payload is only checked, and no array or map is built."""
    reader = _Reader(payload, keep)
    value = reader.value(root, 0)
    if reader.at < len(payload):
        raise PayloadError(f"{len(payload) - reader.at:,} bytes are left after the schema's last field")
    return value


class _Reader:
    def __init__(self, payload: bytes, keep: bool) -> None:
        self._payload = payload
        self._keep = keep
        self._values_left = VALUES_WITHOUT_BYTES_MAX + _VALUES_PER_BYTE * len(payload)
        self.at = 0

    def value(self, node: Type, depth: int) -> Any:
        self._values_left -= 1
        if self._values_left < 0:
            raise PayloadError(f"the payload holds more values than its {len(self._payload):,} bytes allow")
        kind = node.kind
        if kind == "string":
            return self._string()
        if kind == "long" or kind == "int":
            number = self._long()
            if kind == "int" and not -(1 << 31) <= number < 1 << 31:
                raise PayloadError(f"{number} is too large for an int")
            return (self._keep and node.properties and to_text(node, number)) or number
        if kind == "union":
            branch = node.inner[self._position(len(node.inner), "branch")]
            value = self.value(branch, depth)
            return {branch.label: value} if self._keep and branch.kind != "null" and is_ambiguous(node) else value
        if kind == "record" or kind == "array" or kind == "map":
            if depth >= PAYLOAD_DEPTH_MAX:
                raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep")
            return self._record(node, depth + 1) if kind == "record" else self._collection(node, depth + 1)
        return None if kind == "null" else self._rare(node)

    def _rare(self, node: Type) -> Any:
        if node.kind in FLOATS:
            (number,) = FLOATS[node.kind].unpack(self._take(FLOATS[node.kind].size))
            return _for_json(number, node.kind) if self._keep else number
        if node.kind == "enum":
            return node.symbols_in_order[self._position(len(node.symbols), "symbol")]
        if node.kind == "boolean":
            (byte,) = self._take(1)
            if byte > 1:
                raise PayloadError(f"the byte {byte} is no boolean")
            return byte == 1
        raw = self._take(node.size if node.kind == "fixed" else self._long())
        return (to_text(node, raw) or raw.decode("latin-1")) if self._keep else None

    def _record(self, node: Type, depth: int) -> dict[str, Any]:
        values = {}
        for name, field in node.fields.items():
            try:
                values[name] = self.value(field.type, depth)
            except PayloadError as error:
                raise error.within(name) from None
        return values

    def _collection(self, node: Type, depth: int) -> Any:
        values = {}
        for position, _ in enumerate(self._items()):
            key = self._string() if node.kind == "map" else position
            try:
                value = self.value(node.inner[0], depth)
            except PayloadError as error:
                raise error.within(key) from None
            if self._keep:
                values[key] = value
        return values if node.kind == "map" else list(values.values())

    def _items(self) -> Iterator[int]:
        """Yields once for each item of an array or map, and reads the blocks' heads between them."""
        while count := self._long():
            size = self._long() if count < 0 else None
            start = self.at
            if abs(count) > self._values_left:
                raise PayloadError(f"{abs(count):,} items are announced, more than the payload can hold")
            yield from range(abs(count))
            if size not in (None, self.at - start):
                raise PayloadError(f"a block announces {size:,} bytes and has {self.at - start:,}")

    def _position(self, count: int, what: str) -> int:
        position = self._long()
        if not 0 <= position < count:
            raise PayloadError(f"there is no {what} number {position}; the schema has {count}")
        return position

    def _string(self) -> str:
        try:
            return self._take(self._long()).decode()
        except UnicodeDecodeError:
            raise PayloadError("the string is not UTF-8") from None

    def _take(self, size: int) -> bytes:
        start = self.at
        if not 0 <= size <= len(self._payload) - start:
            raise PayloadError(f"{size:,} bytes are needed, and {len(self._payload) - start:,} are left")
        self.at = start + size
        return self._payload[start : self.at]

    def _long(self) -> int:
        number = shift = 0
        for byte in self._payload[self.at : self.at + 10]:
            self.at += 1
            number |= (byte & 127) << shift
            if byte < 128 and not number >> 64:
                return (number >> 1) ^ -(number & 1)
            shift += 7
        raise PayloadError("a number has more than 64 bits" if shift == 70 else "the payload ends too early")


def is_ambiguous(union: Type) -> bool:
    """Whether a value needs its branch's name. ``["null", X]`` does not."""
    return len(union.inner) > 2 or (len(union.inner) == 2 and "null" not in (union.inner[0].kind, union.inner[1].kind))


def _for_json(number: float, kind: str) -> float | str:
    if not math.isfinite(number):
        return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"
    if kind == "float" and abs(number) < 3.4e38:  # 0.1, not 0.10000000149011612
        short = float(f"{number:.7g}")
        return short if FLOATS[kind].pack(short) == FLOATS[kind].pack(number) else float(f"{number:.9g}")
    return number

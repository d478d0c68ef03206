"""Confluent's wire format: how a record names its schema. Pure.

    in the key or value    0 | id: 4 bytes, big-endian | index path | payload
    in a header            1 | GUID: 16 bytes          | index path             (the key or value is the bare payload)

Only Protobuf has the index path. It leads to a message of the file: zigzag varints, their count first. The path
``[0]`` is the one byte 0.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from typing import NamedTuple
from uuid import UUID

from logeion.wire.varints import encode_uvarint

from .errors import PayloadError
from .limits import SCHEMA_DEPTH_MAX

KEY_HEADER = "__key_schema_id"
VALUE_HEADER = "__value_schema_id"


class Framed(NamedTuple):
    """A key or value, taken apart. Only the schema's format tells whether ``rest`` starts with an index path."""

    schema_id: int | str  # an id, or a GUID with its hyphens
    rest: bytes

    def payload_and_indexes(
        self, format: str, paths: Collection[tuple[int, ...]] = ()
    ) -> tuple[bytes, tuple[int, ...]]:
        """The payload and the index path, as ``Schema.decode`` and ``Schema.validate_payload`` take them.

        With ``paths``, those of all messages of the schema, a record without a path holds the file's first message.
        kafkajs's registry client writes such records. Readers give ``paths``; validation does not.
        """
        if format != "PROTOBUF":
            return self.rest, (0,)
        # A payload starts with a field's tag, which is 8 or more. As a path, that needs a message four levels deep.
        if paths and (not self.rest or self.rest[0] >= 8):
            with contextlib.suppress(PayloadError):
                payload, path = self.payload_and_indexes(format)
                if path in paths:
                    return payload, path
            return self.rest, (0,)
        count, at = _read_message_index(self.rest, 0)
        if count > SCHEMA_DEPTH_MAX:
            raise PayloadError(f"the path to the Protobuf message has {count} steps; {SCHEMA_DEPTH_MAX} are allowed")
        indexes = []
        for _ in range(count):
            index, at = _read_message_index(self.rest, at)
            indexes.append(index)
        return self.rest[at:], tuple(indexes) or (0,)


def parse_wire_format(data: bytes, header: bytes | None = None) -> Framed:
    """Takes a key or value apart. ``header`` is the value of the record's last KEY_HEADER or VALUE_HEADER, if any."""
    framed, bare = (data, b"") if header is None else (header, data)
    if framed[:1] == b"\0" and len(framed) >= 5:
        return Framed(int.from_bytes(framed[1:5], signed=True), framed[5:] + bare)
    if framed[:1] == b"\1" and len(framed) >= 17:
        return Framed(str(UUID(bytes=framed[1:17])), framed[17:] + bare)
    if header is None:
        raise PayloadError("it names no schema: it must start with the byte 0 and the schema's id in 4 bytes")
    raise PayloadError("its header names no schema: the header must hold the byte 1 and the schema's GUID in 16 bytes")


def encode_schema_prefix(schema_id: int | str, indexes: Sequence[int] | None = None) -> bytes:
    """What stands before the payload for an id, or in the header for a GUID. Only Protobuf gives ``indexes``."""
    start = b"\0" + schema_id.to_bytes(4) if isinstance(schema_id, int) else b"\1" + UUID(schema_id).bytes
    if indexes is None:
        return start
    if tuple(indexes) == (0,):
        return start + b"\0"
    return start + b"".join(encode_uvarint(number << 1) for number in (len(indexes), *indexes))


def _read_message_index(data: bytes, at: int) -> tuple[int, int]:
    number = 0
    for position, byte in enumerate(data[at : at + 5]):
        number |= (byte & 127) << 7 * position
        if byte < 128 and not number & 1:
            return number >> 1, at + position + 1
        if byte < 128:
            break
    raise PayloadError("the path to the Protobuf message, which follows the schema's id, is cut off or negative")

"""What the column ``headers`` of the outbox holds. See docs/design/databases.md#events-with-a-schema. Pure.

Format 1 is the list of an event's headers, in MessagePack. An event with a schema has format 2, a map. Its key and its
value still lack the ids of their schemas, so a relay that knows only format 1 must fail to read it.
"""

from __future__ import annotations

import functools
import zlib
from collections.abc import Mapping, Sequence
from typing import Literal

import msgspec

from logeion.wire.errors import InvalidRecordError

from ..codecs import SchemaDefinition, WriterSchema

Headers = list[tuple[str, bytes | None]]
# For the key and the value: (which of them, the schema, the path to a Protobuf message).
Parts = tuple[tuple[Literal["key", "value"], SchemaDefinition, tuple[int, ...] | None], ...]
KEPT_MAX = 256


class Envelope(msgspec.Struct, frozen=True):
    """``schemas`` has the ``Parts`` in MessagePack, compressed by zlib."""

    format: Literal[2]
    headers: Headers
    schemas: bytes


_DECODER: msgspec.msgpack.Decoder[Headers | Envelope] = msgspec.msgpack.Decoder(Headers | Envelope)


def pack_envelope(headers: Sequence[tuple[str, bytes | None]], schemas: Mapping[str, WriterSchema]) -> bytes:
    """The column's bytes. ``schemas`` are those of the event's Topic."""
    if not schemas:
        return msgspec.msgpack.encode(headers)
    parts = tuple((part, schema.source, schema.indexes) for part, schema in schemas.items())
    return msgspec.msgpack.encode(Envelope(2, list(headers), _pack_schemas(parts)))


def unpack_envelope(packed: bytes) -> tuple[Headers, Mapping[str, WriterSchema]]:
    """What ``pack_envelope`` has got. Raises InvalidRecordError."""
    try:
        found = _DECODER.decode(packed)
        return (found, {}) if isinstance(found, list) else (found.headers, _unpack_schemas(found.schemas))
    except (msgspec.DecodeError, UnicodeError, zlib.error) as error:
        raise InvalidRecordError(f"the row's headers are damaged, or need a newer relay: {error}") from error


@functools.lru_cache(KEPT_MAX)
def _pack_schemas(parts: Parts) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(parts))


@functools.lru_cache(KEPT_MAX)
def _unpack_schemas(packed: bytes) -> Mapping[str, WriterSchema]:
    parts = msgspec.msgpack.decode(zlib.decompress(packed), type=Parts)
    return {part: WriterSchema(source, indexes) for part, source, indexes in parts}

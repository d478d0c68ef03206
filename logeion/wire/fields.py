"""The types and annotations from which the message schemas are built.

Each message is a class, which describes the message in all its versions:

    class FetchTopic(Struct):
        topic: Annotated[String, Until(12)] = ""
        topic_id: Annotated[Uuid, Since(13)] = ZERO_UUID
        partitions: list[FetchPartition] = []

Fields are declared in the order of the wire. Without ``Since`` or ``Until`` a field exists in all versions that the API
table names. ``X | None`` is nullable in all versions of the field, or from the version that ``Nullable`` names.
``Tagged`` fields are sent at the end of the struct, and only if they differ from their default; a tagged *struct* is
None when it was not sent. A field that a version does not have is not encoded, and decodes to Kafka's default.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from .buffers import Buffer


class Struct(msgspec.Struct, gc=False):
    """The base class of all messages and their parts. Fields have the order of the wire; callers pass keywords."""


class Wire(msgspec.Struct, frozen=True):
    """The encoding of a value, by its name in Kafka's protocol guide."""

    kind: str


class Since(msgspec.Struct, frozen=True):
    """The first version that has the field."""

    version: int


class Until(msgspec.Struct, frozen=True):
    """The last version that has the field."""

    version: int


class Nullable(msgspec.Struct, frozen=True):
    """The first version in which the field may be null."""

    version: int


class Tagged(msgspec.Struct, frozen=True):
    """A tagged field (KIP-482) with this number; before version ``since`` it is an ordinary field."""

    tag: int
    since: int = 0


# Tags from this number on belong to Logeion's own fields. Kafka counts its tags from 0, and skips an unknown tag.
OWN_TAG = 10_000

Bool = Annotated[bool, Wire("bool")]
Int8 = Annotated[int, Wire("int8")]
Int16 = Annotated[int, Wire("int16")]
UInt16 = Annotated[int, Wire("uint16")]
Int32 = Annotated[int, Wire("int32")]
Int64 = Annotated[int, Wire("int64")]
Float64 = Annotated[float, Wire("float64")]
String = Annotated[str, Wire("string")]
Bytes = Annotated[bytes, Wire("bytes")]

# Topic and directory ids: 32 lower-case hexadecimal digits, 16 bytes on the wire.
Uuid = Annotated[str, Wire("uuid")]
ZERO_UUID = "0" * 32

# Record batches as they were received (a view of the frame, never a copy) or are to be sent.
Records = Annotated[bytes | memoryview, Wire("records")]

# Record batches to be sent: they may also be ranges of files, or consist of several pieces.
RecordsOut = Annotated[Buffer | list[Buffer], Wire("records")]

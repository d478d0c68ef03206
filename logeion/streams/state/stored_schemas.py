"""The schemas that have written a task's rows. They are rows beside its checkpoint, in the same commits. Pure.

schema/DIGEST  a Schema, or the SchemaDefinition of an Avro writer, as JSON
writers/NAME   the Writers of a table, timer or window

A ``table_of`` keeps its input's payloads. An Avro row begins with MARK and the digest of its writer's schema, unless
that is the table's first schema.
"""

from __future__ import annotations

import functools
import hashlib
import json
from collections.abc import Callable
from typing import Any, Literal

import msgspec

from logeion.client.codecs import SchemaCodec, SchemaDefinition
from logeion.client.topics import Record
from logeion.wire.records import Record as RawRecord

from ..errors import StreamsError
from .outlines import Outline
from .store import Row, Store

# No Avro number begins so, so a reader that does not know the mark fails.
MARK, DIGEST_BYTES = b"\xff" * 10, 8
# Where the file of the ``everywhere`` tables keeps its schemas. No topic can have this name.
LOCAL = "(schemas)"
# Gives the payload of a value that the codec has just decoded, and its writer's schema.
Unframe = Callable[[SchemaCodec, Record[Any, Any], RawRecord], tuple[bytes, SchemaDefinition]]


class Schema(msgspec.Struct, frozen=True):
    """The types of a table, timer or window."""

    key: Outline
    value: Outline
    avro_key: SchemaDefinition | None
    format: Literal[1] = 1


class Writers(msgspec.Struct, frozen=True):
    """The digests of the schemas that may have written rows, oldest first, and that of unmarked Avro rows."""

    schemas: tuple[str, ...] = ()
    unmarked: str = ""
    format: Literal[1] = 1


def schema_digest(described: object) -> str:
    """The name of a stored schema."""
    return hashlib.sha256(msgspec.json.encode(described)).digest()[:DIGEST_BYTES].hex()


@functools.lru_cache(256)
def _schema_source_digest(source: SchemaDefinition) -> str:
    """A registry may give a schema's properties in another order."""
    try:
        return schema_digest([json.dumps(json.loads(source.text), sort_keys=True), source.imports])
    except ValueError:  # it has comments
        return schema_digest(source)


class Schemas:
    """Those under ``topic`` in a store. ``changed`` must be saved with the next rows. Methods raise StreamsError."""

    def __init__(self, store: Store, topic: str, unframe: Unframe | None = None) -> None:
        self.store: Store = store
        self.unframe: Unframe | None = unframe  # only a writer needs it
        self.changed: dict[bytes, Row] = {}
        self._topic = topic
        self._known: dict[str, Any] = {}
        self._decoders: dict[tuple[SchemaCodec, str], Callable[[bytes], Any]] = {}

    def writer_schemas(self, name: str) -> Writers:
        """Empty for new state, and for that of a release which kept no schemas."""
        return self._get_or_load(f"writers/{name}", Writers) or Writers()

    def schema_by_digest[T](self, digest: str, kind: type[T]) -> T:
        """The schema of this digest."""
        if (found := self._get_or_load(f"schema/{digest}", kind)) is None:
            raise StreamsError(f"the schema {digest} of stored rows is missing", "it takes Read on <name>-checkpoints")
        return found

    def record_writer_schema(self, name: str, schema: Schema, *, alone: bool) -> None:
        """Makes this the newest schema, or the only one."""
        digest, writers = schema_digest(schema), self.writer_schemas(name)
        earlier = [] if alone else [other for other in writers.schemas if other != digest]
        self._put_if_changed(f"schema/{digest}", schema)
        self._put_if_changed(f"writers/{name}", Writers((*earlier, digest), writers.unmarked))

    def record_first_avro_schema(self, name: str, source: SchemaDefinition) -> None:
        """Makes this the schema of unmarked rows, unless they have one."""
        if not (writers := self.writer_schemas(name)).unmarked:
            self._put_if_changed(f"writers/{name}", Writers(writers.schemas, self._store_schema_source(source)))

    def encode_avro_row(self, name: str, payload: bytes, writer: SchemaDefinition) -> bytes:
        """The row for a payload."""
        if _schema_source_digest(writer) == self.writer_schemas(name).unmarked and not payload.startswith(MARK):
            return payload
        return MARK + bytes.fromhex(self._store_schema_source(writer)) + payload

    def decode_avro_row(self, name: str, codec: SchemaCodec, row: bytes) -> Any:
        """The value that a consumer would get. Also raises ValueError."""
        if row.startswith(MARK):
            end = len(MARK) + DIGEST_BYTES
            digest, row = row[len(MARK) : end].hex(), row[end:]
        elif not (digest := self.writer_schemas(name).unmarked):
            return codec.decode(row)
        if (decode := self._decoders.get((codec, digest))) is None:
            decode = self._decoders[codec, digest] = codec.build_decoder(
                self.schema_by_digest(digest, SchemaDefinition)
            )
        return decode(row)

    def save_changed_schemas(self) -> None:
        """Writes ``changed`` to a store that has no changelog. Raises StoreError."""
        if self.changed:
            self.store.write_rows_and_offsets({self._topic: self.changed}, {})
            self.changed = {}

    def _store_schema_source(self, source: SchemaDefinition) -> str:
        if self._get_or_load(key := f"schema/{_schema_source_digest(source)}", SchemaDefinition) is None:
            self._put_if_changed(key, source)
        return _schema_source_digest(source)

    def _put_if_changed(self, key: str, described: object) -> None:
        if self._get_or_load(key, type(described)) != described:
            self._known[key], self.changed[key.encode()] = described, (msgspec.json.encode(described), None)

    def _get_or_load[T](self, key: str, kind: type[T]) -> T | None:
        if key not in self._known:
            stored = self.store.get(self._topic, key.encode())[0]
            try:
                self._known[key] = None if stored is None else msgspec.json.decode(stored, type=kind)
            except ValueError as cause:
                raise StreamsError(
                    f"the stored {key} is unreadable: {cause}", "run the release that wrote it"
                ) from cause
        found: T | None = self._known[key]
        return found

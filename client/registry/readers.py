"""Decodes a consumer's records by the schemas that the records name."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from logeion.wire.records import Record as RawRecord

from .. import clock
from ..codecs import SchemaCodec, SchemaDefinition
from ..errors import RegistryError
from ..net.cluster import Cluster
from ..positions import TopicPartition
from ..topics import ReadPart, Record, Topic
from .errands import Errands, put_with_eviction

if TYPE_CHECKING:
    from .api import Registry

Read = Callable[[TopicPartition, RawRecord], Record[Any, Any]]
Wanted = tuple[SchemaCodec, int | str]


class SchemaNeededError(Exception):
    """A record names a schema that is not fetched yet. Call ``Readers.fetch_schema``, and read the record again."""

    @property
    def codec_and_schema_id(self) -> Wanted:
        """The codec, and the id or GUID of the schema."""
        return cast(Wanted, self.args[0])


class Readers:
    """The decoders of one consumer, by codec and by the id or GUID of the writer's schema.

    Only the registry's own word makes a schema unknown. A registry that is away or refuses the login is an error of
    ``fetch_schema``, never of a record, so no policy skips the record.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._errands = Errands(cluster, cluster.deadline_s)
        self._decoders: dict[Wanted, tuple[Callable[[bytes], Any], SchemaDefinition]] = {}
        self._unknown: dict[Wanted, str] = {}

    def decoder_for_topic(self, topic: Topic[Any, Any]) -> Read:
        """The function that decodes this topic's records. It raises DecodeError and SchemaNeededError."""
        if not topic.schemas:
            return topic.read
        parts = {part: self.key_or_value_decoder(part, codec) for part, codec in topic.schemas.items()}
        return partial(topic.read_by, parts.get("key"), parts.get("value"))

    def key_or_value_decoder(self, part: str, codec: SchemaCodec) -> ReadPart:
        """The function that decodes the "key" or the "value". It raises ValueError and SchemaNeededError."""
        from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER, parse_wire_format

        header = KEY_HEADER if part == "key" else VALUE_HEADER

        def decode_with_schema(data: bytes, headers: list[tuple[str, bytes | None]]) -> Any:
            schema_id, rest = parse_wire_format(data, dict(headers).get(header) if headers else None)
            if not codec.resolves:
                return codec.decode(rest)
            wanted = codec, schema_id
            if (known := self._decoders.get(wanted)) is not None:
                return known[0](rest)
            if (reason := self._unknown.get(wanted)) is not None:
                raise ValueError(reason)
            raise SchemaNeededError(wanted)

        return decode_with_schema

    def payload_and_schema(self, codec: SchemaCodec, raw: RawRecord) -> tuple[bytes, SchemaDefinition]:
        """What follows the id in a value that the codec has just read, and the schema by which it was read."""
        from logeion.schemas.framing import VALUE_HEADER, parse_wire_format

        schema_id, rest = parse_wire_format(
            raw.value or b"", dict(raw.headers).get(VALUE_HEADER) if raw.headers else None
        )
        return rest, self._decoders[codec, schema_id][1] if codec.resolves else codec.source

    async def fetch_schema(self, needed: SchemaNeededError, timeout_s: float | None = None) -> bool:
        """Gets the schema. Returns False if that takes longer than ``timeout_s``. Raises RegistryError, ConfigError."""
        if needed.codec_and_schema_id not in self._decoders and needed.codec_and_schema_id not in self._unknown:
            try:
                async with clock.timeout(timeout_s):
                    await self._errands.run_or_join(
                        needed.codec_and_schema_id, partial(self._load_decoder, needed.codec_and_schema_id)
                    )
            except TimeoutError:
                return False
        return True

    async def _load_decoder(self, wanted: Wanted, registry: Registry) -> None:
        from .api import NO_SCHEMA

        codec, schema_id = wanted
        try:
            # No registry gives out such an id, and some answer it with another error than "not found".
            stored = None if isinstance(schema_id, int) and schema_id <= 0 else await registry.fetch_schema(schema_id)
        except RegistryError as error:
            if error.code != NO_SCHEMA:
                raise
            stored = None
        if stored is None:
            put_with_eviction(self._unknown, wanted, f"the registry has no schema {schema_id}")
        elif not stored.text:
            raise RegistryError(f"the registry's answer for schema {schema_id} has no schema", "check its URL")
        elif stored.format != codec.source.format:
            put_with_eviction(
                self._unknown, wanted, f"its schema {schema_id} is {stored.format}, not {codec.source.format}"
            )
        else:
            source = (
                await registry.resolve_references(stored)
                if stored.format == "AVRO"
                else SchemaDefinition(stored.format, stored.text)
            )
            try:
                put_with_eviction(
                    self._decoders, wanted, (await asyncio.to_thread(codec.build_decoder, source), source)
                )
            except (ValueError, RecursionError) as cause:
                put_with_eviction(self._unknown, wanted, f"its schema {schema_id} cannot be used: {cause}")

    def clear_unknown_schemas(self) -> None:
        """Call this for each new lot of records: their writers may have registered a schema that was unknown."""
        self._unknown.clear()

    def close(self) -> None:
        """Ends all requests."""
        self._errands.close()

"""Decodes the records that name a schema, for ``consume``."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, cast

from logeion.cli.kit.common import CliError, as_cli_error
from logeion.cli.kit.registry import make_registry_client
from logeion.cli.kit.terminal import print_err, stdout_is_terminal
from logeion.client.codecs import parse_registry_schema
from logeion.client.errors import RegistryError, RegistryUnavailableError
from logeion.client.net.cluster import Cluster
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import DecodedPart, with_decoded_parts
from logeion.client.registry.access import NoRegistryError
from logeion.client.registry.api import Registry
from logeion.client.registry.errands import put_with_eviction
from logeion.schemas import PayloadError, Schema, SchemaError
from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER, parse_wire_format
from logeion.schemas.showing import format_decoded_json
from logeion.wire.records import Record

if TYPE_CHECKING:
    from logeion.schemas.avro.schema import AvroSchema

# For how long an id that the registry has refused is not asked for again.
UNKNOWN_S = 10.0
# After ``MISSES_MAX`` refusals without one schema, the topic is taken to have other bytes, such as big-endian numbers.
MISSES_MAX = 100


def _decimal_field_names(schema: Schema) -> tuple[str, ...]:
    fields = cast("AvroSchema", schema).root.fields if schema.format == "AVRO" else {}
    return tuple(
        name
        for name, field in fields.items()
        if any(node.properties.get("logicalType") == "decimal" for node in (field.type, *field.type.inner))
    )


class Decoding:
    """Other bytes may look as if they named a schema. So what cannot be decoded stays as it is, with one note."""

    def __init__(self, cluster: Cluster, use: str = "printed") -> None:
        self._use = use  # what becomes of the records, for notes
        self._registry: Registry | None = make_registry_client(cluster)
        self._schemas: dict[int | str, Schema] = {}
        self._decimals: dict[int | str, tuple[str, ...]] = {}
        self._asked: dict[int | str, float] = {}
        self._misses = 0
        self._noted = False

    async def decode_records(self, tp: TopicPartition, records: Sequence[Record]) -> Sequence[Record]:
        """The same records, of which some are decoded. Raises CliError while the registry is away."""
        if self._registry is None:
            return records
        shown: list[Record] = []
        for record in records:
            key = value = key_header = value_header = None
            if record.headers:
                named = dict(record.headers)
                key_header, value_header = named.get(KEY_HEADER), named.get(VALUE_HEADER)
            if (data := record.key) is not None and (key_header is not None or data[:1] == b"\0"):
                key = await self._decode_part(data, key_header, "key", tp, record)
            if (data := record.value) is not None and (value_header is not None or data[:1] == b"\0"):
                value = await self._decode_part(data, value_header, "value", tp, record)
            shown.append(with_decoded_parts(record, key, value, self._decimals.get(value[0], ()) if value else ()))
        return shown

    async def _decode_part(
        self, data: bytes, header: bytes | None, part: str, tp: TopicPartition, record: Record
    ) -> DecodedPart | None:
        """None for bytes that name no known schema, or that do not fit it."""
        try:
            framed = parse_wire_format(data, header)
        except PayloadError:
            return None
        schema_id = framed.schema_id
        try:
            if (schema := self._schemas.get(schema_id) or await self._fetch_schema(schema_id)) is None:
                return None
            payload, indexes = framed.payload_and_indexes(schema.format, schema.message_index_paths)
            return schema_id, format_decoded_json(schema.decode(payload, indexes))
        except (SchemaError, RegistryError) as error:
            self._warn_undecodable_once(f"the {part} of {tp.topic}[{tp.partition}] at offset {record.offset}", error)
            return None

    async def _fetch_schema(self, schema_id: int | str) -> Schema | None:
        """None if the registry is not asked for this id. Raises RegistryError, SchemaError, CliError."""
        if self._registry is None or (isinstance(schema_id, int) and schema_id <= 0):
            return None
        if time.monotonic() < self._asked.get(schema_id, -UNKNOWN_S) + UNKNOWN_S:
            return None
        put_with_eviction(self._asked, schema_id, time.monotonic())
        try:
            source = await self._registry.resolve_references(await self._registry.fetch_schema(schema_id))
        except NoRegistryError:
            self._registry = None
            if stdout_is_terminal():
                print_err("note: a record seems to name a schema; with --registry URL it is decoded")
            return None
        except RegistryUnavailableError as error:
            failed = as_cli_error(error)
            raise CliError(failed.message, "--raw prints records without the registry", failed.exit_code) from error
        except RegistryError as error:
            self._misses += 1
            if error.status == 401 or (self._misses >= MISSES_MAX and not self._schemas):
                self._registry = None
                print_err(f"note: all further records are {self._use} as with --raw: {error.message}")
                return None
            raise
        schema = parse_registry_schema(source)
        put_with_eviction(self._schemas, schema_id, schema)
        put_with_eviction(self._decimals, schema_id, _decimal_field_names(schema))
        del self._asked[schema_id]
        return schema

    def _warn_undecodable_once(self, what: str, error: Exception) -> None:
        if not self._noted:
            self._noted = True
            reason = error.message if isinstance(error, RegistryError) else error
            print_err(f"note: {what} cannot be decoded: {reason}; such parts are {self._use} as they are")

"""Decodes keys and values: by the topic's type, or by the schemas in a registry."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple, get_args

from logeion.schemas import Schema, SchemaError
from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER, parse_wire_format
from logeion.wire.errors import ConfigError

from ..codecs import SchemaDefinition, parse_registry_schema
from ..errors import RegistryError
from ..net.cluster import Cluster
from ..registry.access import NoRegistryError
from ..registry.api import NO_SCHEMA, NO_SUBJECT, Registry, Stored, subject_path
from ..registry.errands import put_with_eviction
from ..registry.readers import Readers, SchemaNeededError
from ..topics import ReadPart, Topic
from .kinds import BYTES, Kind, Path, find_incompatible_column, merge_column_types
from .of_schemas import column_type_of_protobuf, column_type_of_schema
from .of_types import column_type_of_hint

# Runs a coroutine on the cluster's loop, and waits for its result.
Run = Callable[[Coroutine[Any, Any, Any]], Any]
Headers = list[tuple[str, bytes | None]]
# The byte 0 and a schema's id.
_PREFIX_BYTES = 5


class Part(NamedTuple):
    """The keys or the values of a topic. ``read`` raises ValueError for a bad record, and RegistryError."""

    kind: Kind
    read: ReadPart


def build_key_value_decoders(
    cluster: Cluster, run: Run, topic: str | Topic[Any, Any], subjects: Sequence[str], text: bool
) -> tuple[Part, Part]:
    """The keys and the values. Raises ConfigError, RegistryError."""
    try:
        if isinstance(topic, Topic):
            if subjects or text:
                raise ConfigError("a Topic has its own types: subjects and text need a topic's name instead")
            return _decoder_from_topic_type(cluster, run, topic, "key"), _decoder_from_topic_type(
                cluster, run, topic, "value"
            )
        plain: Any = str if text else bytes
        untyped = Topic(topic, key=plain, value=plain)
        registry = Registry(cluster, cluster.deadline_s)
        found = []
        for part, named in (("key", ()), ("value", subjects)):
            sources = run(_fetch_schema_versions(registry, named or [f"{topic}-{part}"], must_exist=bool(named)))
            found.append(
                _Registered(registry, run, part, sources).to_part()
                if sources
                else _decoder_from_topic_type(cluster, run, untyped, part)
            )
        return found[0], found[1]
    except SchemaError as error:
        raise ConfigError(str(error)) from error


def _decoder_from_topic_type(cluster: Cluster, run: Run, topic: Topic[Any, Any], part: str) -> Part:
    hint = topic.types[0 if part == "key" else 1]
    if hint is bytes:
        return Part(BYTES, lambda data, headers: data)
    codec = topic.schemas.get(part)
    if codec is None:
        decode = topic.decode_key if part == "key" else topic.decode_value
        return Part(column_type_of_hint(hint, Path()), lambda data, headers: decode(data))
    readers = Readers(cluster)
    by_schema = readers.key_or_value_decoder(part, codec)

    def decode_fetching_schemas(data: bytes, headers: Headers) -> Any:
        while True:
            try:
                return by_schema(data, headers)
            except SchemaNeededError as needed:
                run(readers.fetch_schema(needed))

    if codec.source.format == "PROTOBUF":
        return _protobuf_part(hint, decode_fetching_schemas)
    return Part(column_type_of_hint(hint, Path()), decode_fetching_schemas)


def _protobuf_part(hint: Any, read: ReadPart) -> Part:
    from logeion.schemas.protobuf.schema import message_to_json_value

    message = next(each for each in (hint, *get_args(hint)) if hasattr(each, "DESCRIPTOR"))
    kind = column_type_of_protobuf(message.DESCRIPTOR, Path())
    return Part(kind, lambda data, headers: message_to_json_value(read(data, headers)))


async def _fetch_schema_versions(
    registry: Registry, subjects: Sequence[str], *, must_exist: bool
) -> dict[int | str, SchemaDefinition]:
    """All schemas of these subjects by their ids, the oldest first. Old records may need a deleted version."""
    sources: dict[int | str, SchemaDefinition] = {}
    for subject in subjects:
        path = f"{subject_path(subject)}/versions"
        try:
            numbers = await registry.request_with_retries("GET", f"{path}?deleted=true", list[int])
        except (NoRegistryError, RegistryError) as error:
            if must_exist or (isinstance(error, RegistryError) and error.code != NO_SUBJECT):
                raise
            continue
        for number in sorted(numbers):
            stored = await registry.request_with_retries(
                "GET", f"{path}/{number}?deleted=true&format=serialized", Stored
            )
            sources[stored.id] = await registry.resolve_references(stored)
    return sources


class _Registered:
    """The columns hold the fields of all versions. Each record is decoded by the schema that the record names."""

    def __init__(self, registry: Registry, run: Run, part: str, sources: dict[int | str, SchemaDefinition]) -> None:
        self._registry, self._run = registry, run
        self._header = KEY_HEADER if part == "key" else VALUE_HEADER
        self._versions = {schema_id: parse_registry_schema(source) for schema_id, source in sources.items()}
        self._kind = merge_column_types(map(column_type_of_schema, self._versions.values()))
        # Other schemas that records name, and the decoder of each schema's message. A text says why there is none.
        self._others: dict[int | str, Schema | str] = {}
        self._decoders: dict[tuple[int | str, tuple[int, ...], str | None], Callable[[bytes], Any] | str] = {}
        # The decoders that a prefix alone chooses. In Protobuf, the path to a message follows it.
        self._by_prefix: dict[bytes, Callable[[bytes], Any]] = {}

    def to_part(self) -> Part:
        return Part(self._kind, self._decode)

    def _decode(self, data: bytes, headers: Headers) -> Any:
        header = dict(headers).get(self._header) if headers else None
        if header is None and (known := self._by_prefix.get(data[:_PREFIX_BYTES])) is not None:
            return known(data[_PREFIX_BYTES:])
        framed = parse_wire_format(data, header)
        schema_id = framed.schema_id
        schema = self._versions.get(schema_id) or self._others.get(schema_id)
        if schema is None:
            put_with_eviction(self._others, schema_id, schema := self._fetch_unlisted_schema(schema_id))
        if isinstance(schema, str):
            raise ValueError(schema)
        payload, indexes = framed.payload_and_indexes(schema.format, schema.message_index_paths)
        key = schema_id, indexes, schema.candidate_record_names(indexes, payload)[0] if len(indexes) > 1 else None
        if (decode := self._decoders.get(key)) is None:
            put_with_eviction(
                self._decoders, key, decode := self._decoder_or_error(schema_id, schema, indexes, payload)
            )
        if isinstance(decode, str):
            raise ValueError(decode)
        if header is None and isinstance(schema_id, int) and schema.format != "PROTOBUF":
            put_with_eviction(self._by_prefix, data[:_PREFIX_BYTES], decode)
        return decode(payload)

    def _fetch_unlisted_schema(self, schema_id: int | str) -> Schema | str:
        """Only the registry's own word makes a schema unknown. A registry that is away fails the scan, not a record."""
        try:
            if isinstance(schema_id, str) or schema_id > 0:
                return parse_registry_schema(
                    self._run(self._registry.resolve_references(self._run(self._registry.fetch_schema(schema_id))))
                )
        except SchemaError as error:
            return f"its schema {schema_id} cannot be used: {error}"
        except RegistryError as error:
            if error.code != NO_SCHEMA:
                raise
        return f"the registry has no schema {schema_id}"

    def _decoder_or_error(
        self, schema_id: int | str, schema: Schema, indexes: tuple[int, ...], payload: bytes
    ) -> Callable[[bytes], Any] | str:
        lacking = find_incompatible_column(
            merge_column_types([self._kind, column_type_of_schema(schema, indexes, payload)]), self._kind
        )
        if lacking is None:
            return lambda data: schema.decode(data, indexes)
        return (
            f"the columns cannot hold {lacking or 'the value'!r} of its schema {schema_id}; "
            "name that schema's subject too, or give the topic's type"
        )

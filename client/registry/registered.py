"""The ids of a producer's schemas, which stand before each key and value."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from ..codecs import Rewriter, SchemaDefinition, WriterSchema
from ..errors import ClientError, RegistryError
from ..net.cluster import Cluster
from ..topics import Topic
from .errands import Errands, put_with_eviction

if TYPE_CHECKING:
    from .api import Registry, Stored

log: logging.Logger = logging.getLogger("logeion.client")

# (topic, part, schema, path to a Protobuf message)
Entry = tuple[str, str, SchemaDefinition, object]


class TopicWithSchemas(Protocol):
    """A Topic, or what the outbox has saved of one."""

    @property
    def name(self) -> str: ...

    @property
    def schemas(self) -> Mapping[str, WriterSchema]: ...


class UnregisteredError(ClientError):
    """The producer has not asked the registry for the id of a topic's schema yet."""


class Registered:
    """The bytes that name each schema, by topic and part. ``encode_value_and_key`` may run in any thread."""

    def __init__(self, cluster: Cluster, deadline_s: float, *, patient: bool = True) -> None:
        """``deadline_s`` and ``patient`` are those of ``Registry``."""
        self._may_register: bool = cluster.settings.get("auto_register_schemas", True)
        self._uses_latest: bool = cluster.settings.get("use_latest_version", False)
        self._errands = Errands(cluster, deadline_s, patient=patient)
        # Each function takes a payload of the type's own schema, and returns the bytes of the record.
        self._framers: dict[Entry, Callable[[bytes], bytes]] = {}

    def encode_value_and_key(self, topic: Topic[Any, Any], value: Any, key: Any) -> tuple[bytes | None, bytes | None]:
        """(value, key) in Confluent's wire format. Raises what the codec raises, and then UnregisteredError."""
        return self.prefix_schema_ids(topic, *topic.encode(value, key))

    def prefix_schema_ids(
        self, topic: TopicWithSchemas, value: bytes | None, key: bytes | None
    ) -> tuple[bytes | None, bytes | None]:
        """The result of ``Topic.encode`` with the ids of its schemas. Raises UnregisteredError, ValueError."""
        for part, codec in topic.schemas.items():
            frame = self._framers.get((topic.name, part, codec.source, codec.indexes))
            if frame is None:
                raise UnregisteredError(
                    f"the schemas of topic {topic.name!r} are not prepared", "await producer.prepare(topic)"
                )
            if part == "value":
                value = None if value is None else frame(value)
            elif key is not None:
                key = frame(key)
        return value, key

    async def register_schemas(self, topic: TopicWithSchemas) -> None:
        """Gets the ids of the topic's schemas. Raises RegistryError, ConfigError."""
        entries = {(topic.name, part, codec.source, codec.indexes): codec for part, codec in topic.schemas.items()}
        # The entry of one part may be dropped from a full cache while the other part is registered.
        while entry := next((entry for entry in entries if entry not in self._framers), None):
            await self._errands.run_or_join(entry, partial(self._register_schema, entry, entries[entry]))

    def forget_schemas(self, topic: TopicWithSchemas) -> None:
        """Makes the next ``register_schemas`` of this topic ask the registry again."""
        for part, codec in topic.schemas.items():
            self._framers.pop((topic.name, part, codec.source, codec.indexes), None)

    async def _register_schema(self, entry: Entry, codec: WriterSchema, registry: Registry) -> None:
        from logeion.schemas.framing import encode_schema_prefix

        subject = f"{entry[0]}-{entry[1]}"
        try:
            if self._uses_latest and (latest := await _fetch_latest_version(registry, subject)) is not None:
                schema_id, (rewrite, indexes) = latest.id, await _build_rewriter_to_latest(registry, latest, codec)
            else:
                schema_id, rewrite, indexes = (
                    await self._find_or_register_id(registry, subject, codec.source),
                    None,
                    codec.indexes,
                )
        except RegistryError as error:
            hint = error.hint
            if error.code // 100 == 404 and not self._may_register:
                hint = "auto_register_schemas is off, so register the class with `logeion schema register`"
                hint += "" if self._uses_latest else ", or write in the subject's schema with use_latest_version=True"
            raise type(error)(f"subject {subject!r}: {error.message}", hint, error.status, error.code) from None
        start = encode_schema_prefix(schema_id, indexes)
        put_with_eviction(
            self._framers,
            entry,
            start.__add__ if rewrite is None else partial(_rewrite_and_frame, subject, start, rewrite),
        )

    async def _find_or_register_id(self, registry: Registry, subject: str, source: SchemaDefinition) -> int:
        body = await registry.build_schema_body(source, register=self._may_register)
        if not self._may_register:
            return (await registry.find_version(subject, body)).id
        if not (change := await describe_unit_changes(registry, subject, source)):
            return await registry.register_schema(subject, body)
        try:
            return (await registry.find_version(subject, body)).id  # a version that the subject has changes nothing
        except RegistryError as error:
            if error.status != 404:
                raise
        raise RegistryError(
            change,
            "write in the subject's schema with use_latest_version=True, "
            "or make the change on purpose with `logeion schema register`",
        )

    def close(self) -> None:
        """Ends all requests."""
        self._errands.close()


async def describe_unit_changes(registry: Registry, subject: str, source: SchemaDefinition) -> str:
    """Says which scales and units of the subject's newest version a schema changes; empty if none."""
    if source.format != "AVRO":
        return ""
    from ..codecs.avro_units import describe_unit_changes

    try:
        latest = await _fetch_latest_version(registry, subject)
        if latest is None or latest.format != "AVRO" or latest.text == source.text:
            return ""
        changes = await asyncio.to_thread(describe_unit_changes, await registry.resolve_references(latest), source)
    except (RegistryError, ValueError) as error:
        if isinstance(error, RegistryError) and error.status != 403:
            raise
        log.warning("the scales and units of subject %r cannot be compared with the class's: %s", subject, error)
        return ""
    text = f"the class changes {', and '.join(changes)}; readers of version {latest.version} may get wrong numbers"
    return text if changes else ""


async def _fetch_latest_version(registry: Registry, subject: str) -> Stored | None:
    try:
        return await registry.fetch_version(subject, serialized=True)
    except RegistryError as error:
        if error.status != 404:
            raise
        return None


async def _build_rewriter_to_latest(registry: Registry, latest: Stored, codec: WriterSchema) -> Rewriter:
    from .api import require_valid_id

    if require_valid_id(latest).format != codec.source.format:
        raise RegistryError(f"its schema is {latest.format}, not {codec.source.format}", "change the Topic's codec")
    source = await registry.resolve_references(latest)
    try:
        return await asyncio.to_thread(codec.build_payload_converter, source)
    except (ValueError, RecursionError) as cause:
        hint = "change the class, or register it with `logeion schema register`"
        raise RegistryError(f"the class cannot be written in version {latest.version}: {cause}", hint) from cause


def _rewrite_and_frame(subject: str, start: bytes, rewrite: Callable[[bytes], bytes], payload: bytes) -> bytes:
    try:
        return start + rewrite(payload)
    except ValueError as cause:
        raise ValueError(f"the record does not fit the schema of subject {subject!r}: {cause}") from None

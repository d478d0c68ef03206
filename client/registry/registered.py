"""The ids of a producer's schemas, which stand before each key and value."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from ..codecs import SchemaCodec, Source
from ..errors import ClientError, RegistryError
from ..net.cluster import Cluster
from ..topics import Topic
from .errands import Errands, keep

if TYPE_CHECKING:
    from .api import Registry

# (topic, part, schema, path to a Protobuf message)
Entry = tuple[str, str, Source, object]


class UnregisteredError(ClientError):
    """The producer has not asked the registry for the id of a topic's schema yet."""


class Registered:
    """The bytes that name each schema, by topic and part. ``encode`` may run in any thread."""

    def __init__(self, cluster: Cluster, deadline_s: float) -> None:
        self._may_register: bool = cluster.settings.get("auto_register_schemas", True)
        self._errands = Errands(cluster, deadline_s)
        self._prefixes: dict[Entry, bytes] = {}

    def encode(self, topic: Topic[Any, Any], value: Any, key: Any) -> tuple[bytes | None, bytes | None]:
        """(value, key) in Confluent's wire format. Raises what the codec raises, and then UnregisteredError."""
        return self.framed(topic, *topic.encode(value, key))

    def framed(
        self, topic: Topic[Any, Any], value: bytes | None, key: bytes | None
    ) -> tuple[bytes | None, bytes | None]:
        """The result of ``Topic.encode`` with the ids of its schemas. Raises UnregisteredError."""
        for part, codec in topic.schemas.items():
            prefix = self._prefixes.get((topic.name, part, codec.source, codec.indexes))
            if prefix is None:
                raise UnregisteredError(
                    f"the schemas of topic {topic.name!r} are not prepared", "await producer.prepare(topic)"
                )
            if part == "value":
                value = None if value is None else prefix + value
            elif key is not None:
                key = prefix + key
        return value, key

    async def register(self, topic: Topic[Any, Any]) -> None:
        """Gets the ids of the topic's schemas. Raises RegistryError, ConfigError."""
        entries = {(topic.name, part, codec.source, codec.indexes): codec for part, codec in topic.schemas.items()}
        # The entry of one part may be dropped from a full cache while the other part is registered.
        while entry := next((entry for entry in entries if entry not in self._prefixes), None):
            await self._errands.run(entry, partial(self._register, entry, entries[entry]))

    async def _register(self, entry: Entry, codec: SchemaCodec, registry: Registry) -> None:
        from logeion.schemas.framing import prefix

        subject = f"{entry[0]}-{entry[1]}"
        try:
            body = await registry.body_of(codec.source, register=self._may_register)
            if self._may_register:
                schema_id = await registry.register(subject, body)
            else:
                schema_id = (await registry.find(subject, body)).id
        except RegistryError as error:
            hint = error.hint
            if error.code // 100 == 404 and not self._may_register:
                hint = "auto_register_schemas is off, so register the class with `logeion schema register`"
            raise type(error)(f"subject {subject!r}: {error.message}", hint, error.status, error.code) from None
        keep(self._prefixes, entry, prefix(schema_id, codec.indexes))

    def close(self) -> None:
        """Ends all requests."""
        self._errands.close()

"""Puts the ids of their schemas before the keys and values of the relay's events."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from logeion.wire.errors import InvalidRecordError

from ..blocking.background import get_background_loop
from ..codecs import WriterSchema
from ..errors import RegistryUnavailableError
from ..net.cluster import Cluster
from ..registry.registered import Registered, UnregisteredError

# How long other topics wait for one topic's request to the registry. The request itself goes on.
WAIT_S = 0.1
NO_ANSWER = "the schema registry has not answered yet"


class SavedTopic(NamedTuple):
    """What an event's row tells of its Topic."""

    name: str
    schemas: Mapping[str, WriterSchema]


class SchemaIds:
    """Registers or looks up schemas as a producer of the same client does."""

    def __init__(self, cluster: Cluster) -> None:
        self._registered = Registered(cluster, cluster.request_timeout_s, patient=False)
        self._outage = NO_ANSWER  # or why the last request has failed

    def prefix(self, topic: SavedTopic, value: bytes | None, key: bytes | None) -> tuple[bytes | None, bytes | None]:
        """(value, key) as a producer sends them. Raises RegistryError, ConfigError, InvalidRecordError."""
        while True:
            try:
                return self._registered.prefix_schema_ids(topic, value, key)
            except UnregisteredError:
                self._register(topic)
            except ValueError as error:
                self._registered.forget_schemas(topic)  # at the next try, the subject may have a version that fits
                raise InvalidRecordError(str(error)) from error

    def _register(self, topic: SavedTopic) -> None:
        try:
            get_background_loop().run_and_wait(self._registered.register_schemas(topic), WAIT_S)
        except TimeoutError:
            raise RegistryUnavailableError(self._outage) from None
        except RegistryUnavailableError as error:
            self._outage = error.message
            raise
        self._outage = NO_ANSWER

    def close(self) -> None:
        """Ends all requests."""
        get_background_loop().loop.call_soon_threadsafe(self._registered.close)

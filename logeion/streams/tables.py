"""Tables, look-ups and timers. They hold no data: each call goes to the rows of the task that is running. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from operator import itemgetter
from typing import Any, NamedTuple, overload

from logeion.client import topics
from logeion.client.codecs import SchemaCodec
from logeion.client.producer.record_bytes import validate_timestamp
from logeion.client.topics import Topic
from logeion.wire.records import Record as RawRecord

from .draft import Draft, Record, Task, current_draft_and_rows
from .errors import StreamsError
from .state.outlines import build_type_outline
from .state.rows import Rows
from .state.stored_schemas import Schema, Schemas

_REQUIRED: Any = object()
# During a call whose keys are sampled: each state that the call has used, with the key.
USED_KEYS: ContextVar[list[tuple[object, object]] | None] = ContextVar("used keys", default=None)


class Due(NamedTuple):
    """The program's part of a row that is due, with the key and value for a dead letter."""

    call: Callable[[Task], object]
    key: bytes
    value: bytes | None


class State[K, V]:
    """Something that a processor keeps by key. ``topic`` holds its rows; ``shape`` must not change while it has any."""

    def __init__(self, name: str, topic: Topic[K, V], kind: str) -> None:
        """Internal: a ``Processor`` makes its tables and timers."""
        self.name: str = name
        self.topic: Topic[K, V] = topic
        self.shape: str = f"{kind} with keys of {_format_key_type(topic.types[0])}"
        self.by_wall_clock: bool = False
        self.copy_of: str | None = None  # the table_of whose payloads it holds
        self._encode_key, self._encode_value, self._decode_value = topic.state_coders
        # The codec of its values, if they are Avro.
        self.avro: SchemaCodec | None = topic.schemas.get("value") if topic.types[2] == "avro" else None
        self._schema: Schema | None = None  # a cached_property would give the object a dict, which slows its attributes

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r})"

    @property
    def schema(self) -> Schema:
        """Internal: its types. They are described at the start of a task, when all their classes are defined."""
        if self._schema is None:
            (key, value, codec), of_key = self.topic.types, self.topic.schemas.get("key")
            avro_key = of_key.source if of_key and codec == "avro" else None
            self._schema = Schema(build_type_outline(key, codec), build_type_outline(value, codec), avro_key)
        return self._schema

    def fits_shape(self, stored: str) -> bool:
        """Internal: whether it can go on with rows of this shape."""
        return stored == self.shape

    def parts(self, key: bytes, value: bytes) -> tuple[bytes, list[bytes]]:
        """Internal: the encoded key and values in a row."""
        return key, [value]

    def value_in(self, schemas: Schemas, stored: bytes) -> Any:
        """Internal: decodes a value of the task with these schemas. Raises ValueError, StreamsError."""
        if self.avro is None:
            return self.topic.decode_value(stored)
        return schemas.decode_avro_row(self.copy_of or self.name, self.avro, stored)

    def expire(self, draft: Draft, rows: Rows, key: bytes) -> Due | None:
        """Internal: removes a row that is due. Returns what the program has to do about it."""
        draft.put_row(rows, key, None)
        return None

    def encoded_key(self, key: K | None) -> bytes:
        """Internal: the key as it is stored. Raises TypeError."""
        if key is None:
            raise TypeError(f"{self!r} needs a key, not None")
        if (used := USED_KEYS.get()) is not None and len(used) < 100:
            used.append((self, key))
        return self._encode_key(key)

    def encoded_value(self, value: V) -> bytes:
        """Internal: the value as it is stored. Raises TypeError, also for a value that would not come back equal."""
        try:
            return self._encode_value(value)
        except (TypeError, ValueError) as cause:
            raise TypeError(self._format_value_error(value, cause)) from cause

    def _format_value_error(self, value: object, cause: Exception) -> str:
        return f"{self!r} cannot hold {value!r:.80}: {cause}"

    def decoded[D](self, decode: Callable[[bytes], D], stored: bytes) -> D:
        """Internal: a stored key or value. Raises StreamsError."""
        try:
            return decode(stored)
        except ValueError as cause:
            raise StreamsError(
                f"{self!r} has {stored[:80]!r} from {self.topic.name}, which cannot be decoded: {cause}",
                "go back to the earlier type, and give new fields a default",
            ) from cause


class Lookup[K, V](State[K, V]):
    """A table that can only be read. Each value that it returns is a copy."""

    def _get_stored_bytes(self, key: bytes) -> bytes | None:
        return current_draft_and_rows(self)[1].get(key)[0]

    def _stored_items(self) -> Iterator[tuple[bytes, bytes]]:
        return current_draft_and_rows(self)[1].items()

    @overload
    def get(self, key: K) -> V | None: ...

    @overload
    def get[D](self, key: K, default: D) -> V | D: ...

    def get(self, key: K, default: Any = None) -> Any:
        """The key's value, or ``default``."""
        stored = self._get_stored_bytes(self.encoded_key(key))
        return default if stored is None else self.decoded(self._decode_value, stored)

    def __getitem__(self, key: K) -> V:
        value: V = self.get(key, _REQUIRED)
        if value is _REQUIRED:
            raise KeyError(key)
        return value

    def __contains__(self, key: K) -> bool:
        return self._get_stored_bytes(self.encoded_key(key)) is not None

    def __iter__(self) -> Iterator[K]:
        return self.keys()

    def keys(self) -> Iterator[K]:
        """The keys of ``items``."""
        return (key for key, _ in self.items())

    def values(self) -> Iterator[V]:
        """The values of ``items``."""
        return (value for _, value in self.items())

    def items(self) -> Iterator[tuple[K, V]]:
        """All keys and values, in order of the keys' bytes. A task has only the keys of its partition."""
        for key, value in self._stored_items():
            yield self.decoded(self.topic.decode_key, key), self.decoded(self._decode_value, value)


class Copied[K, V](Lookup[K, V]):
    """The payloads of the topic ``origin``. A later class finds all in them that a consumer would find."""

    def __init__(self, name: str, topic: Topic[K, V], origin: Topic[Any, Any]) -> None:
        super().__init__(name, topic, "a table")
        self.copy_of: str | None = name
        self._codec = origin.schemas.get("value")
        if self.avro is not None:
            self._decode_value = lambda stored: self.value_in(self._current_schemas(), stored)

    def _current_schemas(self) -> Schemas:
        return current_draft_and_rows(self)[0].schemas

    def encode_row(self, record: topics.Record[Any, Any], raw: RawRecord, schemas: Schemas) -> bytes | None:
        """What is stored of a record's value."""
        if record.value is None:
            return None
        if self._codec is None:
            return raw.value
        if self._codec.indexes is not None:  # a Protobuf message keeps its unknown fields
            return self._codec.encode(record.value)
        assert schemas.unframe is not None
        payload, writer = schemas.unframe(self._codec, record, raw)
        return payload if self.avro is None else schemas.encode_avro_row(self.name, payload, writer)


class TableOf[K, V](Copied[K, V]):
    """The newest value of each key in the task's partition of an input."""

    def on_record(self, record: Record[K, V | None], task: Task) -> None:
        """The handler of the input."""
        draft, rows = current_draft_and_rows(self)
        draft.put_row(rows, self.encoded_key(record.key), self.encode_row(record, draft.raw, draft.schemas))


class Everywhere[K, V](Copied[K, V]):
    """The newest value of each key in all partitions of ``topic``. The tasks of a process share one copy."""

    def _current_schemas(self) -> Schemas:
        return current_draft_and_rows(self)[0].everywhere

    def _get_stored_bytes(self, key: bytes) -> bytes | None:
        return current_draft_and_rows(self)[0].everywhere.store.get(self.topic.name, key)[0]

    def _stored_items(self) -> Iterator[tuple[bytes, bytes]]:
        return current_draft_and_rows(self)[0].everywhere.store.items(self.topic.name)


class Table[K, V](Lookup[K, V]):
    """A table that handlers write. Only an assignment changes it. ``topic`` is its changelog."""

    def __init__(self, name: str, topic: Topic[K, V], ttl_ms: int | None) -> None:
        """Internal: ``Processor.table`` makes it."""
        super().__init__(name, topic, "a table")
        self._ttl_ms = ttl_ms

    def __setitem__(self, key: K, value: V) -> None:
        draft, rows = current_draft_and_rows(self)
        due_ms = None if self._ttl_ms is None else max(draft.time_ms, draft.time.ttl_start_ms) + self._ttl_ms
        draft.put_row(rows, self.encoded_key(key), self.encoded_value(value), due_ms)

    def __delitem__(self, key: K) -> None:
        self.pop(key)

    @overload
    def pop(self, key: K) -> V: ...

    @overload
    def pop[D](self, key: K, default: D) -> V | D: ...

    def pop(self, key: K, default: Any = _REQUIRED) -> Any:
        """Deletes the key and returns its value. Without ``default`` a missing key raises KeyError."""
        if default is not _REQUIRED and key not in self:
            return default
        value = self[key]
        draft, rows = current_draft_and_rows(self)
        draft.put_row(rows, self.encoded_key(key), None)
        return value


class Timer[K](State[K, bytes]):
    """A function that is called once for a key, at a time. Each key has at most one such time."""

    def __init__(self, name: str, topic: Topic[K, bytes], clock: str, fire: Callable[[K, Task], object]) -> None:
        """Internal: ``Processor.timer`` makes it."""
        super().__init__(name, topic, f"a timer by {clock} time")
        self.by_wall_clock: bool = clock == "wall"
        self._fire = fire

    def set(self, key: K, at_ms: int) -> None:
        """Sets or moves the key's time, in milliseconds since 1970. A time in the past fires after this call."""
        draft, rows = current_draft_and_rows(self)
        draft.put_row(rows, self.encoded_key(key), b"", validate_timestamp(at_ms, what="at_ms"))

    def get(self, key: K) -> int | None:
        """The key's time; None if it has none."""
        return current_draft_and_rows(self)[1].get(self.encoded_key(key))[1]

    def cancel(self, key: K) -> None:
        """Removes the key's time, if it has one."""
        if self.get(key) is not None:
            draft, rows = current_draft_and_rows(self)
            draft.put_row(rows, self.encoded_key(key), None)

    def expire(self, draft: Draft, rows: Rows, key: bytes) -> Due:
        """Internal: removes the key's time. Returns the call of the program's function."""
        decoded = self.decoded(self.topic.decode_key, key)
        draft.put_row(rows, key, None)
        return Due(lambda task: self._fire(decoded, task), key, None)


def merge_task_items[D](
    table: Lookup[Any, Any], tasks: Iterable[Iterable[tuple[bytes, D]]]
) -> Iterator[tuple[bytes, D]]:
    """The stored items of all tasks, in order of the keys. Raises StreamsError for a key that two tasks have."""
    before = None
    for key, value in heapq.merge(*tasks, key=itemgetter(0)):
        if key == before:
            raise StreamsError(
                f"several tasks have their own value for the key {key!r} of {table!r}",
                "use the record's key, or keep a total under task.partition and add the values up",
            )
        before = key
        yield key, value


def _format_key_type(key_type: Any) -> str:
    """A type with its fields: one more field changes the bytes of every key."""
    if not isinstance(key_type, type):
        return str(key_type)
    fields = getattr(key_type, "__struct_encode_fields__", None) or getattr(key_type, "__annotations__", ())
    return f"{key_type.__name__}({', '.join(fields)})" if fields else key_type.__name__

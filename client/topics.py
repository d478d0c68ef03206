"""Typed topics: the types of keys and values, and their encoding as bytes. Pure.

>>> import msgspec
>>> class Order(msgspec.Struct):
...     id: int
...     amount: float
>>> orders = Topic("orders", key=str, value=Order)
>>> orders.encode(Order(1, 9.5), "ada")
(b'{"id":1,"amount":9.5}', b'ada')
>>> orders.decode_value(b'{"id":2,"amount":1}')
Order(id=2, amount=1.0)
"""

from __future__ import annotations

import copy
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal, get_args, overload

import msgspec

from logeion.wire.errors import ConfigError
from logeion.wire.records import Record as RawRecord

from .codecs import SchemaCodec, create_schema_codec
from .codecs.exact import Coding, build_round_trip_encoder, reject_crashing_unions
from .codecs.hints import contains_pydantic_model, union_members
from .codecs.models import build_pydantic_json_coders
from .errors import ArgumentError, ClientError
from .positions import TopicPartition

if TYPE_CHECKING:
    from typing_extensions import TypeForm

Codec = Literal["json", "msgpack", "avro", "json-schema", "protobuf"]
# Decodes a key or value whose schema is in a registry. It gets the record's headers, which may name the schema.
ReadPart = Callable[[bytes, list[tuple[str, bytes | None]]], Any]


class Record[K, V](msgspec.Struct, frozen=True):
    """One record, with key and value decoded to the topic's types."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number, from 0."""
    offset: int
    """The record's position in its partition."""
    timestamp_ms: int
    """The record's timestamp, in milliseconds since 1970."""
    key: K | None
    """The record's key; None if it has none."""
    value: V
    """The record's decoded value."""
    headers: list[tuple[str, bytes | None]]
    """The headers as (name, value), in order. Names may repeat."""


class DecodeError(ClientError):
    """A record's key or value cannot be decoded as the topic's type.

    ``raw`` is the record as it was read, ``where`` its partition.
    """

    def __init__(self, where: TopicPartition, raw: RawRecord, message: str) -> None:
        super().__init__(
            f"{where.topic}[{where.partition}] offset {raw.offset}: {message}",
            'read on with Topic(…, on_decode_error="skip") or "dead-letter:<topic>"',
        )
        self.where = where
        self.raw = raw


class Topic[K, V]:
    """A topic's name with the types of its keys and values.

    ``bytes`` are sent as they are, ``str`` as UTF-8. Other types are encoded by ``codec``: JSON or MessagePack, both by
    msgspec. Pydantic models (recognised by ``model_validate_json``) use their own JSON.

    The codecs "avro", "json-schema" and "protobuf" derive a schema from the type. A producer registers that schema
    under the subject ``<name>-key`` or ``<name>-value``, and writes the schema's id before each payload.

    A record without a key has the key None. A record without a value is a tombstone. Its value is None if the type
    allows None or is ``bytes``; otherwise it is a decode error.

    ``on_decode_error`` says what a consumer does with a record that cannot be decoded. "raise" stops before the record,
    and "skip" leaves it out. "dead-letter:<topic>" publishes the original record to that topic, with headers that name
    its place and the error, and continues once it is acknowledged.

    A dead letter gets the current time, so that retention keeps it as long as a new record.

    Pydantic values are written by alias, unless the model accepts field names. A key is always ``model_dump_json()``.
    Readers take both forms, from pydantic 2.11 on.

    A key or value is decoded equal to what was sent, or ``send`` rejects it. Two values count as equal by ``==``, or if
    their fields or items are equal. NaN equals NaN. A time keeps its instant, but not its zone's name. A class with
    validators or ``__post_init__`` is decoded at each ``send``, so that code runs once more. The check leaves out:

    - untyped values, as in ``Any`` or a bare ``dict``;
    - the precision of ``float`` and of milliseconds in a subject's schema, with ``use_latest_version``;
    - pydantic's excluded and private attributes, attributes that are not fields, and what ``==`` ignores;
    - ``value_serializer``, ``key_serializer``, and a class with its own ``model_dump_json`` or ``model_validate_json``;
    - the value None, which is a tombstone in any topic.

    A union of a fixed tuple and a type with bounds crashes msgspec, so it raises ConfigError: use a ``NamedTuple``.

    With "avro", a field's default becomes Avro's default, unless a factory other than ``list``, ``dict``, ``set`` or
    ``tuple`` makes it. A pydantic field with ``exclude=True`` is not written. Pydantic's constraints are checked, but
    not msgspec's, such as ``Meta(gt=0)``. Another writer's ``timestamp-nanos`` is truncated to microseconds in a
    ``datetime``; the commands and the console show it as a number, with all digits.

    Avro gives a single ``Decimal`` a length prefix, and Confluent's serializers use none. So that type is refused as a
    whole value; for a topic that has such values, add ``| int``. As a whole key it gets the prefix, and a warning.
    The client, the commands and the console read both forms. They misread only a number without a prefix whose first
    byte equals its prefix, such as 5.12 to 7.67 at scale 2. ``logeion produce`` gives such a number one more byte,
    which a key's partition depends on. If the schema has further properties, as Kafka Connect's does, the commands
    expect no prefix, and the client expects one.

    Consumers and queues also read records that name their schema by a GUID in a header. kafkajs's registry client does
    not say which Protobuf message a record holds, so Logeion reads it as the first message of its file.
    """

    decode_key: Callable[[bytes], Any]
    """Decodes the bytes of a key."""
    schemas: dict[str, SchemaCodec]
    """The codecs of the parts, "key" and "value", that have a schema in a registry."""

    @overload
    def __init__(self: Topic[bytes, bytes], name: str, *, codec: Codec = ..., on_decode_error: str = ...) -> None: ...

    @overload
    def __init__(
        self: Topic[K, bytes], name: str, *, key: type[K], codec: Codec = ..., on_decode_error: str = ...
    ) -> None: ...

    @overload
    def __init__(
        self: Topic[bytes, V], name: str, *, value: type[V], codec: Codec = ..., on_decode_error: str = ...
    ) -> None: ...

    @overload
    def __init__(
        self, name: str, *, key: type[K], value: type[V], codec: Codec = ..., on_decode_error: str = ...
    ) -> None: ...

    # The same for types that are no classes, such as ``Order | None``. Older type checkers know only those above.
    @overload
    def __init__(
        self: Topic[K, bytes], name: str, *, key: TypeForm[K], codec: Codec = ..., on_decode_error: str = ...
    ) -> None: ...

    @overload
    def __init__(
        self: Topic[bytes, V], name: str, *, value: TypeForm[V], codec: Codec = ..., on_decode_error: str = ...
    ) -> None: ...

    @overload
    def __init__(
        self, name: str, *, key: TypeForm[K], value: TypeForm[V], codec: Codec = ..., on_decode_error: str = ...
    ) -> None: ...

    def __init__(
        self,
        name: str,
        *,
        key: Any = bytes,
        value: Any = bytes,
        codec: Codec = "json",
        on_decode_error: str = "raise",
    ) -> None:
        """Raises ConfigError for a type that the codec cannot encode, and for an unknown codec or policy."""
        for argument, text in (("name", name), ("on_decode_error", on_decode_error)):
            if not issubclass(type(text), str):
                raise ArgumentError(f"Topic(): {argument} must be a str, not {type(text).__name__}")
        if codec not in get_args(Codec):
            raise ConfigError(f"codec={codec!r}: must be 'json' or 'msgpack', or 'avro', 'json-schema' or 'protobuf'")
        policy, _, where = on_decode_error.partition(":")
        if policy not in ("raise", "skip", "dead-letter") or (policy == "dead-letter") != bool(where):
            raise ConfigError(f"on_decode_error={on_decode_error!r}: must be 'raise', 'skip' or 'dead-letter:<topic>'")
        self._types = key, value, codec
        self.name = name
        """The topic's name."""
        self.policy = policy
        self.dead_letters = where
        self._make_coders()
        of_value = self.schemas.get("value")
        self._allows_none = value is bytes or (_allows_none(value) if of_value is None else of_value.allows_none)
        self.is_raw: bool = key is bytes and value is bytes  # records need no decoding

    def __repr__(self) -> str:
        return f"Topic({self.name!r})"

    @property
    def types(self) -> tuple[Any, Any, Codec]:
        """(the type of the keys, the type of the values, the codec)."""
        return self._types

    @property
    def coders(self) -> tuple[Callable[[K], bytes], Callable[[V], bytes], Callable[[bytes], V]]:
        """Internal: the functions that encode a key, encode a value and decode a value, for loops that never pass them
        None."""
        return self._encode_key, self._encode_value, self._decode_value

    @property
    def state_coders(self) -> tuple[Callable[[K], bytes], Callable[[V], bytes], Callable[[bytes], V]]:
        """Internal: ``coders`` that also refuse a change in an untyped place, such as a tuple that would come back as a
        list."""
        return self._key_or_value_coders("key", converts=False)[0], *self._key_or_value_coders("value", converts=False)

    def with_tombstones(self) -> Topic[K, V | None]:
        """This topic, but a record without a value is read with the value None, whatever the type."""
        topic: Topic[Any, Any] = copy.copy(self)
        topic._allows_none = True
        return topic

    def _make_coders(self) -> None:
        key, value, codec = self._types
        self.schemas = {
            part: create_schema_codec(kind, codec)
            for part, kind in (("key", key), ("value", value))
            if codec not in ("json", "msgpack") and kind is not bytes and kind is not str
        }
        for part, schema in self.schemas.items():
            schema.check_usable_as(part)
        self._encode_key, self.decode_key = self._key_or_value_coders("key", converts=True)
        self._encode_value, self._decode_value = self._key_or_value_coders("value", converts=True)

    def _key_or_value_coders(
        self, part: str, *, converts: bool
    ) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
        key, value, codec = self._types
        is_key = part == "key"
        return _make_encoder_and_decoder(
            key if is_key else value, codec, self.schemas.get(part), is_key=is_key, converts=converts
        )

    def __getstate__(self) -> dict[str, Any]:
        # The coding functions cannot be pickled: the other process makes its own.
        made = ("_encode_key", "decode_key", "_encode_value", "_decode_value", "schemas")
        return {name: value for name, value in vars(self).items() if name not in made}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        self._make_coders()

    def encode(self, value: V | None, key: K | None) -> tuple[bytes | None, bytes | None]:
        """(value, key) as bytes. Raises TypeError for what would not come back equal, and what the codec raises.

        The bytes of a codec with a schema lack the schema's id, which a producer adds.
        """
        return (
            None if value is None else self._encode_value(value),
            None if key is None else self._encode_key(key),
        )

    def decode_value(self, data: bytes | None) -> Any:
        """The value that these bytes encode. Raises ValueError, which includes msgspec's and pydantic's errors."""
        if data is None:
            if self._allows_none:
                return None
            raise ValueError("the record has no value (it is a tombstone), but the topic's type does not allow None")
        return self._decode_value(data)

    def read(self, where: TopicPartition, raw: RawRecord) -> Record[K, V]:
        """The record with its key and value decoded. Raises DecodeError."""
        key: Any = raw.key
        value: Any = raw.value
        if not self.is_raw:
            part = "key"
            try:
                if key is not None:
                    key = self.decode_key(key)
                part = "value"
                value = self.decode_value(value)
            except ValueError as cause:
                raise _make_decode_error(where, raw, part, cause) from cause
        return Record(where.topic, where.partition, raw.offset, raw.timestamp, key, value, raw.headers)

    def read_by(
        self, read_key: ReadPart | None, read_value: ReadPart | None, where: TopicPartition, raw: RawRecord
    ) -> Record[K, V]:
        """Internal: ``read``, with a consumer's functions for the parts whose schemas are in a registry."""
        key: Any = raw.key
        value: Any = raw.value
        part = "key"
        try:
            if key is not None:
                key = self.decode_key(key) if read_key is None else read_key(key, raw.headers)
            part = "value"
            value = self.decode_value(value) if read_value is None or value is None else read_value(value, raw.headers)
        except ValueError as cause:
            raise _make_decode_error(where, raw, part, cause) from cause
        return Record(where.topic, where.partition, raw.offset, raw.timestamp, key, value, raw.headers)


TopicName = str | Topic[Any, Any]


def plain_decoders(topic: Topic[Any, Any]) -> tuple[Any, Any]:
    """The functions that ``read`` applies to the bytes of a key and of a value; (None, None) if it may do more."""
    if type(topic) is not Topic or topic.schemas:
        return None, None
    key, value = (bytes.decode if decode is _decode_text else decode for decode in (topic.decode_key, topic.coders[2]))
    return key, value


def topic_name_of(topic: TopicName) -> str:
    """The name of a topic that is given as a ``Topic`` or as its name."""
    return topic.name if isinstance(topic, Topic) else topic


def raw_topic(name: str) -> Topic[bytes, bytes]:
    """A topic whose keys and values are bytes: what a plain topic name stands for."""
    return Topic(name)


def _make_decode_error(where: TopicPartition, raw: RawRecord, part: str, cause: ValueError) -> DecodeError:
    return DecodeError(where, raw, f"the {part} cannot be decoded: {cause}")


def _make_encoder_and_decoder(
    kind: Any, codec: Codec, by_schema: SchemaCodec | None, *, is_key: bool, converts: bool
) -> tuple[Callable[[Any], bytes], Callable[[bytes], Any]]:
    if kind is bytes:
        return _bytes_encoder("key" if is_key else "value"), bytes
    if kind is str:
        return _text_encoder("key" if is_key else "value"), _decode_text
    if by_schema is None:
        coding = _coding_for_type(kind, codec, is_key)
    elif by_schema.writer is None:
        return by_schema.encode, by_schema.decode
    else:
        coding = Coding(by_schema.encode, by_schema.decode, by_schema.writer)
    return build_round_trip_encoder(kind, coding, converts=converts), coding.read


def _coding_for_type(kind: Any, codec: Codec, is_key: bool) -> Coding:
    if codec != "json" and hasattr(kind, "model_validate_json"):
        raise ConfigError(f"{kind.__name__} is a pydantic model, which can only be JSON or Avro, not {codec}")
    if codec == "msgpack" or not contains_pydantic_model(kind):
        reject_crashing_unions(kind)
    try:
        if codec == "msgpack":
            return Coding(msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(kind).decode, "msgpack")
        if contains_pydantic_model(kind):
            return build_pydantic_json_coders(kind, is_key=is_key)
        return Coding(msgspec.json.Encoder().encode, msgspec.json.Decoder(kind).decode, "json")
    except (TypeError, RuntimeError) as cause:
        raise ConfigError(f"{'key' if is_key else 'value'}: {kind!r} cannot be encoded as {codec}: {cause}") from cause


def _bytes_encoder(part: str) -> Callable[[Any], bytes]:
    def encode(value: Any) -> bytes:
        if type(value) is bytes:
            return value
        if isinstance(value, bytearray | memoryview):
            return bytes(value)
        raise TypeError(
            f"{part}: the topic takes bytes, not {type(value).__name__}; "
            "for other types use Topic(name, key=…, value=…)"
        )

    return encode


def _text_encoder(part: str) -> Callable[[Any], bytes]:
    def encode(value: Any) -> bytes:
        if not isinstance(value, str):
            raise TypeError(f"{part}: the topic's type is str, not {type(value).__name__}")
        return value.encode()

    return encode


def _decode_text(data: bytes) -> str:
    return data.decode() if type(data) is bytes else str(data, "utf-8")  # the method is faster


def _allows_none(kind: Any) -> bool:
    if contains_pydantic_model(kind) or kind is str:
        return type(None) in union_members(kind)
    try:
        msgspec.convert(None, kind)
    except msgspec.ValidationError, TypeError:
        return False
    return True

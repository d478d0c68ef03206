"""Converts a record to a line of JSON and back, without loss. Pure.

    {"topic": "t", "partition": 0, "offset": 5, "timestamp": 1700000000000, "time": "2023-11-14T22:13:20.000+00:00",
     "key": "k", "value": "text", "headers": [["name", "value"], ["name", null]]}

Bytes that are not valid UTF-8 are shown as ``\\xNN``. The line then also has ``key_base64``, ``value_base64`` or
``headers_base64`` with the exact bytes, which ``read_line`` prefers. A key or value that was decoded by its schema is
shown as JSON, with ``key_schema_id`` or ``value_schema_id`` and the exact bytes.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

import msgspec

from logeion.wire.records import Record

Headers = list[tuple[str, bytes | None]]
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
NO_TIMESTAMP = -1
# A batch stores the difference of two timestamps, which must fit into 64 bits.
TIMESTAMP_MAX = 1 << 62


class Item(NamedTuple):
    """A record to publish. If ``partition`` or ``timestamp_ms`` is None, the producer chooses it."""

    value: bytes | None
    key: bytes | None = None
    headers: Headers | tuple[()] = ()
    partition: int | None = None
    timestamp_ms: int | None = None


class Decoded(NamedTuple):
    """A record with its decoded parts: by "key" and "value", the id or GUID of the schema and a JSON text."""

    record: Record
    parts: dict[str, tuple[int | str, str]]

    def as_text(self) -> Record:
        """The record with the JSON texts in place of the bytes."""
        raw, texts = (
            self.record,
            {part: text.encode(errors="backslashreplace") for part, (_, text) in self.parts.items()},
        )
        return Record(raw.offset, raw.timestamp, texts.get("key", raw.key), texts.get("value", raw.value), raw.headers)


_NULL = msgspec.Raw(b"null")


class Line(msgspec.Struct, forbid_unknown_fields=True):
    """The fields that a line may have. The record's old place (topic, offset) and ``time`` are ignored."""

    value: msgspec.Raw = _NULL
    key: msgspec.Raw = _NULL
    headers: list[tuple[str, str | None]] = []
    partition: int | None = None
    timestamp: int | None = None
    value_base64: bytes | None = None
    key_base64: bytes | None = None
    headers_base64: list[tuple[bytes, bytes | None]] | None = None
    value_schema_id: int | str | None = None
    key_schema_id: int | str | None = None
    topic: msgspec.Raw = msgspec.Raw()
    offset: msgspec.Raw = msgspec.Raw()
    time: msgspec.Raw = msgspec.Raw()


_decode = msgspec.json.Decoder(Line).decode
_decode_text = msgspec.json.Decoder(str | None).decode
# Turns JSON into a key or value. Raises ValueError.
Encode = Callable[[bytes], bytes | None]


def read_line(text: bytes, encode_key: Encode | None = None, encode_value: Encode | None = None) -> Item:
    """The record of this line. Raises ValueError with the reason if there is none."""
    line = _decode(text)
    headers: Headers | tuple[()] = ()
    if line.headers_base64 is not None:
        headers = [(name.decode("utf-8", "surrogateescape"), content) for name, content in line.headers_base64]
    elif line.headers:
        headers = [(name, None if content is None else content.encode()) for name, content in line.headers]
    # A part that has only its exact bytes stays as it is.
    encode_key = encode_key if line.key_base64 is None or line.key_schema_id is not None else None
    encode_value = encode_value if line.value_base64 is None or line.value_schema_id is not None else None
    if headers and (encode_key or encode_value):
        # A header that names the old schema would count before the id of the new one.
        anew = {"__key_schema_id": encode_key, "__value_schema_id": encode_value}
        headers = [header for header in headers if anew.get(header[0]) is None]
    if line.timestamp is not None and abs(line.timestamp) > TIMESTAMP_MAX:
        raise ValueError(f"the timestamp {line.timestamp} is out of range: write milliseconds since 1970")
    return Item(
        _part("value", line.value, line.value_base64, encode_value),
        _part("key", line.key, line.key_base64, encode_key),
        headers,
        line.partition,
        line.timestamp,
    )


def _part(name: str, given: msgspec.Raw, exact: bytes | None, encode: Encode | None) -> bytes | None:
    if encode is not None:
        return encode(bytes(given))
    if exact is not None:
        return exact
    try:
        text: str | None = _decode_text(given)
    except msgspec.ValidationError as cause:
        raise ValueError(f"{cause} - at `$.{name}`") from None
    return None if text is None else text.encode()


_encode = json.JSONEncoder(ensure_ascii=False).encode


def write_line(topic: str, partition: int, record: Record | Decoded) -> str:
    """The record as JSON, without a line end."""
    record, decoded = record if isinstance(record, Decoded) else (record, {})
    shown: dict[str, Any] = {
        "topic": topic,
        "partition": partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "time": iso(record.timestamp),
        "key": None,
        "value": None,
        "headers": [],
    }
    exact: dict[str, Any] = {}
    for name, content in (("key", record.key), ("value", record.value)):
        if content is not None and name in decoded:
            exact[name + "_schema_id"], text = decoded[name]
            shown[name], exact[name + "_base64"] = json.loads(text), _base64(content)
        elif content is not None:
            try:
                shown[name] = content.decode()
            except UnicodeDecodeError:
                shown[name] = as_text(content)
                exact[name + "_base64"] = _base64(content)
    if record.headers:
        headers = [(name.encode("utf-8", "surrogateescape"), content) for name, content in record.headers]
        shown["headers"] = [[as_text(name), as_text(content)] for name, content in headers]
        if not all(_is_text(name) and (content is None or _is_text(content)) for name, content in headers):
            exact["headers_base64"] = [
                [_base64(name), None if content is None else _base64(content)] for name, content in headers
            ]
    return _encode(shown | exact if exact else shown)


def iso(timestamp_ms: int) -> str | None:
    """The time in ISO form; None without a timestamp, or for one outside of the calendar."""
    if timestamp_ms == NO_TIMESTAMP:
        return None
    try:
        return (EPOCH + timedelta(milliseconds=timestamp_ms)).isoformat(timespec="milliseconds")
    except OverflowError:
        return None


def as_text(content: bytes | None) -> str | None:
    """The text of these bytes in UTF-8. Invalid bytes are shown as \\xNN."""
    return None if content is None else content.decode(errors="backslashreplace")


def _is_text(content: bytes) -> bool:
    try:
        content.decode()
    except UnicodeDecodeError:
        return False
    return True


def _base64(content: bytes) -> str:
    return b64encode(content).decode("ascii")

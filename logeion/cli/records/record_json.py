"""Converts a record to a line of JSON and back, without loss. Pure.

    {"topic": "t", "partition": 0, "offset": 5, "timestamp": 1700000000000, "time": "2023-11-14T22:13:20.000+00:00",
     "key": "k", "value": "text", "headers": [["name", "value"], ["name", null]]}

Bytes that are not valid UTF-8 are shown as ``\\xNN``. The line then also has ``key_base64``, ``value_base64`` or
``headers_base64`` with the exact bytes, which ``read_line`` prefers.
"""

from __future__ import annotations

import json
from base64 import b64encode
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


class Line(msgspec.Struct, forbid_unknown_fields=True):
    """The fields that a line may have. The record's old place (topic, offset) and ``time`` are ignored."""

    value: str | None = None
    key: str | None = None
    headers: list[tuple[str, str | None]] = []
    partition: int | None = None
    timestamp: int | None = None
    value_base64: bytes | None = None
    key_base64: bytes | None = None
    headers_base64: list[tuple[bytes, bytes | None]] | None = None
    topic: msgspec.Raw = msgspec.Raw()
    offset: msgspec.Raw = msgspec.Raw()
    time: msgspec.Raw = msgspec.Raw()


_decode = msgspec.json.Decoder(Line).decode


def read_line(text: bytes) -> Item:
    """The record of this line. Raises ValueError with the reason if there is none."""
    line = _decode(text)
    value, key = line.value, line.key
    headers: Headers | tuple[()] = ()
    if line.headers_base64 is not None:
        headers = [(name.decode("utf-8", "surrogateescape"), content) for name, content in line.headers_base64]
    elif line.headers:
        headers = [(name, None if content is None else content.encode()) for name, content in line.headers]
    if line.timestamp is not None and abs(line.timestamp) > TIMESTAMP_MAX:
        raise ValueError(f"the timestamp {line.timestamp} is out of range: write milliseconds since 1970")
    return Item(
        line.value_base64 if line.value_base64 is not None else None if value is None else value.encode(),
        line.key_base64 if line.key_base64 is not None else None if key is None else key.encode(),
        headers,
        line.partition,
        line.timestamp,
    )


_encode = json.JSONEncoder(ensure_ascii=False).encode


def write_line(topic: str, partition: int, record: Record) -> str:
    """The record as JSON, without a line end."""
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
        if content is not None:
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

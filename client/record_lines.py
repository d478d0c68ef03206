"""Writes a record as a line of JSON, without loss. ``logeion produce --input json`` reads such lines. Pure.

    {"topic": "t", "partition": 0, "offset": 5, "timestamp": 1700000000000, "time": "2023-11-14T22:13:20.000+00:00",
     "key": "k", "value": "text", "headers": [["name", "value"], ["name", null]]}

Bytes that are not valid UTF-8 are shown as ``\\xNN``. The line then also has ``key_base64``, ``value_base64`` or
``headers_base64`` with the exact bytes. A key or value that was decoded by its schema is shown as JSON, with
``key_schema_id`` or ``value_schema_id`` and the exact bytes.
"""

from __future__ import annotations

import codecs
import json
from base64 import b64encode
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from json.encoder import encode_basestring
from typing import NamedTuple

from logeion.wire.records import Record

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
NO_TIMESTAMP = -1
# Invalid bytes are slow to decode, and no other thread runs during one call. So one call gets only ``SLICE`` bytes.
SLICE = 8_192


class Decoded(NamedTuple):
    """A record with its decoded parts: by "key" and "value", the id or GUID of the schema and a JSON text."""

    record: Record
    parts: dict[str, tuple[int | str, str]]
    decimals: tuple[str, ...] = ()  # the value's fields that are numbers, although the JSON has them as strings

    def to_json_text_record(self) -> Record:
        """The record with the JSON texts in place of the bytes."""
        raw, texts = self.record, json_by_part(self)
        return Record(raw.offset, raw.timestamp, texts.get("key", raw.key), texts.get("value", raw.value), raw.headers)


def json_by_part(record: Record | Decoded) -> dict[str, bytes]:
    """The JSON of the "key" and the "value", as far as they are decoded."""
    parts = record.parts if isinstance(record, Decoded) else {}
    return {part: text.encode(errors="backslashreplace") for part, (_, text) in parts.items()}


_encode = json.JSONEncoder(ensure_ascii=False).encode


def encode_json_lines(topic: str, partition: int, records: Iterable[Record | Decoded]) -> bytes:
    """The content of a file with these records."""
    lines = [format_json_line(topic, partition, record) for record in records]
    return "\n".join([*lines, ""]).encode(errors="backslashreplace")


def format_json_line(topic: str, partition: int, record: Record | Decoded) -> str:
    """The record as JSON, without a line end."""
    record, decoded = record[:2] if isinstance(record, Decoded) else (record, {})
    key, exact_key = _format_part("key", record.key, decoded)
    value, exact_value = _format_part("value", record.value, decoded)
    headers, exact_headers = _format_headers(record) if record.headers else ("[]", "")
    time = format_iso_time(record.timestamp)
    return (
        f'{{"topic": {encode_basestring(topic)}, "partition": {partition}, "offset": {record.offset}, '
        f'"timestamp": {record.timestamp}, "time": {"null" if time is None else encode_basestring(time)}, '
        f'"key": {key}, "value": {value}, "headers": {headers}{exact_key}{exact_value}{exact_headers}}}'
    )


def _format_part(name: str, content: bytes | None, decoded: dict[str, tuple[int | str, str]]) -> tuple[str, str]:
    """The JSON that shows a key or value, and the further fields that have its exact bytes."""
    if content is None:
        return "null", ""
    if name in decoded:
        schema_id, shown = decoded[name]
        exact = f', "{name}_schema_id": {schema_id if isinstance(schema_id, int) else encode_basestring(schema_id)}'
    else:
        try:
            return encode_basestring(content.decode()), ""
        except UnicodeDecodeError:
            shown, exact = encode_basestring(decode_text(content) or ""), ""
    return shown, f'{exact}, "{name}_base64": "{_encode_base64(content)}"'


def _format_headers(record: Record) -> tuple[str, str]:
    """As ``_format_part``."""
    headers = [(name.encode("utf-8", "surrogateescape"), content) for name, content in record.headers]
    shown = _encode([[decode_text(name), decode_text(content)] for name, content in headers])
    if all(_is_valid_utf8(name) and (content is None or _is_valid_utf8(content)) for name, content in headers):
        return shown, ""
    exact = [[_encode_base64(name), None if content is None else _encode_base64(content)] for name, content in headers]
    return shown, f', "headers_base64": {_encode(exact)}'


# The records of a batch often share their time.
@lru_cache(maxsize=64)
def format_iso_time(timestamp_ms: int) -> str | None:
    """The time in ISO form; None without a timestamp, or for one outside of the calendar."""
    if timestamp_ms == NO_TIMESTAMP:
        return None
    try:
        return (EPOCH + timedelta(milliseconds=timestamp_ms)).isoformat(timespec="milliseconds")
    except OverflowError:
        return None


def decode_text(content: bytes | None) -> str | None:
    """The text of these bytes in UTF-8. Invalid bytes are shown as \\xNN."""
    if content is None or len(content) <= SLICE:
        return None if content is None else content.decode(errors="backslashreplace")
    slices = (content[at : at + SLICE] for at in range(0, len(content), SLICE))
    return "".join(codecs.iterdecode(slices, "utf-8", "backslashreplace"))


def _is_valid_utf8(content: bytes) -> bool:
    try:
        content.decode()
    except UnicodeDecodeError:
        return False
    return True


def _encode_base64(content: bytes) -> str:
    return b64encode(content).decode("ascii")

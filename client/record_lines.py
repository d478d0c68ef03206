"""Writes a record as a line of JSON, without loss. ``logeion produce --input json`` reads such lines. Pure.

    {"topic": "t", "partition": 0, "offset": 5, "timestamp": 1700000000000, "time": "2023-11-14T22:13:20.000+00:00",
     "key": "k", "value": "text", "headers": [["name", "value"], ["name", null]]}

Bytes that are not valid UTF-8 are shown as ``\\xNN``. The line then also has ``key_base64``, ``value_base64`` or
``headers_base64`` with the exact bytes. A key or value that was decoded by its schema is shown as JSON, with
``key_schema_id`` or ``value_schema_id`` and the exact bytes.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from functools import lru_cache

import msgspec

from logeion.wire.records import Record

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
NO_TIMESTAMP = -1
# Invalid bytes are slow to decode, and no other thread runs during one call. So one call gets only ``SLICE`` bytes.
SLICE = 8_192

# It writes bytes as a string in base64.
_encode = msgspec.json.Encoder().encode


class Decoded(Record, kw_only=True, gc=False):
    """A record as it is shown. A key or value that has the id or GUID of a schema here was replaced by its JSON."""

    raw: Record
    key_schema_id: int | str | None
    value_schema_id: int | str | None
    decimals: tuple[str, ...]  # the value's fields that are numbers, although the JSON has them as strings


DecodedPart = tuple[int | str, str]
"""The id or GUID of a schema, and the JSON of a key or value."""


def with_decoded_parts(
    record: Record, key: DecodedPart | None, value: DecodedPart | None, decimals: tuple[str, ...] = ()
) -> Record:
    """A ``Decoded``; the record itself if neither part is decoded."""
    if key is None and value is None:
        return record
    return Decoded(
        record.offset,
        record.timestamp,
        record.key if key is None else key[1].encode(errors="backslashreplace"),
        record.value if value is None else value[1].encode(errors="backslashreplace"),
        record.headers,
        raw=record,
        key_schema_id=None if key is None else key[0],
        value_schema_id=None if value is None else value[0],
        decimals=decimals,
    )


def json_by_part(record: Record) -> dict[str, bytes]:
    """The JSON of the "key" and the "value", as far as they are decoded."""
    if not isinstance(record, Decoded):
        return {}
    parts = ("key", record.key_schema_id, record.key), ("value", record.value_schema_id, record.value)
    return {part: text or b"" for part, schema_id, text in parts if schema_id is not None}


def encode_json_lines(topic: str, partition: int, records: Iterable[Record]) -> bytes:
    """The content of a file with these records."""
    start = b'{"topic": %b, "partition": %d, "offset": ' % (_encode(topic), partition)
    pieces: list[bytes] = []
    timestamp, times = None, b""
    for record in records:
        # The records of a batch often share their time.
        if record.timestamp != timestamp:
            timestamp = record.timestamp
            times = b', "timestamp": %d, "time": %b, "key": ' % (timestamp, _encode(format_iso_time(timestamp)))
        if type(record) is Decoded:
            key, exact_key = _format_decoded_part(b"key", record.raw.key, record.key_schema_id, record.key)
            value, exact_value = _format_decoded_part(b"value", record.raw.value, record.value_schema_id, record.value)
        else:
            key, exact_key = _format_part(b"key", record.key)
            value, exact_value = _format_part(b"value", record.value)
        headers, exact_headers = _format_headers(record) if record.headers else (b"[]", b"")
        pieces += (
            start, b"%d" % record.offset, times, key, b', "value": ', value, b', "headers": ', headers,
            exact_key + exact_value + exact_headers, b"}\n",
        )  # fmt: skip
    return b"".join(pieces)


def _format_part(name: bytes, content: bytes | None) -> tuple[bytes, bytes]:
    """The JSON that shows a key or value, and the further fields that have its exact bytes."""
    try:
        return b"null" if content is None else _encode(content.decode()), b""
    except UnicodeDecodeError:
        return _encode(decode_text(content)), b', "%b_base64": %b' % (name, _encode(content))


def _format_decoded_part(
    name: bytes, content: bytes | None, schema_id: int | str | None, shown: bytes | None
) -> tuple[bytes, bytes]:
    """As ``_format_part``, for a part that may have a schema."""
    if schema_id is None or shown is None:
        return _format_part(name, content)
    return shown, b', "%b_schema_id": %b, "%b_base64": %b' % (name, _encode(schema_id), name, _encode(content))


def _format_headers(record: Record) -> tuple[bytes, bytes]:
    """As ``_format_part``."""
    try:
        return _encode_spaced([(name, None if data is None else data.decode()) for name, data in record.headers]), b""
    except UnicodeError:
        exact = [(name.encode("utf-8", "surrogateescape"), content) for name, content in record.headers]
        shown = [(decode_text(name), decode_text(content)) for name, content in exact]
        return _encode_spaced(shown), b', "headers_base64": ' + _encode_spaced(exact)


def _encode_spaced(value: object) -> bytes:
    return msgspec.json.format(_encode(value), indent=0)


def format_iso_time(timestamp_ms: int) -> str | None:
    """The time in ISO form; None without a timestamp, or for one outside of the calendar."""
    seconds, milliseconds = divmod(timestamp_ms, 1000)
    if timestamp_ms == NO_TIMESTAMP or (second := _format_second(seconds)) is None:
        return None
    return f"{second}.{milliseconds:03}+00:00"


@lru_cache(maxsize=64)
def _format_second(seconds: int) -> str | None:
    try:
        return (EPOCH + timedelta(0, seconds)).isoformat().removesuffix("+00:00")
    except OverflowError:
        return None


def decode_text(content: bytes | None) -> str | None:
    """The text of these bytes in UTF-8. Invalid bytes are shown as \\xNN."""
    if content is None or len(content) <= SLICE:
        return None if content is None else content.decode(errors="backslashreplace")
    slices = (content[at : at + SLICE] for at in range(0, len(content), SLICE))
    return "".join(codecs.iterdecode(slices, "utf-8", "backslashreplace"))

"""Reads a record from a line of JSON, as ``client.record_lines`` writes it. Exact bytes count before text. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

import msgspec

from logeion.client.letters.headers import parse_origin

Headers = list[tuple[str, bytes | None]]
# A batch stores the difference of two timestamps, which must fit into 64 bits.
TIMESTAMP_MAX = 1 << 62


class Item(NamedTuple):
    """A record to publish. If ``partition`` or ``timestamp_ms`` is None, the producer chooses it."""

    value: bytes | None
    key: bytes | None = None
    headers: Headers | tuple[()] = ()
    partition: int | None = None
    timestamp_ms: int | None = None


_NULL = msgspec.Raw(b"null")
_NO_HEADERS = (_NULL, msgspec.Raw(b"[]"))
_KCATS = b',"payload":'


class Line(msgspec.Struct, forbid_unknown_fields=True):
    """The fields that a line may have. The record's old place (topic, offset, broker) and ``time`` are not sent."""

    value: msgspec.Raw = _NULL
    key: msgspec.Raw = _NULL
    headers: msgspec.Raw = _NULL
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
    # kcat's names.
    payload: msgspec.Raw = msgspec.Raw()
    ts: int | None = None
    tstype: msgspec.Raw = msgspec.Raw()
    broker: msgspec.Raw = msgspec.Raw()


class _Header(msgspec.Struct, forbid_unknown_fields=True):
    """rpk's form."""

    key: str
    value: str | None = None


_decode = msgspec.json.Decoder(Line).decode
_decode_pairs = msgspec.json.Decoder(list[tuple[str, str | None]]).decode
_decode_headers = msgspec.json.Decoder(dict[str, str | None] | list[str | _Header | None] | None).decode
_decode_text = msgspec.json.Decoder(str | None).decode
# Turns JSON into a key or value. Raises ValueError.
Encode = Callable[[bytes], bytes | None]


def parse_record_line(
    text: bytes, encode_key: Encode | None = None, encode_value: Encode | None = None, topic: str = ""
) -> Item:
    """The record of this line for ``topic``. Raises ValueError with the reason if there is none."""
    try:
        return _line_to_item(_decode(text), encode_key, encode_value, topic)
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    except ValueError:
        if encode_key or encode_value or text.isascii() or not is_kcat_line(text):
            raise
    # Latin-1 has a character for each byte.
    item = _line_to_item(_decode(text.decode("latin-1").encode()), None, None, topic)
    headers = [
        (name.encode("latin-1").decode(errors="surrogateescape"), _utf8_to_latin1(part)) for name, part in item.headers
    ]
    return item._replace(value=_utf8_to_latin1(item.value), key=_utf8_to_latin1(item.key), headers=headers)


def is_kcat_line(text: bytes) -> bool:
    """Whether kcat wrote this. It writes the bytes of a record as they are, also those that are no UTF-8."""
    return text.startswith(b'{"topic":') and _KCATS in text


def _utf8_to_latin1(part: bytes | None) -> bytes | None:
    return None if part is None else part.decode().encode("latin-1")


def _line_to_item(line: Line, encode_key: Encode | None, encode_value: Encode | None, topic: str) -> Item:
    if line.payload:
        if line.value is not _NULL:
            raise ValueError("the object has both `value` and `payload`")
        line.value = line.payload
    if line.timestamp is None:
        line.timestamp = line.ts
    headers: Headers | tuple[()] = ()
    if line.headers_base64 is not None:
        headers = [(name.decode("utf-8", "surrogateescape"), content) for name, content in line.headers_base64]
    elif line.headers not in _NO_HEADERS:
        headers = [(name, None if part is None else part.encode()) for name, part in _parse_headers(line.headers)] or ()
    # A part that has only its exact bytes stays as it is.
    encode_key = encode_key if line.key_base64 is None or line.key_schema_id is not None else None
    encode_value = encode_value if line.value_base64 is None or line.value_schema_id is not None else None
    if headers and (encode_key or encode_value):
        # A header that names the old schema would count before the id of the new one.
        anew = {"__key_schema_id": encode_key, "__value_schema_id": encode_value}
        headers = [header for header in headers if anew.get(header[0]) is None]
    if line.timestamp is not None and abs(line.timestamp) > TIMESTAMP_MAX:
        raise ValueError(f"the timestamp {line.timestamp} is out of range: write milliseconds since 1970")
    fields = (
        _encode_key_or_value("value", line.value, line.value_base64, line.value_schema_id, encode_value),
        _encode_key_or_value("key", line.key, line.key_base64, line.key_schema_id, encode_key),
        headers,
        _choose_partition(line, headers, topic) if headers and line.partition is not None else line.partition,
        line.timestamp,
    )
    return tuple.__new__(Item, fields)  # without a call in Python


def _choose_partition(line: Line, headers: Headers, topic: str) -> int | None:
    """A dead letter that returns to its topic goes to its record's partition. The line has that of the letter."""
    origin = parse_origin(headers)
    # A record that has returned before still has the headers. A copy of its topic leaves it where it is.
    if origin is None or origin.place.topic != topic or bytes(line.topic) == msgspec.json.encode(topic):
        return line.partition
    return origin.home_partition


def _parse_headers(headers: msgspec.Raw) -> Iterable[tuple[str, str | None]]:
    """The headers as our pairs, as an object, as rpk's objects, or as kcat's names and values by turns."""
    with suppress(msgspec.ValidationError):
        return _decode_pairs(headers)
    with suppress(msgspec.ValidationError):
        found = _decode_headers(headers) or {}
        if isinstance(found, dict):
            return found.items()
        if all(isinstance(header, _Header) for header in found):
            return [(header.key, header.value) for header in found]
        return msgspec.convert([found[at : at + 2] for at in range(0, len(found), 2)], list[tuple[str, str | None]])
    raise ValueError("`headers` must be pairs of a name and a text, or an object of texts")


def _encode_key_or_value(
    name: str, given: msgspec.Raw, exact: bytes | None, schema: int | str | None, encode: Encode | None
) -> bytes | None:
    if encode is not None:
        return encode(bytes(given))
    if exact is not None:
        return exact
    try:
        text: str | None = _decode_text(given)
    except msgspec.ValidationError:
        if schema is not None:
            raise ValueError(f"the {name} was decoded by a schema, and `{name}_base64` is missing") from None
        text = str(given, "utf-8")
    return None if text is None else text.encode()

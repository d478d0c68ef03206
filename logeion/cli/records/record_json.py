"""Reads a record from a line of JSON, as ``client.record_lines`` writes it. Exact bytes count before text. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import msgspec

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

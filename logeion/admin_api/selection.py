"""Which records a person asks for: one rule for ``consume``, ``topic copy``, the console and its download. Pure."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from decimal import Decimal, InvalidOperation

import msgspec

from logeion.wire.records import Record

from .contains import has_text, is_hex_search, matches_hex_search, required_bytes
from .fields import json_field_matches

# Each part of a field's path costs one pass over the value.
DEPTH_MAX = 16
_PARTS = ("key", "value")

Whole = tuple[bytes, bytes | None]
"""A key or value, and the header that may name its schema."""


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """A record must pass all filters that are given.

    Its timestamp is ``since_ms`` or later, and before ``until_ms``. ``key`` is its whole key: as text, or as the
    console shows a binary key. See ``has_text`` for ``contains``, and ``json_field_matches`` for ``field``.
    ``committed`` is for the reader, because a record does not show what has become of its transaction.
    """

    since_ms: int | None = None
    until_ms: int | None = None
    key: str | None = None
    contains: str = ""
    field: str = ""
    equals: str | None = None
    committed: bool = False

    @property
    def has_content_filter(self) -> bool:
        return bool(self.contains or self.field) or self.key is not None

    @property
    def has_filter(self) -> bool:
        """Whether ``matches`` can be false."""
        return self.has_content_filter or self.since_ms is not None or self.until_ms is not None

    def has_time_and_key(self, record: Record) -> bool:
        """Whether the record passes the filters for which no schema counts."""
        if self.since_ms is not None and record.timestamp < self.since_ms:
            return False
        if self.until_ms is not None and record.timestamp >= self.until_ms:
            return False
        if self.key is None or (key := record.key) == self.key.encode():
            return True
        return key is not None and len(self.key) == 3 * len(key) - 1 and matches_hex_search(key, self.key)

    def has_raw_text(self, record: Record, *, decodes: bool) -> bool:
        """Whether the record has the text ``contains``, as far as that is known before its schemas are."""
        framed = schema_framed_parts(record) if decodes else ()
        return _has_text(record, self.contains, {place for place, whole in enumerate(framed) if whole})

    def may_match(self, record: Record, *, decodes_text: bool, decodes_field: bool) -> bool:
        """Whether the record passes the filters, or may pass them when its schemas are known."""
        if not self.has_time_and_key(record):
            return False
        key, value = schema_framed_parts(record) if self.contains or self.field else (None, None)
        if self.contains and not (decodes_text and (key or value)) and not _has_text(record, self.contains, ()):
            return False
        if not self.field or (decodes_field and value is not None):
            return True
        return json_field_matches(record.value or b"", self.field, self.equals)

    def matches(self, record: Record, decoded: Mapping[str, bytes]) -> bool:
        """Whether the record passes the filters. ``decoded`` has the JSON of the "key" and "value" with a schema."""
        if not self.has_time_and_key(record):
            return False
        if self.field and not json_field_matches(decoded.get("value", record.value or b""), self.field, self.equals):
            return False
        return (
            not self.contains
            or _has_text(record, self.contains, [_PARTS.index(part) for part in decoded])
            or any(has_text(text, self.contains) for text in decoded.values())
        )

    def narrow_records(self, records: Sequence[Record]) -> Sequence[Record]:
        """Leaves out most records that cannot match, if none names a schema. It is much faster than ``matches``."""
        if self.key is not None and not is_hex_search(self.key):
            key = self.key.encode()
            records = [record for record in records if record.key == key]
        for text in filter(None, (self.contains, self._text_of_field())):
            records = _narrow_by_text(records, text)
        return records

    def _text_of_field(self) -> str:
        """A text that each value with the field has. Equal numbers may be written in many ways."""
        if self.equals:
            try:
                Decimal(self.equals)
            except InvalidOperation:
                return self.equals
        return max((name for name in self.field.split(".") if name.isidentifier()), key=len, default="")


def _narrow_by_text(records: Sequence[Record], text: str) -> Sequence[Record]:
    values, keys = [record.value or b"" for record in records], [record.key or b"" for record in records]
    headers = [part for record in records if record.headers for part in searchable_parts(record)[2:]]
    joined = b"\n".join(values), b"\n".join(keys), b"\n".join(headers)
    needle = required_bytes(text, joined)
    if needle is None or needle in joined[2]:
        return records
    if needle in joined[1]:
        return [record for record, key in zip(records, keys, strict=True) if needle in key + (record.value or b"")]
    if needle not in joined[0]:
        return []
    return [record for record, value in zip(records, values, strict=True) if needle in value]


def _has_text(record: Record, text: str, not_as_hex: Container[int]) -> bool:
    """``not_as_hex`` has the places in ``searchable_parts`` that are shown decoded."""
    parts = searchable_parts(record)
    return (
        any(has_text(part, text) for part in parts)
        or any(place not in not_as_hex and matches_hex_search(part, text) for place, part in enumerate(parts))
        or (": " in text and any(has_text(b": ".join(parts[at : at + 2]), text) for at in range(2, len(parts), 2)))
    )


def searchable_parts(record: Record) -> list[bytes]:
    """The bytes of the key, of the value, and of each header's name and value."""
    parts = [record.key or b"", record.value or b""]
    for name, value in record.headers:
        parts += (name.encode(errors="surrogateescape"), value or b"")
    return parts


def schema_framed_parts(record: Record) -> tuple[Whole | None, Whole | None]:
    """The key and the value, each with its header, as far as they may name a schema."""
    from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER

    def part_if_framed(data: bytes | None, header: bytes | None) -> Whole | None:
        return None if data is None or (header is None and (data[:1] != b"\0" or len(data) < 5)) else (data, header)

    headers = dict(record.headers)
    return part_if_framed(record.key, headers.get(KEY_HEADER)), part_if_framed(record.value, headers.get(VALUE_HEADER))

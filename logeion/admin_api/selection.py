"""Which records a person asks for: one rule for ``consume``, ``topic copy``, the console and its download. Pure."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal, InvalidOperation
from functools import cache, lru_cache

import msgspec
from msgspec.structs import replace

from logeion.wire.records import Record

from .contains import has_text, is_hex_search, matches_hex_search, required_bytes
from .fields import json_field_matches

# Each part of a field's path costs one pass over the value.
DEPTH_MAX = 16
_PARTS = ("key", "value")

Whole = tuple[bytes, bytes | None]
"""A key or value, and the header that may name its schema."""
Decode = Callable[[Sequence[Record]], Awaitable[Sequence[Mapping[str, bytes]]]]
"""For each record, the JSON of its "key" and its "value", as far as they have a schema."""


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """A record must pass all filters that are given.

    Its timestamp is ``since_ms`` or later, and before ``until_ms``. ``key`` is its whole key: as text, or as the
    console shows a binary key or one with a schema. See ``has_text`` for ``contains``, and ``json_field_matches`` for
    ``field``.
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

    async def select_records(self, records: Sequence[Record], decode: Decode | None) -> Sequence[Record]:
        """Those of the records that match. Without ``decode``, no schema counts. Raises what ``decode`` raises."""
        if not self.has_filter:
            return records
        keys, values = self.reads_key_schema, self.reads_value_schema
        if decode is None or not may_have_schema_id(records, keys=keys, values=values):
            return [record for record in self.narrow_records(records) if self.matches(record, {})]
        records = [record for record in records if self.may_match(record)]
        decoded = await decode(
            [replace(each, key=each.key if keys else None, value=each.value if values else None) for each in records]
        )
        return [record for record, texts in zip(records, decoded, strict=True) if self.matches(record, texts)]

    @property
    def reads_key_schema(self) -> bool:
        """Whether the schema of a record's key may decide."""
        return bool(self.contains or (self.key is not None and _decoded_key_spellings(self.key)))

    @property
    def reads_value_schema(self) -> bool:
        """Whether the schema of a record's value may decide."""
        return bool(self.contains or self.field)

    def _has_time(self, record: Record) -> bool:
        return (self.since_ms is None or record.timestamp >= self.since_ms) and (
            self.until_ms is None or record.timestamp < self.until_ms
        )

    def has_raw_key(self, record: Record) -> bool:
        """Whether the record has the ``key``, as far as that is known before its schema is."""
        if self.key is None or (key := record.key) == self.key.encode(errors="surrogateescape"):
            return True
        return key is not None and len(self.key) == 3 * len(key) - 1 and matches_hex_search(key, self.key)

    def has_raw_text(self, record: Record, *, decodes: bool) -> bool:
        """Whether the record has the text ``contains``, as far as that is known before its schemas are."""
        framed = schema_framed_parts(record) if decodes else ()
        return _has_text(record, self.contains, {place for place, whole in enumerate(framed) if whole})

    def may_match(
        self, record: Record, *, decodes_key: bool = True, decodes_text: bool = True, decodes_field: bool = True
    ) -> bool:
        """Whether the record passes the filters, or may pass them when its schemas are known."""
        if not self._has_time(record):
            return False
        if not self.has_raw_key(record) and not (decodes_key and self._may_have_decoded_key(record)):
            return False
        key, value = schema_framed_parts(record) if self.contains or self.field else (None, None)
        if self.contains and not (decodes_text and (key or value)) and not _has_text(record, self.contains, ()):
            return False
        if not self.field or (decodes_field and value is not None):
            return True
        return json_field_matches(record.value or b"", self.field, self.equals)

    def _may_have_decoded_key(self, record: Record) -> bool:
        if not record.headers and (record.key or b"")[:1] != b"\0":
            return False
        return bool(_decoded_key_spellings(self.key or "")) and schema_framed_parts(record)[0] is not None

    def matches(self, record: Record, decoded: Mapping[str, bytes]) -> bool:
        """Whether the record passes the filters. ``decoded`` has the JSON of the "key" and "value" with a schema."""
        if not self._has_time(record):
            return False
        if not self.has_raw_key(record) and decoded.get("key") not in _decoded_key_spellings(self.key or ""):
            return False
        if self.field and not json_field_matches(decoded.get("value", record.value or b""), self.field, self.equals):
            return False
        return (
            not self.contains
            or _has_text(record, self.contains, [_PARTS.index(part) for part in decoded])
            or any(has_text(text, self.contains) for text in decoded.values())
        )

    def narrow_unless_framed(self, records: Sequence[Record]) -> Sequence[Record]:
        """As ``narrow_records``, but all of the records if a schema may decide about one."""
        is_framed = may_have_schema_id(records, keys=self.reads_key_schema, values=self.reads_value_schema)
        return records if is_framed else self.narrow_records(records)

    def narrow_records(self, records: Sequence[Record]) -> Sequence[Record]:
        """Leaves out most records that cannot match, if none names a schema. It is much faster than ``matches``."""
        if self.key is not None and not is_hex_search(self.key):
            key = self.key.encode(errors="surrogateescape")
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


@lru_cache(maxsize=16)
def _decoded_key_spellings(key: str) -> frozenset[bytes]:
    """The JSON of the keys with a schema that this text finds. Its spaces may differ, and a string needs no quotes."""
    if " " in key and is_hex_search(key):
        return frozenset()
    texts = {key, json.dumps(key, ensure_ascii=False)}
    with suppress(ValueError, RecursionError):
        texts.add(json.dumps(json.loads(key), ensure_ascii=False))
    return frozenset(text.encode(errors="backslashreplace") for text in texts)


def may_have_schema_id(records: Sequence[Record], *, keys: bool = True, values: bool = True) -> bool:
    """Whether one of the keys or values may name a schema. It is much faster than ``schema_framed_parts``."""
    for record in records if keys or values else ():
        if (values and (value := record.value) and not value[0]) or (keys and (key := record.key) and not key[0]):
            return True
        for name, _ in record.headers:
            if name.endswith("_schema_id"):
                return True
    return False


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


def count_record_bytes(record: Record) -> int:
    """The size of the ``searchable_parts``."""
    if record.headers:
        return sum(map(len, searchable_parts(record)))
    return len(record.key or b"") + len(record.value or b"")


def schema_framed_parts(record: Record) -> tuple[Whole | None, Whole | None]:
    """The key and the value, each with its header, as far as they may name a schema."""
    headers = dict(record.headers)
    key_header, value_header = (headers.get(name) for name in _schema_headers()) if headers else (None, None)
    return _whole_if_framed(record.key, key_header), _whole_if_framed(record.value, value_header)


def _whole_if_framed(data: bytes | None, header: bytes | None) -> Whole | None:
    return None if data is None or (header is None and (data[:1] != b"\0" or len(data) < 5)) else (data, header)


@cache
def _schema_headers() -> tuple[str, str]:
    from logeion.schemas.framing import KEY_HEADER, VALUE_HEADER

    return KEY_HEADER, VALUE_HEADER

"""The records of ``_schemas``, in the JSON of Confluent's registry. Pure.

A tombstone removes a record only if it has the very bytes of that record's key. So the fields of a key keep their
order, and a key has no spaces.
"""

from __future__ import annotations

import hashlib
import uuid
from typing import Any

import msgspec

from .guids import encode_extras_for_hash

AVRO = "AVRO"
SCHEMA, CONFIG, MODE = "SCHEMA", "CONFIG", "MODE"
DELETE_SUBJECT, CLEAR_SUBJECT, NOOP = "DELETE_SUBJECT", "CLEAR_SUBJECT", "NOOP"
ID_MAX = 2**31 - 1
# The memory of a version, a config or a mode, without its texts.
ENTRY_SIZE = 1_000

Record = tuple[bytes, bytes | None]
"""A key and a value. A tombstone has no value."""


class Key(msgspec.Struct, frozen=True, gc=False):
    """A key, however it was spelled. Without a subject, the record is about all subjects."""

    keytype: str
    subject: str | None = None
    version: int | None = None

    def encode(self) -> bytes:
        if self.keytype == SCHEMA:
            return msgspec.json.encode(
                {"keytype": SCHEMA, "subject": self.subject, "version": self.version, "magic": 1}
            )
        return msgspec.json.encode({"keytype": self.keytype, "subject": self.subject, "magic": 0})

    def to_record(self, value: object) -> Record:
        return self.encode(), msgspec.json.encode(value)


# The highest id has a record of its own, which outlives the schema with that id. No other record of a NOOP has a value.
HIGHEST_ID = Key(NOOP, "logeion.highest.id")


class Reference(msgspec.Struct, frozen=True, gc=False):
    """The schema that a text means by this ``name``."""

    name: str
    subject: str
    version: int


class Content(msgspec.Struct, frozen=True, gc=False, cache_hash=True):
    """What an id stands for. Metadata and rules are JSON in one spelling, and only clients read them."""

    type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: bytes = b""
    rules: bytes = b""

    def guid(self) -> str:
        """The GUID that Confluent's registry gives. Contents that differ only in metadata or rules may share it."""
        return self.guid_with_extras(
            encode_extras_for_hash(*(msgspec.json.decode(part or b"null") for part in self.metadata_and_rules))
        )

    def legacy_guid(self) -> str:
        """The GUID that earlier releases gave."""
        return self.guid_with_extras(self.metadata + self.rules)

    @property
    def metadata_and_rules(self) -> tuple[bytes, bytes]:
        return self.metadata, self.rules

    def guid_with_extras(self, extras: bytes) -> str:
        digest = hashlib.md5(self.text.encode(), usedforsecurity=False)
        for reference in self.references:
            digest.update(reference.name.encode() + reference.subject.encode())
            digest.update((reference.version & 0xFFFFFFFF).to_bytes(4))
        digest.update(extras)
        return str(uuid.UUID(bytes=digest.digest()))

    def json_fields(self) -> dict[str, Any]:
        """The fields of this content in a record, and in an answer of the REST API."""
        optional = {
            "references": self.references,
            "metadata": self.metadata and msgspec.Raw(self.metadata),
            "ruleSet": self.rules and msgspec.Raw(self.rules),
        }
        present = {name: value for name, value in optional.items() if value}
        return {"schemaType": self.type, **present, "schema": self.text}


def canonical_json(table: dict[str, Any] | None) -> bytes:
    """Metadata or rules as JSON, with sorted names and without empty parts."""
    parts = table and {name: part for name, part in table.items() if part}
    return msgspec.json.encode(parts, order="sorted") if parts else b""


class SchemaFields(msgspec.Struct, rename="camel"):
    """The value of a SCHEMA record, and the body of a request with a schema."""

    schema: str
    schema_type: str | None = None
    references: tuple[Reference, ...] | None = None
    metadata: dict[str, Any] | None = None
    rule_set: dict[str, Any] | None = None
    id: int | None = None
    guid: str | None = None
    version: int | None = None
    deleted: bool | None = None

    def to_content(self) -> Content:
        references, metadata, rules = (
            self.references or (),
            canonical_json(self.metadata),
            canonical_json(self.rule_set),
        )
        return Content(self.schema_type or AVRO, self.schema, references, metadata, rules)


class Version(msgspec.Struct, eq=False, gc=False):
    """One version of a subject. ``deleted`` is the soft delete."""

    subject: str
    number: int
    id: int
    guid: str
    content: Content
    deleted: bool = False

    def __str__(self) -> str:
        return f"version {self.number} of subject {self.subject!r}"

    @property
    def memory_bytes(self) -> int:
        """About the bytes of memory that this version takes."""
        content = self.content
        references = sum(
            len(reference.name) + len(reference.subject) + ENTRY_SIZE // 4 for reference in content.references
        )
        return ENTRY_SIZE + references + sum(map(len, (self.subject, content.text, content.metadata, content.rules)))

    @property
    def key(self) -> Key:
        return Key(SCHEMA, self.subject, self.number)

    def json_fields(self) -> dict[str, Any]:
        """The fields of this version in a record, and in an answer of the REST API."""
        head = {"subject": self.subject, "version": self.number, "id": self.id, "guid": self.guid}
        return {**head, **self.content.json_fields(), "deleted": self.deleted}

    def to_record(self) -> Record:
        return self.key.to_record(self.json_fields())

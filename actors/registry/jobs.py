"""The work on schemas that only a checker does, because a limit on its time may have to end it (``checkers.py``).

Each ``run`` raises ``SchemaError``. A list of sources has the schema last, behind all that it refers to.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, cast

from logeion.schemas import InvalidSchemaError, PayloadError, Schema, SchemaError, find_incompatibilities, parse_schema
from logeion.schemas.framing import Framed
from logeion.schemas.json_input import make_json_to_wire_encoder
from logeion.schemas.limits import check_schema_size
from logeion.schemas.showing import diff_lines, format_decoded_json, format_schema_lines

from ..messages import SchemaSource

if TYPE_CHECKING:
    from logeion.schemas.protobuf.schema import ProtobufSchema

# Defaults can make a payload far longer than its JSON.
ENCODED_MAX = 4 * 1024 * 1024
# A checker forgets its parsed schemas when their texts have more characters than this.
PARSED_SIZE_MAX = 2 * 1024 * 1024


class _Parsed:
    """The schemas that this process has parsed. Protobuf's compiler takes a tenth of a second for each."""

    def __init__(self) -> None:
        self._known: dict[object, Schema] = {}
        self._size = 0

    def get_or_parse(self, sources: list[SchemaSource], *, stored: bool = True) -> Schema:
        """``stored`` False holds the last source to the rules for new schemas."""
        if self._size > PARSED_SIZE_MAX:
            self._known, self._size = {}, 0
        schemas: list[Schema] = []
        for source in sources:
            references = {name: schemas[place] for name, place in source.references}
            schemas.append(self._parse_source(source, references, stored or source is not sources[-1]))
        return schemas[-1]

    def _parse_source(self, source: SchemaSource, references: dict[str, Schema], stored: bool) -> Schema:
        rest = (source.type, *references.items())
        schema = self._known.get((source.text, stored, rest))
        if schema is None:
            schema = parse_schema(source.type, source.text, references, stored=stored)
            self._known[source.text, stored, rest] = self._known[schema.text, True, rest] = schema
            self._size += len(source.text) + len(schema.text)
        return schema


parsed: _Parsed = _Parsed()


class Fingerprint(NamedTuple):
    """The digests of a schema's ``Spellings``."""

    offers: tuple[bytes, ...]
    seeks: tuple[bytes, ...]
    accepts: tuple[bytes, ...]


def sha256_digest(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()


class Printed(NamedTuple):
    """A schema's text. With a ``flaw`` the schema may exist already, but is not taken as a new one."""

    text: str
    fingerprint: Fingerprint
    flaw: str


@dataclass
class Print:
    """Parse the schema of a request, or a ``stored`` one, and print it."""

    sources: list[SchemaSource]
    normalize: bool = False
    # Java's serializer sends a text. If it asks to normalize, it does not count the entries of Protobuf's maps.
    client_normalizes: bool = False
    stored: bool = False

    def run(self) -> Printed:
        try:
            schema, flaw = parsed.get_or_parse(self.sources, stored=self.stored), ""
        except InvalidSchemaError as error:
            schema, flaw = parsed.get_or_parse(self.sources), str(error)
        if self.client_normalizes and not schema.is_descriptor:
            schema = schema.with_maps_last()
        check_schema_size(schema.text)
        fingerprint = Fingerprint(
            *(tuple(set(map(sha256_digest, texts))) for texts in schema.equivalent_texts(self.normalize))
        )
        return Printed(schema.normalized_text() if self.normalize else schema.text, fingerprint, flaw)


@dataclass
class Serialize:
    """The schema as ``?format=serialized`` asks for it."""

    sources: list[SchemaSource]

    def run(self) -> str:
        return parsed.get_or_parse(self.sources).serialized_text()


@dataclass
class Compare:
    """Why the ``new`` schema may not follow the version of this ``number``, whose schema is ``old``."""

    level: str
    lenient: bool
    new: list[SchemaSource]
    number: int
    old: list[SchemaSource]

    def run(self) -> list[str]:
        new = parsed.get_or_parse(self.new)
        try:
            old = parsed.get_or_parse(self.old)
        except InvalidSchemaError as error:
            return [f"Version {self.number} cannot be parsed: {error}. Delete that version, or set the level NONE."]
        return list(map(str, find_incompatibilities(self.level, new, [(self.number, old)], lenient=self.lenient)))


@dataclass
class Lay:
    """The lines of the ``new`` schema for people, and its difference from the ``old`` one. Each is (type, text)."""

    new: tuple[str, str]
    old: tuple[str, str] | None

    def run(self) -> tuple[list[str], list[str]]:
        lines = format_schema_lines(*self.new)
        return lines, [] if self.old is None else diff_lines(format_schema_lines(*self.old), lines)


@dataclass
class Decode:
    """For each key or value: the first ``cut`` + 1 characters of its JSON, or else why it does not fit the schema.

    A reason beside JSON is a warning. Without a ``cut``, the JSON is whole.
    """

    sources: list[SchemaSource]
    schema_id: int | str
    # The ``rest`` of each ``Framed``. Plain bytes are much faster to pickle.
    rests: list[bytes]
    cut: int | None

    def run(self) -> list[tuple[str, str]]:
        schema, results = parsed.get_or_parse(self.sources), []
        end = None if self.cut is None else self.cut + 1
        for rest in self.rests:
            framed = Framed(self.schema_id, rest)
            try:
                payload, indexes = framed.payload_and_indexes(schema.format, schema.message_index_paths)
                text = format_decoded_json(schema.decode(payload, indexes))[:end]
                text = text.encode(errors="backslashreplace").decode()
                results.append((text, schema.ambiguity_warning(payload, indexes)))
            except PayloadError as error:
                results.append(("", str(error)))
        return results


@dataclass
class Encode:
    """The text in Confluent's wire format; None for JSON's null."""

    sources: list[SchemaSource]
    schema_id: int
    text: str
    message: str

    def run(self) -> bytes | None:
        schema = parsed.get_or_parse(self.sources)
        if self.message and schema.format != "PROTOBUF":
            raise SchemaError(f"only Protobuf has messages, and this schema is {schema.format}")
        indexes = cast("ProtobufSchema", schema).message_indexes_of(self.message) if self.message else (0,)
        try:
            data = make_json_to_wire_encoder(schema, self.schema_id, indexes)(self.text.encode())
        except ValueError as error:
            raise SchemaError(str(error)) from None
        if len(data or b"") > ENCODED_MAX:
            raise SchemaError(f"the result has more than {ENCODED_MAX:,} bytes")
        return data

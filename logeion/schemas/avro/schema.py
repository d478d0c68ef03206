"""An Avro schema. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import Any, Self

from ..errors import InvalidSchemaError, PayloadError, shorten_text
from ..limits import dump_json, load_json
from ..schema import Incompatibility, Roles, Schema, Spellings, transitive_references
from .binary import encode_primitive, read_long
from .from_json import DefaultEncoder, build_json_encoder
from .parsing import parse_types
from .printing import Printer
from .resolution import Resolution
from .spelling import without_comments
from .to_json import build_json_decoder
from .types import Type


class AvroSchema(Schema):
    format = "AVRO"

    def __init__(self, text: str, references: Mapping[str, Schema], stored: bool) -> None:
        super().__init__(references)
        self._referenced: dict[str, Type] = {}
        for _, reference in transitive_references(references):
            assert isinstance(reference, AvroSchema)
            self._referenced |= reference._defined
        root, defined = parse_types(load_json(without_comments(text)), self._referenced, stored)
        self.root: Type = root
        self._defined: dict[str, Type] = defined
        if not stored:
            self._check_field_defaults()
        self.text: str = self._format_schema(normalize=False)

    def normalized_text(self) -> str:
        return self._format_schema(normalize=True)

    def equivalent_texts(self, normalize: bool) -> Spellings:
        """A generated class holds its schema with the referenced types written out, and Java drops some properties."""
        text, javas = self._format_schema(normalize), self._format_schema(normalize, as_java=True)
        offers = [text, javas]
        if self._referenced:
            with contextlib.suppress(RecursionError):  # no request can hold a text of that depth
                offers += [dump_json(Printer((), normalize, java).type_to_json(self.root)) for java in (False, True)]
        return Spellings(offers, [text], [javas])

    def record_name(self, indexes: Sequence[int] = (0,)) -> str | None:
        return self.root.name or None

    def incompatibilities_with(self, writer: Self, roles: Roles, lenient: bool) -> list[Incompatibility]:
        return Resolution(roles).find_incompatibilities(self.root, writer.root)

    def decode(self, payload: bytes, indexes: Sequence[int] = (0,)) -> Any:
        return self._decoder(self.with_length_prefix(payload))

    def prepare_validation(self) -> None:
        _ = self._validator

    def validate_payload(self, payload: bytes, indexes: Sequence[int] = (0,)) -> None:
        self._validator(self.with_length_prefix(payload))

    def encode(self, value: Any, indexes: Sequence[int] = (0,)) -> bytes:
        payload = self._encoder(value)
        if self.root.kind != "bytes":
            return payload
        bare = payload[read_long(payload, 0)[1] :]
        # One more byte of the sign keeps the number, and cannot be taken for its length.
        return (b"\xff" if bare[0] >= 0x80 else b"\0") + bare if self._has_length_prefix(bare) else bare

    @cached_property
    def _decoder(self) -> Callable[[bytes], Any]:
        return build_json_decoder(self.root, keep=True)

    @cached_property
    def _validator(self) -> Callable[[bytes], Any]:
        return build_json_decoder(self.root, keep=False)

    @cached_property
    def _encoder(self) -> Callable[[Any], bytes]:
        return build_json_encoder(self.root)

    @property
    def is_top_level_decimal(self) -> bool:
        """Whether it is the schema that Logeion's client makes of a ``Decimal``. Connect's has more properties."""
        properties = self.root.properties
        is_decimal = self.root.kind == "bytes" and properties.get("logicalType") == "decimal"
        return is_decimal and properties.keys() <= {"logicalType", "precision", "scale"}

    def with_length_prefix(self, payload: bytes) -> bytes:
        """The payload as Avro specifies it. Confluent's serializers write top-level ``bytes`` without their length."""
        return (
            encode_primitive("bytes", payload)
            if self.root.kind == "bytes" and not self._has_length_prefix(payload)
            else payload
        )

    def _has_length_prefix(self, payload: bytes) -> bool:
        """Logeion's client writes a single decimal with its length. Only a decimal above 63 bytes needs two for it."""
        return self.is_top_level_decimal and any(
            payload[size:] and encode_primitive("bytes", payload[size:]) == payload for size in (1, 2)
        )

    def _format_schema(self, normalize: bool, as_java: bool = False) -> str:
        elsewhere = [named for name, named in self._referenced.items() if name not in self._defined]
        return dump_json(Printer(elsewhere, normalize, as_java).type_to_json(self.root))

    def _check_field_defaults(self) -> None:
        encoder = DefaultEncoder()
        for record in self._defined.values():
            for name, field in record.fields.items():
                try:
                    if "default" in field.properties:
                        encoder.encode_default(field)
                except PayloadError as error:
                    raise InvalidSchemaError(
                        f"field {shorten_text(name)} of {shorten_text(record.name)}: the default does not fit the type "
                        f'({error}); change the default, or for null make the type a union with "null"'
                    ) from None

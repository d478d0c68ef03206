"""A JSON Schema. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Self

import jsonschema_rs
import msgspec

from ..errors import InvalidSchemaError, PayloadError, format_json_preview, shorten_text
from ..limits import PAYLOAD_DEPTH_MAX, REFERENCES_MAX, dump_json, exceeds_depth, load_json
from ..schema import Incompatibility, Roles, Schema
from .bounds import PATTERNS
from .inclusion import Inclusion
from .nodes import (
    BASE,
    Node,
    base_uri_of,
    build_schema_graph,
    detect_draft_version,
    normalize_for_validator,
    resolve_reference_uri,
)

_VALIDATORS = {
    4: jsonschema_rs.Draft4Validator,
    6: jsonschema_rs.Draft6Validator,
    7: jsonschema_rs.Draft7Validator,
    2019: jsonschema_rs.Draft201909Validator,
    2020: jsonschema_rs.Draft202012Validator,
}
_VALUE = "\0the value\0"


class JsonSchema(Schema):
    format = "JSON"

    def __init__(self, text: str, references: Mapping[str, Schema], stored: bool) -> None:
        super().__init__(references)
        self.document: Any = load_json(text)
        if not isinstance(self.document, dict | bool):
            raise InvalidSchemaError(
                f"{format_json_preview(self.document)} is no JSON Schema: write an object, true or false"
            )
        self.text: str = dump_json(self.document)
        self._plain: Any = normalize_for_validator(self.document)
        referenced: dict[str, Any] = {}
        self._collect_references(BASE, referenced)

        def retrieve_reference(uri: str) -> Any:
            """Without this function the library would open files and addresses."""
            if uri not in referenced:
                raise LookupError("it is not among the references")
            return referenced[uri]

        try:
            self.root: Node = build_schema_graph(self._plain, referenced)
            self._validator: jsonschema_rs.Validator = _VALIDATORS[detect_draft_version(self._plain)](
                self._plain,
                retriever=retrieve_reference,
                base_uri=BASE,
                validate_formats=False,
                pattern_options=PATTERNS,
                mask=_VALUE,
            )
        except InvalidSchemaError:
            raise
        except jsonschema_rs.ValidationError as error:
            raise InvalidSchemaError(
                f"the JSON Schema is invalid: {_to_payload_error(error)}".replace(BASE, "")
            ) from None
        except (ValueError, jsonschema_rs.ReferencingError) as error:
            raise InvalidSchemaError(f"the JSON Schema is invalid: {shorten_text(str(error), 200)}") from None

    def _collect_references(self, address: str, referenced: dict[str, Any]) -> None:
        base = base_uri_of(self._plain, address, detect_draft_version(self._plain))
        for name, reference in self.references.items():
            assert isinstance(reference, JsonSchema)
            target = resolve_reference_uri(base, name)[0]
            if target not in referenced and len(referenced) < 10 * REFERENCES_MAX:
                referenced[target] = reference._plain
                reference._collect_references(target, referenced)

    def normalized_text(self) -> str:
        return dump_json(self.document, sort_keys=True)

    def record_name(self, indexes: Sequence[int] = (0,)) -> str | None:
        return self.document.get("title") if isinstance(self.document, dict) else None

    def incompatibilities_with(self, writer: Self, roles: Roles, lenient: bool) -> list[Incompatibility]:
        return Inclusion(roles, lenient).find_incompatibilities(self.root, writer.root)

    def decode(self, payload: bytes, indexes: Sequence[int] = (0,)) -> Any:
        """The payload's JSON, also if it does not fit the schema: people want to see such a record, too."""
        try:
            value = msgspec.json.decode(payload)
            if payload.count(b"[") + payload.count(b"{") > PAYLOAD_DEPTH_MAX and exceeds_depth(
                value, PAYLOAD_DEPTH_MAX
            ):
                raise RecursionError
        except RecursionError:
            raise PayloadError(f"the payload is nested more than {PAYLOAD_DEPTH_MAX} levels deep") from None
        except (ValueError, msgspec.DecodeError) as error:
            raise PayloadError(f"the payload is not JSON: {error}") from None
        return value

    def validate_payload(self, payload: bytes, indexes: Sequence[int] = (0,)) -> None:
        value = self.decode(payload)
        if self._validator.is_valid(value):
            return
        try:
            self._validator.validate(value)
        except jsonschema_rs.ValidationError as error:
            raise _to_payload_error(error) from None

    def encode(self, value: Any, indexes: Sequence[int] = (0,)) -> bytes:
        try:
            payload = json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise PayloadError(f"the value cannot be written as JSON: {error}") from None
        self.validate_payload(payload)
        return payload


def _to_payload_error(error: jsonschema_rs.ValidationError) -> PayloadError:
    """Of the branches of ``anyOf`` and ``oneOf``, the one that got furthest names the field."""
    while branches := [inner for branch in getattr(error.kind, "context", None) or () for inner in branch]:
        furthest = max(branches, key=lambda inner: len(_error_field_path(inner)))
        if len(_error_field_path(furthest)) <= len(error.instance_path):
            break
        error = furthest
    misfit = PayloadError(shorten_text(error.message.replace(_VALUE, format_json_preview(error.instance)), 300))
    for step in reversed(_error_field_path(error)):
        misfit.prepend_path(step)
    return misfit


def _error_field_path(error: jsonschema_rs.ValidationError) -> list[str | int]:
    missing = getattr(error.kind, "property", None)
    return [*error.instance_path, *([missing] if isinstance(missing, str) else [])]

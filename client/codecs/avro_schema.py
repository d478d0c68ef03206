"""The Avro schema of a shape, as JSON values. Pure."""

from __future__ import annotations

import math
from typing import Any

from logeion.wire.errors import ConfigError

from .avro_from_objects import build_encoder, logical_to_primitive_converter
from .shapes import NO_DEFAULT, Array, Choice, Enum, Field, Map, Record, Scalar, Shape


class _UnsayableError(Exception):
    """A default that an Avro schema cannot hold."""


def build_avro_schema(shape: Shape, defined: set[str] | None = None) -> Any:
    """The schema. ``defined`` has the names that need no second definition. Raises ConfigError for a wrong default."""
    defined = set() if defined is None else defined
    if isinstance(shape, Enum | Record):
        if shape.avro in defined:
            return shape.avro
        defined.add(shape.avro)
    match shape:
        case Scalar():
            digits = {"precision": shape.precision, "scale": shape.scale} if shape.precision else {}
            return {"type": shape.avro, "logicalType": shape.logical, **digits} if shape.logical else shape.avro
        case Enum():
            default = {} if shape.default is None else {"default": shape.default}
            return {"type": "enum", **_name_and_namespace(shape.avro), "symbols": list(shape.members), **default}
        case Array():
            return {"type": "array", "items": build_avro_schema(shape.item, defined)}
        case Map():
            return {"type": "map", "values": build_avro_schema(shape.item, defined)}
        case Choice():
            return [build_avro_schema(branch, defined) for branch in shape.branches]
        case Record():
            fields = [_field_schema(shape, field, defined) for field in shape.fields]
            return {"type": "record", **_name_and_namespace(shape.avro), "fields": fields}


def _name_and_namespace(full_name: str) -> dict[str, str]:
    namespace, _, name = full_name.rpartition(".")
    return {"name": name, "namespace": namespace} if namespace else {"name": name}


def _field_schema(record: Record, field: Field, defined: set[str]) -> dict[str, Any]:
    schema = {"name": field.name, "type": build_avro_schema(field.shape, defined)}
    if field.default is not NO_DEFAULT:
        try:
            build_encoder(field.shape)(field.default)
            schema["default"] = _default_as_json(field.shape, field.default)
        except (TypeError, ValueError) as cause:
            where = f"{record.kind.__name__}.{field.attribute}"
            raise ConfigError(f"the default of {where} does not fit the field's type: {cause}") from None
        except _UnsayableError:
            pass  # the class still applies its default when it reads
    return schema | ({"aliases": list(field.aliases)} if field.aliases else {})


def _default_as_json(shape: Shape, value: Any) -> Any:
    match shape:
        case Scalar():
            plain: Any = (
                logical_to_primitive_converter(shape)(value)
                if shape.logical
                else str(value)
                if shape.is_text
                else value
            )
            if shape.avro == "double" and not math.isfinite(plain):
                raise _UnsayableError
            return bytes(plain).decode("latin-1") if shape.avro == "bytes" else plain
        case Enum():
            return next(symbol for symbol, member in shape.members.items() if member is shape.kind(value))
        case Array():
            items = [_default_as_json(shape.item, item) for item in value]
            # The order of a set differs from run to run.
            return sorted(items, key=repr) if isinstance(value, set | frozenset) else items
        case Map():
            return {key: _default_as_json(shape.item, item) for key, item in value.items()}
        case Choice():
            if shape.branch_index_for(value) != 0:
                raise _UnsayableError
            return _default_as_json(shape.branches[0], value)
        case Record():
            return {
                field.name: _default_as_json(field.shape, getattr(value, field.attribute)) for field in shape.fields
            }

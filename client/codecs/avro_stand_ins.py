"""The shape of a class of which only the Avro schema is at hand. It can rewrite payloads, but not read them. Pure."""

from __future__ import annotations

from logeion.schemas.avro.types import Type

from .shapes import NO_DEFAULT, Array, Branch, Choice, Enum, Field, Map, Record, Scalar, Shape


def shape_of_own_schema(own: Type) -> Shape:
    """``own`` is a schema that ``build_avro_schema`` has made."""
    records: dict[Type, Record] = {}

    def build_shape(part: Type) -> Shape:
        return Choice([*map(build_branch, part.inner)]) if part.kind == "union" else build_branch(part)

    def build_branch(part: Type) -> Branch:
        notes = part.properties
        kind = type(part.short_name or notes.get("logicalType", part.kind), (), {})  # errors show its name
        match part.kind:
            case "array":
                return Array(kind, build_shape(part.inner[0]))
            case "map":
                return Map(build_shape(part.inner[0]))
            case "enum":
                return Enum(kind, part.name, dict.fromkeys(part.symbols, NO_DEFAULT), None)
            case "record":
                if part not in records:
                    records[part] = record = Record(kind, part.name, dict, [])
                    for name, field in part.fields.items():
                        record.fields.append(
                            Field(name, name, build_shape(field.type), NO_DEFAULT, True, field.aliases)
                        )
                return records[part]
        return Scalar(kind, part.kind, notes.get("logicalType", ""), notes.get("precision", 0), notes.get("scale", 0))

    return build_shape(own)

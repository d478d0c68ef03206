"""The columns of a registered schema, for the JSON that ``Schema.decode`` gives. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, cast

from logeion.schemas import Schema
from logeion.schemas.avro.logical import build_logical_formatter
from logeion.schemas.avro.types import Type, is_ambiguous_union

from . import kinds
from .kinds import JSON, NULL, Kind, Path, collection_column_type, merge_column_types

if TYPE_CHECKING:
    from logeion.schemas.avro.schema import AvroSchema
    from logeion.schemas.json_schema.nodes import Node
    from logeion.schemas.json_schema.schema import JsonSchema
    from logeion.schemas.protobuf.schema import ProtobufSchema


def _index_kinds_by_name(*rows: tuple[Kind, str]) -> dict[str, Kind]:
    return {name: kind for kind, names in rows for name in names.split()}


AVRO_KINDS: dict[str, Kind] = _index_kinds_by_name(
    (NULL, "null"),
    (kinds.BOOL, "boolean"),
    (kinds.INT, "int long"),
    (kinds.FLOAT, "float double"),
    (kinds.TEXT, "string enum uuid"),
    (kinds.BYTES, "bytes fixed"),
    (kinds.DATE, "date"),
    (kinds.TIME, "time-millis time-micros"),
    (kinds.MOMENT, "timestamp-millis timestamp-micros"),
    (kinds.LOCAL_MOMENT, "local-timestamp-millis local-timestamp-micros"),
)
_JSON_KINDS = _index_kinds_by_name(
    (NULL, "null"), (kinds.BOOL, "boolean"), (kinds.INT, "integer"), (kinds.FLOAT, "number")
)
_JSON_FORMATS = {"date-time": kinds.MOMENT, "date": kinds.DATE}
_JSON_TYPES = {type(None): "null", bool: "boolean", int: "integer", float: "number", str: "string", list: "array"}
_PROTOBUF_KINDS = _index_kinds_by_name(
    (kinds.BOOL, "bool"),
    (kinds.INT, "int32 int64 sint32 sint64 sfixed32 sfixed64 uint32 fixed32"),
    (kinds.UINT, "uint64 fixed64"),
    (kinds.FLOAT, "float double"),
    (kinds.TEXT, "string enum google.protobuf.Duration google.protobuf.FieldMask"),
    (kinds.BASE64, "bytes"),
    (kinds.MOMENT, "google.protobuf.Timestamp"),
    (JSON, "google.protobuf.Any google.protobuf.Struct google.protobuf.Value google.protobuf.ListValue"),
)


def column_type_of_schema(schema: Schema, indexes: tuple[int, ...] | None = None, payload: bytes | None = None) -> Kind:
    """``indexes`` lead to a Protobuf message. Without them, each message counts that is no part of another one.

    Raises SchemaError.
    """
    if schema.format == "AVRO":
        return _kind_of_avro_type(cast("AvroSchema", schema).root, Path())
    if schema.format == "JSON":
        return _kind_of_json_schema([cast("JsonSchema", schema).root], Path())
    file = cast("ProtobufSchema", schema)
    if indexes is not None:
        return column_type_of_protobuf(file.message_descriptor(indexes, payload), Path())
    messages = [file.message_descriptor(path) for path in file.record_index_paths()]
    parts = {name for message in messages for name in _referenced_message_names(message) if name != message.full_name}
    outermost = [message for message in messages if message.containing_type is None and message.full_name not in parts]
    path = Path()
    return merge_column_types(column_type_of_protobuf(message, path) for message in outermost or messages[:1])


def _kind_of_avro_type(node: Type, path: Path) -> Kind:
    if node.kind == "union":
        branches = {
            branch.branch_name: _kind_of_avro_type(branch, path) for branch in node.inner if branch.kind != "null"
        }
        return Kind("struct", branches) if is_ambiguous_union(node) else merge_column_types(branches.values())
    if (inner := path.descend_into(node)) is None:
        return JSON
    if node.kind == "record":
        return Kind("struct", {name: _kind_of_avro_type(field.type, inner) for name, field in node.fields.items()})
    if node.kind in ("array", "map"):
        return collection_column_type(
            "list" if node.kind == "array" else "map", _kind_of_avro_type(node.inner[0], inner)
        )
    if build_logical_formatter(node) is None:
        return AVRO_KINDS[node.kind]  # it has no logical type, or one that is not valid here
    if node.properties["logicalType"] == "decimal":
        return kinds.decimal_column_type(node.properties["precision"], node.properties.get("scale", 0))
    return AVRO_KINDS[node.properties["logicalType"]]


def _kind_of_json_schema(nodes: list[Node], path: Path) -> Kind:
    """The type of the values that fit all of these nodes."""
    if (inner := path.descend_into(nodes)) is None:
        return JSON
    parts = list(dict.fromkeys(nodes))
    for part in parts:  # grows meanwhile
        parts += [more for more in part.keywords.get("allOf", ()) if more not in parts]

    def keyword_values(keyword: str) -> list[Any]:
        return [part.keywords[keyword] for part in parts if keyword in part.keywords]

    if [] in keyword_values("enum"):
        return NULL
    listed = [[_JSON_TYPES.get(type(value), "object") for value in values] for values in keyword_values("enum")]
    names = next(iter(keyword_values("type") + listed), ["object"] if keyword_values("properties") else [])
    options = [
        _kind_of_json_schema([option], inner)
        for options in keyword_values("anyOf") + keyword_values("oneOf")
        for option in options
    ]
    found = []
    for name in names:
        if name == "string":
            found.append(next((_JSON_FORMATS[p.format] for p in parts if p.format in _JSON_FORMATS), kinds.TEXT))
        elif name == "array":
            items = [] if keyword_values("prefixItems") else keyword_values("items")
            found.append(collection_column_type("list", _kind_of_json_schema(items, inner)) if items else JSON)
        elif name != "object":
            found.append(_JSON_KINDS[name])
        elif fields := [field for properties in keyword_values("properties") for field in properties]:
            of_field = {
                field: [each[field] for each in keyword_values("properties") if field in each] for field in fields
            }
            found.append(Kind("struct", {field: _kind_of_json_schema(some, inner) for field, some in of_field.items()}))
        elif not any(option.name == "struct" for option in options):
            item = (
                JSON
                if keyword_values("patternProperties")
                else _kind_of_json_schema(keyword_values("additionalProperties"), inner)
            )
            found.append(JSON if item in (JSON, NULL) else collection_column_type("map", item))
    # Beside a type, the options only restrict the values. But they may name further fields.
    found += [option for option in options if not names or option.name == "struct"]
    return merge_column_types(found) if found else JSON


def column_type_of_protobuf(message: Any, path: Path) -> Kind:
    """The type of a Protobuf message, by its descriptor."""
    if message.full_name in _PROTOBUF_KINDS:
        return _PROTOBUF_KINDS[message.full_name]
    if message.file.name == "google/protobuf/wrappers.proto":
        return _kind_of_protobuf_field(message.fields[0], path)
    if (inner := path.descend_into(message.full_name)) is None:
        return JSON
    return Kind("struct", {field.name: _kind_of_protobuf_field(field, inner) for field in message.fields})


def _kind_of_protobuf_field(field: Any, path: Path) -> Kind:
    from logeion.schemas.protobuf.messages import field_type_name

    message = field.message_type
    if message is not None and message.GetOptions().map_entry:
        return collection_column_type("map", _kind_of_protobuf_field(message.fields_by_name["value"], path))
    path.descend_into(field)  # counts the column
    kind = _PROTOBUF_KINDS[field_type_name(field)] if message is None else column_type_of_protobuf(message, path)
    # The library's old releases have only ``label``, and the new ones only ``is_repeated``.
    repeated = field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED
    return collection_column_type("list", kind) if repeated else kind


def _referenced_message_names(message: Any) -> Iterator[str]:
    for inner in (field.message_type for field in message.fields if field.message_type is not None):
        yield from _referenced_message_names(inner) if inner.GetOptions().map_entry else [inner.full_name]

"""Takes the types of a CSV file's columns from a subject's schema. Pure."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Any, cast

import click

from logeion.cli.records.csv_items import Convert, as_json, cell_to_key_bytes
from logeion.csv import Options
from logeion.csv.options import CellType, normalize_column_name
from logeion.schemas.errors import PayloadError

if TYPE_CHECKING:
    from logeion.cli.records.encoding import Subject
    from logeion.client.frames.kinds import Kind
    from logeion.schemas.avro.schema import AvroSchema

# By the name of a data frame's kind of column. Other kinds, such as bytes, are written as text.
TYPES: dict[str, CellType] = {
    **dict.fromkeys(("int", "uint"), "integer"),
    **dict.fromkeys(("float", "decimal"), "number"),
    **dict.fromkeys(("struct", "list", "map", "json"), "json"),
    "bool": "boolean",
    "date": "date",
    "time": "time",
    "moment": "timestamp",
    "local moment": "datetime",
}


def apply_subject_schemas(
    options: Options, values: Subject | None, keys: Subject | None
) -> tuple[Options, Convert, Convert]:
    """The options with the schemas' types, and the functions that make values and keys. ``--type`` counts first."""
    value: Convert = as_json
    key: Convert = cell_to_key_bytes
    if values is not None:
        kind = _subject_data_type(values)
        if kind.name not in ("struct", "map", "json"):
            raise click.UsageError(f"a row needs a --subject with fields, but this one is a {kind.name}")
        fields = {name: TYPES.get(part.name, "text") for name, part in kind.parts.items() if name}
        spelt = {normalize_column_name(name): name for name in fields} | {name: name for name in fields}
        given = {
            spelt.get(name) or spelt.get(normalize_column_name(name), name): type_
            for name, type_ in options.types.items()
        }
        optional = fields.keys() - given.keys() - {options.key_column}
        options = dataclasses.replace(options, types=fields | given, optional=optional)
        value = _make_value_encoder(values)
    if keys is not None and (column := options.key_column) is not None:
        kind, field = _subject_data_type(keys), None
        if kind.name == "struct" and len(kind.parts) == 1:
            [(field, kind)] = kind.parts.items()
        if normalize_column_name(column) not in map(normalize_column_name, options.types):
            options = dataclasses.replace(options, types={**options.types, column: TYPES.get(kind.name, "text")})
        key = _make_key_encoder(keys, field, column)
    return options, value, key


def _subject_data_type(subject: Subject) -> Kind:
    from logeion.client.frames.of_schemas import column_type_of_schema

    return column_type_of_schema(subject.schema, subject.indexes)


def _make_value_encoder(subject: Subject) -> Convert:
    """An empty cell becomes null where the schema allows that. JSON Schema may allow only a missing field instead."""
    nullable = set()
    if subject.schema.format == "AVRO":
        fields = cast("AvroSchema", subject.schema).root.fields
        nullable = {
            name
            for name, field in fields.items()
            if field.type.kind == "union" and any(branch.kind == "null" for branch in field.type.inner)
        }

    def encode_row(cells: dict[str, Any]) -> bytes | None:
        if nullable and "" in cells.values():
            cells = {name: None if cell == "" and name in nullable else cell for name, cell in cells.items()}
        try:
            return subject.encode_cells(cells)
        except PayloadError:
            if subject.schema.format != "JSON" or None not in cells.values():
                raise
        return subject.encode_cells({name: cell for name, cell in cells.items() if cell is not None})

    return encode_row


def _make_key_encoder(subject: Subject, field: str | None, column: str) -> Convert:
    def encode_key(cell: Any) -> bytes | None:
        try:
            return subject.encode_cells(cell if field is None else {field: cell})
        except ValueError as cause:
            raise ValueError(f"column {column!r} does not fit --key-subject: {cause}") from None

    return encode_key

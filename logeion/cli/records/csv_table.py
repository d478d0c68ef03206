"""How ``consume -o csv`` prints records: a column for each field of their JSON values. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from itertools import repeat
from typing import Any

import msgspec

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import escape_control_chars
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import Decoded
from logeion.csv import Writer
from logeion.csv.options import format_cell_preview, normalize_column_name
from logeion.csv.writer import Number
from logeion.wire.records import Record

_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_text = msgspec.json.Decoder(str | None).decode
_texts = msgspec.json.Decoder(list[str | None]).decode
_encode = msgspec.json.Encoder().encode
_NUMBER = re.compile(r"-?[0-9]+\.[0-9]+(?:[eE][-+]?[0-9]+)?")
# An empty cell takes far more memory than its one byte of output, and records with differing fields give millions.
# So rows are written in pieces. Each column of a piece costs some calls, which a few rows would not repay.
PIECE_CELLS, PIECE_ROWS_MIN = 8_000, 32

Row = dict[str, Any]
"""The JSON of each field in valid UTF-8, as bytes or as a ``msgspec.Raw``."""


class CsvTable:
    """Without ``columns``, the first records give the header. A later record with another field is an error."""

    def __init__(
        self,
        key_column: str | None,
        columns: Sequence[str],
        separator: str,
        bom: bool,
        terminal: bool,
        note: Callable[[str], None],
        *,
        decimal: str | None = None,
        null: str = "",
        guard: bool = True,
    ) -> None:
        self._key_column = key_column
        self._chosen = columns
        self._columns: dict[str, None] = {}
        self._writer = Writer(separator, guard=guard, null=null, decimal=decimal or ".")
        self._decimal = decimal
        self._may_need_commas = decimal == "," or (decimal is None and separator == ";")
        self._start = "\ufeff" if bom else ""
        self._terminal = terminal
        self._note = note
        self._noted: set[str] = set()

    def format_records(self, tp: TopicPartition, records: Sequence[Record]) -> bytes:
        """The rows of these records, after the header if they are the first. Raises CliError."""
        if (empty := next((record for record in records if record.value is None), None)) is not None:
            self._warn_once("records without a value are left out, such as {}; -o json shows them", _locate(tp, empty))
            records = [record for record in records if record.value is not None]
        if not records:
            return b""
        rows = self._records_to_rows(tp, records)
        text = "" if self._columns else self._start + self._build_header(rows)
        if not self._chosen:
            self._check_header_has_fields(tp, records, rows)
        step = max(PIECE_ROWS_MIN, PIECE_CELLS // len(self._columns))
        text += "".join([self._format_rows(rows[at : at + step]) for at in range(0, len(rows), step)])
        if self._writer.guarded is not None:
            self._warn_once(
                "text such as {} gets an apostrophe, so that no spreadsheet computes it; "
                "for a database or a program, add --no-formula-guard",
                format_cell_preview(self._writer.guarded),
            )
        return (escape_control_chars(text) if self._terminal else text).encode()

    def _format_rows(self, rows: list[Row]) -> str:
        width = len(self._columns)
        cells: list[str | None] = [None] * (width * len(rows))
        for place, name in enumerate(self._columns):
            column = list(map(dict.get, rows, repeat(name), repeat(b"null")))
            cells[place::width] = _column_to_cells(column, marks_numbers=self._may_need_commas)
        if self._may_need_commas:
            self._warn_of_decimal_points(cells)
        return self._writer.format_rows(cells, width)

    def _check_header_has_fields(self, tp: TopicPartition, records: Sequence[Record], rows: list[Row]) -> None:
        if not (lacking := set[str]().union(*rows).difference(self._columns)):
            return
        record, row = next(pair for pair in zip(records, rows, strict=True) if not lacking.isdisjoint(pair[1]))
        names = Writer(guard=False).line(self._columns | row).rstrip("\n")
        raise CliError(
            f"{_locate(tp, record)} has the field {next(name for name in row if name in lacking)!r}, "
            "which the header lacks: the output is incomplete",
            f"name the columns: --columns {shlex.quote(names)}",
        )

    def _warn_once(self, text: str, example: str) -> None:
        if text not in self._noted:
            self._noted.add(text)
            self._note("note: " + text.format(example))

    def _warn_of_decimal_points(self, cells: list[str | None]) -> None:
        if self._decimal is None:
            numbers: Iterator[str] = (cell for cell in cells if isinstance(cell, Number))
            if example := next(filter(_NUMBER.fullmatch, numbers), None):
                self._warn_once("where decimal commas are usual, a spreadsheet misreads {}; add --decimal ,", example)
        else:
            texts = (cell for cell in cells if cell and "." in cell and not isinstance(cell, Number))
            if example := next(filter(_NUMBER.fullmatch, texts), None):
                self._warn_once(
                    "text such as {} keeps its point; import its column as text", format_cell_preview(example)
                )

    def _build_header(self, rows: list[Row]) -> str:
        found = dict.fromkeys(name for row in rows for name in row)
        for name in self._chosen:
            if name not in found and name != self._key_column:
                near = [
                    field
                    for field in found
                    if normalize_column_name(field)
                    in (normalize_column_name(name), normalize_column_name(name.split(".")[0]))
                ]
                have = ", ".join(map(format_cell_preview, near or list(found)[:30])) or "no field"
                self._note(f"note: column {name!r} is empty in the first records, which have {have}")
        names = list(self._chosen or found or ["value"])
        if self._key_column is not None and self._key_column not in names:
            names.insert(0, self._key_column)
        self._columns = dict.fromkeys(names)
        return self._writer.line(self._columns)

    def _records_to_rows(self, tp: TopicPartition, records: Sequence[Record]) -> list[Row]:
        rows = []
        for record in records:
            try:
                row = _value_to_row(record)
                rows.append(row if self._key_column is None else _with_key(row, self._key_column, tp, record))
            except UnicodeError:
                raise CliError(
                    f"{_locate(tp, record)} is not UTF-8 text: the output is incomplete", "-o json keeps all bytes"
                ) from None
        return rows


def _value_to_row(record: Record) -> Row:
    """The fields of an object. Any other value is the one field "value". Raises UnicodeError."""
    value = record.value or b""
    try:
        row: Row = _fields(value)
    except msgspec.DecodeError, RecursionError:
        is_json = type(record) is Decoded and record.value_schema_id is not None
        return {"value": value if is_json or _NUMBER.fullmatch(text := value.decode()) else _encode(text)}
    if not value.isascii():
        b",".join(row.values()).decode()  # only here can the error name the record
    if type(record) is Decoded:
        for name in record.decimals:
            if name in row and _NUMBER.fullmatch(digits := str(row[name], "utf-8").strip('"')):
                row[name] = digits.encode()
    return row


def _with_key(row: Row, column: str, tp: TopicPartition, record: Record) -> Row:
    """The row with the record's key in this column. Raises UnicodeError, CliError."""
    if type(record) is Decoded and record.key_schema_id is not None:
        key_json = record.key
    else:
        key_json = _encode(None if record.key is None else record.key.decode())
    if column not in row:
        return {column: key_json, **row}
    key, field = _json_to_cells([b'""' if record.key is None else key_json, row[column]], marks_numbers=False)
    if (field or "") != (key or ""):
        raise CliError(
            f"{_locate(tp, record)} has the key {key!r}, but another value in its field {column!r}",
            "give --key-column a name that no field has",
        )
    return row


def _column_to_cells(column: list[Any], *, marks_numbers: bool) -> list[str | None]:
    """As ``_json_to_cells``. A column that has only strings and null takes one call."""
    try:
        return _texts(b"[%b]" % b",".join(column))
    except msgspec.DecodeError:  # another type, or digits such as 01.5, which are no JSON
        return _json_to_cells(column, marks_numbers=marks_numbers)


def _json_to_cells(parts: list[Any], *, marks_numbers: bool) -> list[str | None]:
    """A string's text, None for null, and else the JSON as it is: a number keeps its digits."""
    return [
        _text(json) if json[0] in '"n' else Number(json) if marks_numbers and json[-1].isdigit() else json
        for json in b"\0".join(parts).decode().split("\0")  # no JSON holds the byte 0
    ]


def _locate(tp: TopicPartition, record: Record) -> str:
    return f"offset {record.offset} of {tp.topic}[{tp.partition}]"

"""How ``consume -o csv`` prints records: a column for each field of their JSON values. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence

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
_text = msgspec.json.Decoder(str).decode
_NUMBER = re.compile(r"-?[0-9]+\.[0-9]+(?:[eE][-+]?[0-9]+)?")

Cells = dict[str, str | None]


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

    def format_records(self, tp: TopicPartition, records: Sequence[Record | Decoded]) -> bytes:
        """The rows of these records, after the header if they are the first. Raises CliError."""
        rows = []
        for record in records:
            raw = record.record if isinstance(record, Decoded) else record
            where = f"offset {raw.offset} of {tp.topic}[{tp.partition}]"
            if raw.value is not None:
                rows.append((where, self._record_to_row(record, where)))
            else:
                self._warn_once("records without a value are left out, such as {}; -o json shows them", where)
        lines = []
        if rows and not self._columns:
            lines.append(self._start + self._build_header([row for _, row in rows]))
        for where, row in rows:
            if not self._chosen and not row.keys() <= self._columns.keys():
                names = Writer(guard=False).line(self._columns | row).rstrip("\n")
                raise CliError(
                    f"{where} has the field {next(name for name in row if name not in self._columns)!r}, "
                    "which the header lacks: the output is incomplete",
                    f"name the columns: --columns {shlex.quote(names)}",
                )
            cells = [row.get(name) for name in self._columns]
            if self._may_need_commas:
                self._warn_of_decimal_points(cells)
            lines.append(self._writer.line(cells))
        if self._writer.guarded is not None:
            self._warn_once(
                "text such as {} gets an apostrophe, so that no spreadsheet computes it; "
                "for a database or a program, add --no-formula-guard",
                format_cell_preview(self._writer.guarded),
            )
        text = "".join(lines)
        return (escape_control_chars(text) if self._terminal else text).encode()

    def _warn_once(self, text: str, example: str) -> None:
        if text not in self._noted:
            self._noted.add(text)
            self._note("note: " + text.format(example))

    def _warn_of_decimal_points(self, cells: list[str | None]) -> None:
        for cell in filter(_NUMBER.fullmatch, filter(None, cells)):
            if self._decimal is None and isinstance(cell, Number):
                self._warn_once("where decimal commas are usual, a spreadsheet misreads {}; add --decimal ,", cell)
            elif self._decimal is not None and not isinstance(cell, Number):
                self._warn_once("text such as {} keeps its point; import its column as text", format_cell_preview(cell))

    def _build_header(self, rows: list[Cells]) -> str:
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

    def _record_to_row(self, record: Record | Decoded, where: str) -> Cells:
        decoded, decimals = record[1:] if isinstance(record, Decoded) else ({}, ())
        record = record.to_json_text_record() if isinstance(record, Decoded) else record
        try:
            row = _value_to_cells(record.value or b"", "value" in decoded)
            for name in decimals:
                if _NUMBER.fullmatch(digits := row.get(name) or ""):
                    row[name] = Number(digits)
            if self._key_column is None:
                return row
            key = _json_to_cell(record.key or b"") if "key" in decoded else (record.key or b"").decode()
        except UnicodeError:
            raise CliError(f"{where} is not UTF-8 text: the output is incomplete", "-o json keeps all bytes") from None
        if (row.get(self._key_column, key) or "") != (key or ""):
            raise CliError(
                f"{where} has the key {key!r}, but another value in its field {self._key_column!r}",
                "give --key-column a name that no field has",
            )
        return row if self._key_column in row else {self._key_column: None if record.key is None else key, **row}


def _value_to_cells(value: bytes, is_json: bool) -> Cells:
    """The fields of an object. Any other value is the one cell "value"."""
    try:
        return {name: _json_to_cell(bytes(part)) for name, part in _fields(value).items()}
    except msgspec.DecodeError, RecursionError:
        if is_json:
            return {"value": _json_to_cell(value)}
        return {"value": Number(text) if _NUMBER.fullmatch(text := value.decode()) else text}


def _json_to_cell(json: bytes) -> str | None:
    """A string's text, None for null, and else the JSON as it is: a number keeps its digits."""
    if json.startswith(b'"'):
        return _text(json)
    return None if json == b"null" else Number(json.decode()) if json[-1:].isdigit() else json.decode()

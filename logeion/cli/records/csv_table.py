"""How ``consume -o csv`` prints records: a column for each field of their JSON values. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence

import msgspec

from logeion.cli.kit.common import CliError
from logeion.cli.kit.terminal import harmless
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import Decoded
from logeion.csv import Writer
from logeion.wire.records import Record

_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_text = msgspec.json.Decoder(str).decode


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
    ) -> None:
        self._key_column = key_column
        self._chosen = columns
        self._columns: dict[str, None] = {}
        self._writer = Writer(separator)
        self._start = "\ufeff" if bom else ""
        self._terminal = terminal
        self._note: Callable[[str], None] | None = note

    def lines(self, tp: TopicPartition, records: Sequence[Record | Decoded]) -> bytes:
        """The rows of these records, after the header if they are the first. Raises CliError."""
        rows = []
        for record in records:
            raw = record.record if isinstance(record, Decoded) else record
            where = f"offset {raw.offset} of {tp.topic}[{tp.partition}]"
            if raw.value is not None:
                rows.append((where, self._row(record, where)))
            elif self._note is not None:
                self._note(f"note: records without a value are left out, such as {where}; -o json shows them")
                self._note = None
        lines = []
        if rows and not self._columns:
            lines.append(self._start + self._header([row for _, row in rows]))
        for where, row in rows:
            if not self._chosen and not row.keys() <= self._columns.keys():
                names = Writer().line(self._columns | row).rstrip("\n")
                raise CliError(
                    f"{where} has the field {next(name for name in row if name not in self._columns)!r}, "
                    "which the header lacks: the output is incomplete",
                    f"name the columns: --columns {shlex.quote(names)}",
                )
            lines.append(self._writer.line([row.get(name, "") for name in self._columns]))
        text = "".join(lines)
        return (harmless(text) if self._terminal else text).encode()

    def _header(self, rows: list[dict[str, str]]) -> str:
        found = dict.fromkeys(name for row in rows for name in row)
        names = list(self._chosen or found or ["value"])
        if self._key_column is not None and self._key_column not in names:
            names.insert(0, self._key_column)
        self._columns = dict.fromkeys(names)
        return self._writer.line(self._columns)

    def _row(self, record: Record | Decoded, where: str) -> dict[str, str]:
        decoded = record.parts if isinstance(record, Decoded) else {}
        record = record.as_text() if isinstance(record, Decoded) else record
        try:
            row = _cells(record.value or b"", "value" in decoded)
            if self._key_column is None:
                return row
            key = _cell(record.key or b"") if "key" in decoded else (record.key or b"").decode()
        except UnicodeError:
            raise CliError(f"{where} is not UTF-8 text: the output is incomplete", "-o json keeps all bytes") from None
        if row.get(self._key_column, key) != key:
            raise CliError(
                f"{where} has the key {key!r}, but another value in its field {self._key_column!r}",
                "give --key-column a name that no field has",
            )
        return row if self._key_column in row else {self._key_column: key} | row


def _cells(value: bytes, is_json: bool) -> dict[str, str]:
    """The fields of an object. Any other value is the one cell "value"."""
    try:
        return {name: _cell(bytes(part)) for name, part in _fields(value).items()}
    except (msgspec.DecodeError, RecursionError):
        return {"value": _cell(value) if is_json else value.decode()}


def _cell(json: bytes) -> str:
    """A string's text, nothing for null, and else the JSON as it is: a number keeps its digits."""
    return _text(json) if json.startswith(b'"') else "" if json == b"null" else json.decode()

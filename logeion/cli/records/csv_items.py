"""Turns the rows of CSV files into records. Pure: it is given what was read."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, repeat
from operator import length_hint
from typing import Any, NamedTuple

import msgspec

from logeion.cli.records.items import BadLineError, Form
from logeion.cli.records.record_json import Item
from logeion.csv import CsvError, Options, Reader, Row
from logeion.csv.reader import format_row_location
from logeion.schemas.errors import PayloadError

BY_SCHEMA = (
    "compare the columns with `logeion schema show SUBJECT`; --skip-column NAME leaves one out, "
    "and --header-row N --columns A,B,… renames them"
)
# How many rows are encoded together. The producer gets no turn meanwhile.
ROWS_TOGETHER = 200
# Large rows come in fewer: this many bytes and cells are enough. A cell takes memory even if it encodes to nothing.
SIZE_TOGETHER = 64 * 1024
# Makes a key or a value. Raises ValueError.
Convert = Callable[[Any], bytes | None]
# A number keeps all its digits.
as_json: Callable[[Any], bytes] = msgspec.json.Encoder(decimal_format="number").encode


def cell_to_key_bytes(value: Any) -> bytes:
    """A cell's value as a key: its JSON, without the quotes of a text or a date."""
    if isinstance(value, str):
        return value.encode()
    return as_json(value) if isinstance(value, msgspec.Raw) else as_json(value).strip(b'"')


class EncodedRows(NamedTuple):
    """Some rows of a file, with ``Row.number`` and ``Row.line`` of each. Without a key column there are no ``keys``."""

    values: Sequence[bytes | None] = ()
    keys: Sequence[bytes | None] = ()
    numbers: Sequence[int] = ()
    lines: Sequence[int] = ()


class RowItems(ABC):
    """The records of the encoded rows of several files. Messages name a file by ``names`` ("": stdin)."""

    def __init__(self, names: Sequence[str], form: Form) -> None:
        self.notes: list[str] = []
        self._names = names
        self._form = form
        self._file = 0
        self._encoded = EncodedRows([None], (), [0], [0])  # the place before the first row
        self._unreturned: Iterator[bytes | None] = iter(())

    @property
    def input_location(self) -> str:
        """The place, for messages, of the row that was returned last."""
        at = self._last_returned
        return self._prefix_file_name(format_row_location(self._encoded.numbers[at], self._encoded.lines[at]))

    def parse_chunk(self, data: bytes) -> Iterator[Item]:
        """The records in the next part of a file. An empty part ends the file. Raises BadLineError."""
        form = self._form
        common = repeat(list(form.headers) or ()), repeat(form.partition), repeat(None)
        for encoded in self.encode_chunk(data):
            self._encoded, self._unreturned = encoded, iter(encoded.values)
            fields = zip(self._unreturned, encoded.keys or repeat(form.key), *common, strict=False)
            yield from map(tuple.__new__, repeat(Item), fields)  # Item(…) takes twice as long

    @abstractmethod
    def encode_chunk(self, data: bytes) -> Iterator[EncodedRows]:
        """The rows of ``parse_chunk``, many at a time. It raises BadLineError after the rows before the bad one."""

    @property
    def _last_returned(self) -> int:
        return len(self._encoded.values) - length_hint(self._unreturned) - 1

    def _prefix_file_name(self, text: str) -> str:
        return f"{name}: {text}" if (name := self._names[self._file]) else text


class CsvItems(RowItems):
    """Reads and encodes the rows of files, each with its own header."""

    def __init__(self, names: Sequence[str], form: Form, options: Options, value: Convert, key: Convert) -> None:
        super().__init__(names, form)
        self.settings: list[dict[str, Any]] = []  # how each file was read
        self._options = options
        self._value, self._key = value, key
        self._reader = Reader(options)
        self._rows: list[Row] = []  # those that were encoded last

    def last_row_unencoded(self) -> tuple[bytes | None, bytes]:
        """The key and value of the row that was returned last, before a schema has encoded them."""
        row = self._rows[self._last_returned]
        return self._form.key if row.key is None else cell_to_key_bytes(row.key), as_json(row.cells)

    def encode_chunk(self, data: bytes) -> Iterator[EncodedRows]:
        rows, ended = self._reader.feed(data), True
        try:
            for first in rows:
                self._take_notes()
                yield from self._encode_next_rows(chain([first], rows))
            self._take_notes()
            ended = not data
        except CsvError as error:
            self._take_notes()
            raise BadLineError(self._prefix_file_name(error.problem), error.hint) from None
        finally:
            if ended:
                self.settings.append({"file": self._names[self._file], **self._reader.settings()})
        if not data:
            self._file += 1
            self._reader = Reader(self._options)

    def _encode_next_rows(self, rows: Iterable[Row]) -> Iterator[EncodedRows]:
        """Reads no further than a bad row. Yields the rows before it, and then raises CsvError or BadLineError."""
        values: list[bytes | None] = []
        keys: list[bytes | None] = []
        error: ValueError | None = None
        self._rows, size = [], 0
        try:
            for row in rows:
                if row.key is not None:
                    keys.append(self._key(row.key))
                values.append(value := self._value(row.cells))
                self._rows.append(row)
                size += len(value or b"") + len(row.cells)
                if len(values) == ROWS_TOGETHER or size > SIZE_TOGETHER:
                    break
        except CsvError as cause:
            error = cause
        except ValueError as cause:
            hint = BY_SCHEMA if isinstance(cause, PayloadError) else "correct the row"
            error = BadLineError(f"{self._prefix_file_name(row.where)}: {cause}", hint)
        if values:
            _, _, numbers, lines = zip(*self._rows, strict=True)
            yield EncodedRows(values, keys, numbers, lines)
        if error is not None:
            raise error

    def _take_notes(self) -> None:
        self.notes.extend(map(self._prefix_file_name, self._reader.notes))
        self._reader.notes.clear()

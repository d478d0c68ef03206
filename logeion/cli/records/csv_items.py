"""Turns the rows of CSV files into records. Pure: it is given what was read."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from logeion.cli.records.items import BadLineError, Form
from logeion.cli.records.record_json import Item
from logeion.csv import CsvError, Options, Reader, Row
from logeion.schemas.errors import PayloadError

BY_SCHEMA = (
    "compare the columns with `logeion schema show SUBJECT`; --skip-column NAME leaves one out, "
    "and --header-row N --columns A,B,… renames them"
)
# Makes a key or a value. Raises ValueError.
Convert = Callable[[Any], bytes | None]
# A number keeps all its digits.
as_json: Callable[[Any], bytes] = msgspec.json.Encoder(decimal_format="number").encode


def cell_to_key_bytes(value: Any) -> bytes:
    """A cell's value as a key: its JSON, without the quotes of a text or a date."""
    if isinstance(value, str):
        return value.encode()
    return as_json(value) if isinstance(value, msgspec.Raw) else as_json(value).strip(b'"')


class CsvItems:
    """The records of several files, each with its own header. Messages name a file by ``names`` ("": stdin)."""

    def __init__(self, names: Sequence[str], form: Form, options: Options, value: Convert, key: Convert) -> None:
        self.notes: list[str] = []
        self.settings: list[dict[str, Any]] = []  # how each file was read
        self._names = list(names)
        self._form = form
        self._options = options
        self._value, self._key = value, key
        self._reader = Reader(options)
        self._row = Row({}, None, 0, 0)

    @property
    def input_location(self) -> str:
        """The place, for messages, of the row that was returned last."""
        return self._prefix_file_name(self._row.where)

    def last_row_unencoded(self) -> tuple[bytes | None, bytes]:
        """The key and value of the row that was returned last, before a schema has encoded them."""
        return self._form.key if self._row.key is None else cell_to_key_bytes(self._row.key), as_json(self._row.cells)

    def parse_chunk(self, data: bytes) -> Iterator[Item]:
        """The records in the next part of a file. An empty part ends the file. Raises BadLineError."""
        key, partition, headers = self._form.key, self._form.partition, list(self._form.headers) or ()
        key_of, value_of, new = self._key, self._value, tuple.__new__  # Item(…) takes twice as long
        ended = True
        try:
            for row in self._reader.feed(data):
                self._row = row
                if row.key is not None:
                    key = key_of(row.key)
                yield new(Item, (value_of(row.cells), key, headers, partition, None))
            ended = not data
        except CsvError as error:
            raise BadLineError(self._prefix_file_name(error.problem), error.hint) from None
        except PayloadError as error:
            raise BadLineError(f"{self.input_location}: {error}", BY_SCHEMA) from None
        except ValueError as error:
            raise BadLineError(f"{self.input_location}: {error}", "correct the row") from None
        finally:
            self.notes += map(self._prefix_file_name, self._reader.notes)
            self._reader.notes.clear()
            if ended:
                self.settings.append({"file": self._names[0], **self._reader.settings()})
        if not data:
            del self._names[0]
            self._reader = Reader(self._options)

    def _prefix_file_name(self, text: str) -> str:
        return f"{self._names[0]}: {text}" if self._names[0] else text

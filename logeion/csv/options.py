"""The reader's options, and its error. Pure."""

from __future__ import annotations

import unicodedata
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import tzinfo
from typing import Literal, get_args

from logeion.transcoding import check_encoding
from logeion.wire.error_base import Portable

CellType = Literal["text", "integer", "number", "boolean", "date", "time", "datetime", "timestamp", "json"]


@dataclass(frozen=True, kw_only=True)
class Options:
    """What a file does not say itself. Errors name these options as flags: ``--date-order`` is ``date_order``.

    Rows count from 1, as in a spreadsheet. A column's name matches in any letter case, and without spaces and
    punctuation.
    """

    types: Mapping[str, CellType] = field(default_factory=dict)
    """The types of columns: text, integer, number (a ``Decimal``), boolean, date, time, datetime, timestamp (a
    ``datetime`` in UTC) or json (a ``msgspec.Raw``). Rows use the names as they are spelt here. Other columns are
    text. An empty cell is None, except in a text column."""
    optional: Collection[str] = ()
    """The columns of ``types`` that the file may lack."""
    key_column: str | None = None
    """The column that gives ``Row.key``. It may have no empty cell."""
    separator: str | None = None
    """The character between cells. Default: a comma, semicolon, tab or ``|``, as the first lines show."""
    encoding: str | None = None
    """The encoding of a file without a byte-order mark. Default: UTF-8 if it is valid, else a guess with a note."""
    decimal: Literal[".", ","] | None = None
    """The decimal mark. Default: as the file's other numbers show."""
    date_order: Literal["dmy", "mdy", "ymd"] | None = None
    """The order of day, month and year. Default: as the file's other dates show."""
    first_year: int | None = None
    """The earliest year that two digits mean: with 1930, ``65`` is 1965 and ``29`` is 2029. Default: 1969."""
    nulls: Collection[str] = ()
    """The words for a missing value, such as ``NULL``. In a text column, a word in quotes stays text."""
    time_zone: tzinfo | None = None
    """The zone of timestamps that name none."""
    header_row: int | None = None
    """The row with the names of the columns. Default: the first row that names them all."""
    columns: Sequence[str] = ()
    """The names of the columns, for a file without a header. With ``header_row``, they replace that row's names."""
    skip_rows: Collection[int] = ()
    """Rows to leave out, such as a row of units."""
    skip_columns: Collection[str] = ()
    """Columns to leave out."""
    totals: Literal["skip", "keep"] | None = None
    """What to do with a row that looks like a total. Default: an error."""
    pad_rows: bool = False
    """Whether a row may lack its last cells."""
    no_quotes: bool = False
    """Whether ``"`` is an ordinary character."""

    def __post_init__(self) -> None:
        """Raises ValueError for a value that an option cannot have."""
        for name, value, allowed in (
            *(("a type", kind, get_args(CellType)) for kind in self.types.values()),
            ("the decimal mark", self.decimal or ".", (".", ",")),
            ("the order of dates", self.date_order or "dmy", ("dmy", "mdy", "ymd")),
            ("totals", self.totals or "skip", ("skip", "keep")),
        ):
            if value not in allowed:
                raise ValueError(f"{name} is one of {', '.join(map(repr, allowed))}, not {value!r}")
        if self.first_year is not None and not 1000 <= self.first_year <= 9900:
            raise ValueError(f"the first year is from 1000 to 9900, not {self.first_year}")
        if isinstance(self.nulls, str):
            raise ValueError(f"nulls is a list of words, such as [{self.nulls!r}]")
        if self.separator is not None:
            check_separator(self.separator)
        check_encoding(self.encoding or "utf-8")


def check_separator(separator: str) -> None:
    """Raises ValueError unless the text can divide cells."""
    if len(separator) != 1 or separator.isalnum() or separator in "\"' \r\n\0":
        raise ValueError(f"the separator is one character such as ';' or a tab, not {separator!r}")


class CsvError(Portable, ValueError):
    """A file that cannot be read, or that can be read in two ways. The message names the row and the column."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(f"{message}; {hint}")
        self.problem: str = message
        """What is wrong, and where."""
        self.hint: str = hint
        """What to do, such as the option that decides."""


def normalize_column_name(name: str) -> str:
    """The form in which names are compared: ``Order No.`` matches ``order_no``."""
    plain = unicodedata.normalize("NFKC", name).casefold()
    return "".join(filter(str.isalnum, plain)) or plain


def format_cell_preview(text: str) -> str:
    """A cell for a message."""
    return repr(text if len(text) <= 60 else text[:60] + "…")

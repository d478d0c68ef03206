"""Writes rows that a spreadsheet does not compute, and that the reader reads back unchanged. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable

from .options import check_separator
from .records import FORMULA

# Without quotes, the reader would drop the spaces, or might take another separator. DuckDB may take "#" for a comment,
# and PostgreSQL takes "\." for the end of the data.
_NEEDS_QUOTES = re.compile(r"\A(?:[\s\ufeff'#]|\\\.\Z|---)|\s\Z|[,;\t|\r\n\0]|  ")
# A plus before a number, as in a phone number, is no formula. Reading still takes an apostrophe from such a cell.
_PLUS_NUMBER = re.compile(r"\+[0-9][0-9.,]*(?:[eE][-+]?[0-9]+)?\Z")


class Number(str):
    """The digits of a number, which get the writer's decimal mark."""

    __slots__ = ()


class Writer:
    """Makes the lines of a CSV file. Text that would be a formula gets an apostrophe, which ``read`` takes away.

    ``guard=False`` leaves such text as it is. ``null`` is written for None, never in quotes. ``decimal`` is the decimal
    mark of cells that are a ``logeion.csv.writer.Number``.
    """

    def __init__(self, separator: str = ",", *, guard: bool = True, null: str = "", decimal: str = ".") -> None:
        check_separator(separator)
        if set(null) & {separator, *'"\r\n'}:
            raise ValueError(f"the word for null must not have the separator, a quote or a line end: {null!r}")
        self._separator, self._guard, self._null, self._decimal = separator, guard, null, decimal
        self.guarded: str | None = None
        """The first cell that has got an apostrophe."""

    def line(self, cells: Iterable[str | None]) -> str:
        """One row, with its line end."""
        safe = [self._escape_formula(cell) if cell else cell for cell in cells]
        if safe == [""]:
            return '""\n'  # many readers skip an empty line
        # Quotes around all cells keep a reader from finding another separator.
        quote_all = any(map(_NEEDS_QUOTES.search, filter(None, safe)))
        return self._separator.join([self._format_cell(cell, quote_all) for cell in safe]) + "\n"

    def _escape_formula(self, cell: str) -> str:
        if not self._guard or not FORMULA.match(cell) or _PLUS_NUMBER.match(cell):
            return cell
        self.guarded = self.guarded or cell
        return "'" + cell

    def _format_cell(self, cell: str | None, quote: bool) -> str:
        if not cell:
            return self._null if cell is None else ""  # PostgreSQL refuses "" in a column of numbers
        if isinstance(cell, Number):
            cell = cell.replace(".", self._decimal)
        if quote or '"' in cell or self._separator in cell or cell == self._null:
            return '"' + cell.replace('"', '""') + '"'
        return cell

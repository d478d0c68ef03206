"""Writes rows that a spreadsheet does not compute, and that the reader reads back unchanged. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import batched

from .options import check_separator
from .records import FORMULA

# Without quotes, the reader would drop the spaces, or might take another separator. DuckDB may take "#" for a comment,
# and PostgreSQL takes "\." for the end of the data.
_START_NEEDS_QUOTES = re.compile(r"[\s\ufeff'#]|\\\.\Z|---")
_SIGNS_NEED_QUOTES = (*",;\t|\r\n", "  ")
# These two search the text of ``_join_cells``. They find the cells that begin with a sign, other than negative numbers,
# and those that follow a cell which ends with a space.
_STARTS_WITH_SIGN = re.compile(r"\0[^\w\0](?!(?<=-)[0-9][0-9.]*\0)")
_FOLLOWS_SPACE = re.compile(r"\0(?<=\s\0)")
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
        row = list(cells)
        return self.format_rows(row, len(row)) if row else "\n"

    def format_rows(self, cells: Sequence[str | None], width: int) -> str:
        """Internal: the lines of many rows. ``cells`` has them one after another, and each has ``width`` cells."""
        written = [cell or "" for cell in cells]
        text = _join_cells(written)
        # Quotes around all cells keep a reader from finding another separator.
        quoted_rows = {place // width for sign in _SIGNS_NEED_QUOTES for place in _find_cells_with(sign, text)}
        quoted_rows.update([(place - 1) // width for place in _find_cells(_FOLLOWS_SPACE, text)])
        for place in _find_cells(_STARTS_WITH_SIGN, text):
            written[place] = self._escape_formula(written[place])
            if _START_NEEDS_QUOTES.match(written[place]):
                quoted_rows.add(place // width)
        if self._decimal != ".":
            written = [cell.replace(".", self._decimal) if isinstance(cell, Number) else cell for cell in written]
            text = _join_cells(written)
        if len(quoted_rows) * width == len(cells):
            quoted: Iterable[int] = range(len(cells))
        else:
            rows = [range(row * width, (row + 1) * width) for row in quoted_rows]
            quoted = self._find_cells_to_quote(written, text).union(*rows)
        for place in quoted:
            if cell := written[place]:  # PostgreSQL refuses "" in a column of numbers
                written[place] = f'"{cell.replace('"', '""')}"'
        if self._null:
            written = [self._null if cell is None else shown for cell, shown in zip(cells, written, strict=True)]
        if width == 1:
            # Many readers skip an empty line.
            written = ['""' if cell == "" else shown for cell, shown in zip(cells, written, strict=True)]
        return "\n".join([*map(self._separator.join, batched(written, width, strict=True)), ""])

    def _escape_formula(self, cell: str) -> str:
        if not self._guard or not FORMULA.match(cell) or _PLUS_NUMBER.match(cell):
            return cell
        self.guarded = self.guarded or cell
        return "'" + cell

    def _find_cells_to_quote(self, cells: list[str], text: str) -> set[int]:
        """The places of the cells that need quotes, also if the rest of their row needs none."""
        like_null = [place for place, cell in enumerate(cells) if cell == self._null] if self._null else []
        return {*like_null, *_find_cells_with('"', text), *_find_cells_with(self._separator, text)}


def _join_cells(cells: list[str]) -> str:
    """Each cell between two NULs. One search of this text is much faster than a search of each cell.

    A cell's own NUL becomes a comma, which needs the same quotes.
    """
    text = "\0".join(cells)
    if text.count("\0") >= len(cells):
        text = "\0".join([cell.replace("\0", ",") for cell in cells])
    return f"\0{text}\0"


def _find_cells_with(sign: str, text: str) -> Iterator[int]:
    """The places of the cells that have this sign, in the text of ``_join_cells``."""
    place, counted = -1, 0
    while (found := text.find(sign, counted)) >= 0:
        place += text.count("\0", counted, counted := text.index("\0", found))
        yield place


def _find_cells(pattern: re.Pattern[str], text: str) -> Iterator[int]:
    """For each match in the text of ``_join_cells``, the place of the cell in which it ends."""
    place, counted = -1, 0
    for found in pattern.finditer(text):
        place += text.count("\0", counted, counted := found.end())
        yield place

"""Splits lines into cells, by Python's ``csv``. Pure."""

from __future__ import annotations

import csv
import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from typing import Literal, NamedTuple

# A spreadsheet computes a cell that begins like this, unless it is a negative number. ``Writer`` puts an apostrophe
# before it. A cell with apostrophes there gets one more, so that reading can always take one away.
FORMULA = re.compile(r"(?!-[0-9][0-9.,]*(?:[eE][-+]?[0-9]+)?\Z)'*(?:[\t\r\n]|\s*[-=+@\uff1d\uff0b\uff0d\uff20])")
_DASHES = re.compile(r"\s*(?:[|+] *)?:?-{2,}:?(?: *[ ,;\t|+]:?-{2,}:?| *[,;\t|+] +:?-{2,}:?)* *[|+]?\s*")
GUARDED = re.compile("'[-=+@]")
# A row with more cells is refused before they take memory.
CELLS_MAX = 250_000
TOO_MANY = f"the row has more than {CELLS_MAX:,} cells"
BOM = "\ufeff"


class Record(NamedTuple):
    """One row of the file. An empty row and a dashed line have no ``cells``."""

    cells: list[str]
    text: str
    lines: int = 1
    error: str = ""
    unguarded: bool = False  # an apostrophe was taken from a cell
    raw: Sequence[str] = ()  # the cells with their spaces, if some may be in quotes

    def quoted_columns(self) -> set[int]:
        """The columns whose cells are in quotes."""
        return set(_find_quoted_columns(self.text, self.raw))

    def looks_like_several_rows(self, separator: str, widths: Collection[int]) -> bool:
        """Whether most of its lines would be whole rows, if quotes were ordinary characters."""
        counts = [line.count(separator) + 1 for line in re.findall(r"[^\r\n]+", self.text)]
        return sum(count > 1 and count in widths for count in counts) >= max(2, 0.8 * len(counts))


class _UnfinishedError(Exception):
    """The lines end within a row, and the file goes on."""


class _LineFeeder:
    """Gives ``csv`` the lines. It raises csv.Error in place of a line that gives its row too many cells."""

    def __init__(self, lines: list[str], separator: str, quotes: bool, last: bool) -> None:
        self.first = self.next = 0  # the row's first line, and the next line
        self._lines, self._separator, self._quotes, self._last = lines, separator, quotes, last
        self._separators = self._allowed = 0

    def __iter__(self) -> _LineFeeder:
        return self

    def __next__(self) -> str:
        if self.next == len(self._lines):
            raise StopIteration if self._last else _UnfinishedError
        line = self._lines[self.next]
        if self.next == self.first:
            line, self._separators, self._allowed = line.removeprefix(BOM), 0, CELLS_MAX
        self.next += 1
        self._separators += line.count(self._separator)
        if self._separators >= self._allowed:
            if not self._quotes or self._has_too_many_separators():
                raise csv.Error(TOO_MANY)
            self._allowed = self._separators + CELLS_MAX
        return line

    def _has_too_many_separators(self) -> bool:
        separator, text = re.escape(self._separator), "".join(self._lines[self.first : self.next])
        parts = re.finditer(rf'(?<![^{separator}" ])"[^"]*"?|({separator})', text)
        return any(islice((part for part in parts if part[1]), CELLS_MAX - 1, None))


def _make_csv_reader(lines: Iterable[str], separator: str, quotes: bool) -> Iterator[list[str]]:
    quoting: Literal[0, 3] = csv.QUOTE_MINIMAL if quotes else csv.QUOTE_NONE
    return csv.reader(lines, delimiter=separator, quoting=quoting, skipinitialspace=True, strict=True)


def is_divider_line(line: str) -> bool:
    """Whether the line only divides rows: dashes, and at most separators between them."""
    return "---" in line and bool(_DASHES.fullmatch(line))


def split_into_records(lines: list[str], separator: str, quotes: bool, last: bool) -> Iterator[Record]:
    """The complete rows. Cells lose the spaces around them, unless they are in quotes. ``last``: the file ends here."""
    source = _LineFeeder(lines, separator, quotes, last)
    reader = _make_csv_reader(source, separator, quotes)
    while (first := source.next) < len(lines):
        source.first = first
        try:
            cells = next(reader)
        except _UnfinishedError:
            return
        except csv.Error as cause:
            yield Record([lines[first].strip()[:1000]], lines[first], source.next - first, str(cause))
            continue
        count = source.next - first
        text = lines[first] if count == 1 else "".join(lines[first : first + count])
        bare, unguarded = [cell.strip() for cell in cells], False
        if quotes and '"' in text and (bare != cells or "'" in text):
            for column in _find_quoted_columns(text, cells):
                cell = cells[column]
                guarded = cell[:1] == "'" and bool(FORMULA.match(cell, 1))
                bare[column], unguarded = cell[guarded:], unguarded or guarded
        bare = bare if any(bare) and not is_divider_line(text) else []
        yield Record(bare, text, count, "", unguarded, cells if quotes and '"' in text else ())


def split_columns_fast(lines: list[str], text: str, separator: str, quotes: bool) -> list[tuple[str, ...]] | None:
    """The cells of ``split_into_records`` by column, much faster. ``text`` is the joined lines.

    None unless each line is a row, all have the same number of cells, and no cell needs a closer look.
    """
    if len(text) >= CELLS_MAX or "---" in text or BOM in text or "\"'" in text or GUARDED.search(text):
        return None
    try:
        columns = list(zip(*_make_csv_reader(lines, separator, quotes), strict=True))
    except csv.Error, ValueError:
        return None
    bare = [tuple(map(str.strip, column)) for column in columns]
    if not bare or len(bare[0]) != len(lines) or (quotes and '"' in text and bare != columns):
        return None
    return bare if any(map(all, bare)) else None


def _find_quoted_columns(text: str, cells: Sequence[str]) -> Iterator[int]:
    """The columns whose cells are in quotes. ``csv`` does not tell."""
    at = int(text.startswith(BOM))
    for column, cell in enumerate(cells):
        while text.startswith(" ", at):
            at += 1
        if text.startswith('"', at):
            yield column
            at += cell.count('"') + 2
        at += len(cell) + 1

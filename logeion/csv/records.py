"""Splits lines into cells, by Python's ``csv``. Pure."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from typing import NamedTuple

# A spreadsheet computes a cell that begins like this, unless it is a negative number. ``Writer`` puts an apostrophe
# before it. A cell with apostrophes there gets one more, so that reading can always take one away.
FORMULA = re.compile(r"(?!-[0-9][0-9.,]*(?:[eE][-+]?[0-9]+)?\Z)'*(?:[\t\r\n]|\s*[-=+@\uff1d\uff0b\uff0d\uff20])")
_DASHES = re.compile(r"\s*(?:[|+] *)?:?-{2,}:?(?: *[ ,;\t|+]:?-{2,}:?| *[,;\t|+] +:?-{2,}:?)* *[|+]?\s*")


class Record(NamedTuple):
    """One row of the file. An empty row and a dashed line have no ``cells``."""

    cells: list[str]
    text: str
    lines: int = 1
    error: str = ""
    unguarded: bool = False  # an apostrophe was taken from a cell


class _UnfinishedError(Exception):
    """The lines end within a row, and the file goes on."""


def is_dashed(line: str) -> bool:
    """Whether the line only divides rows: dashes, and at most separators between them."""
    return "---" in line and bool(_DASHES.fullmatch(line))


def split(lines: list[str], separator: str, quotes: bool, last: bool) -> Iterator[Record]:
    """The complete rows. Cells lose the spaces around them, unless they are in quotes. ``last``: the file ends here."""

    def source() -> Iterator[str]:
        yield from lines
        if not last:
            raise _UnfinishedError

    reader = csv.reader(
        source(),
        delimiter=separator,
        quoting=csv.QUOTE_MINIMAL if quotes else csv.QUOTE_NONE,
        skipinitialspace=True,
        strict=True,
    )
    while (first := reader.line_num) < len(lines):
        try:
            cells = next(reader)
        except _UnfinishedError:
            return
        except csv.Error as cause:
            yield Record([lines[first].strip()], lines[first], reader.line_num - first, str(cause))
            continue
        count = reader.line_num - first
        text = lines[first] if count == 1 else "".join(lines[first : first + count])
        bare, unguarded = [cell.strip() for cell in cells], False
        if quotes and '"' in text and (bare != cells or "'" in text):
            for column in _quoted(text, cells):
                cell = cells[column]
                guarded = cell[:1] == "'" and bool(FORMULA.match(cell, 1))
                bare[column], unguarded = cell[guarded:], unguarded or guarded
        yield Record(bare if any(bare) and not is_dashed(text) else [], text, count, "", unguarded)


def _quoted(text: str, cells: list[str]) -> Iterator[int]:
    """The columns whose cells are in quotes. ``csv`` does not tell."""
    at = 0
    for column, cell in enumerate(cells):
        while text.startswith(" ", at):
            at += 1
        if text.startswith('"', at):
            yield column
            at += cell.count('"') + 2
        at += len(cell) + 1

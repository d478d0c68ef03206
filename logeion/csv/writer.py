"""Writes rows that a spreadsheet does not compute, and that the reader reads back unchanged. Pure."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterable

from .options import check_separator
from .records import FORMULA

# Without quotes, the reader would drop the spaces, or might take another separator.
_NEEDS_QUOTES = re.compile(r"\A[\s\ufeff']|\s\Z|[,;\t|\r\n\0]|  ")


class Writer:
    """Makes the lines of a CSV file. Text that would be a formula gets an apostrophe, which ``read`` takes away."""

    def __init__(self, separator: str = ",") -> None:
        check_separator(separator)
        self._text = io.StringIO()
        self._plain, self._quoted = (
            csv.writer(self._text, delimiter=separator, quoting=quoting, lineterminator="\n")
            for quoting in (csv.QUOTE_MINIMAL, csv.QUOTE_ALL)
        )

    def line(self, cells: Iterable[str]) -> str:
        """One row, with its line end."""
        safe = ["'" + cell if FORMULA.match(cell) else cell for cell in cells]
        self._text.seek(0)
        self._text.truncate()
        (self._quoted if any(map(_NEEDS_QUOTES.search, safe)) else self._plain).writerow(safe)
        return self._text.getvalue()

"""Tells rows of totals from data, by their labels and by the sums of the rows above. Pure."""

from __future__ import annotations

import math
import re
from collections import deque
from collections.abc import Collection
from enum import Enum, auto

from .layout import FIGURE

# Adding up is slow. Unless totals are to be skipped, it ends after so many rows.
SUMMED_ROWS = 1000
# A subtotal covers the rows since one of so many earlier totals.
_LEVELS = 100
# A smaller figure often equals a sum by chance.
_TELLING = 10
_LABEL = re.compile(r"\*+|((grand |sub-?)?totals?|sum|(gesamt|zwischen|end)?summe|gesamt(ergebnis)?):?", re.IGNORECASE)
_WORD = r"(?:(?:grand |sub-?)?total[es]?|sum|gesamt\w{0,9}|(?:zwischen|end|teil)?(?:summe|ergebnis))"
_IN_LABEL = re.compile(rf"^(?:\*+|{_WORD}\b:?)|\b{_WORD}:?$", re.IGNORECASE)
_STEMS = ("total", "sum", "gesamt", "ergebnis", "*")
_DAY = re.compile(r"\d+([-./])\d\d?\1\d+")
_NO_DIGIT = {mark: re.compile(rf"[^0-9{mark}]") for mark in ".,"}

Sums = dict[tuple[int, str], float]  # by column and decimal mark, because a text column does not show its mark


class Verdict(Enum):
    """What a row with a total's label is."""

    TOTAL = auto()
    UNEQUAL = auto()  # has only a label and figures, but these are not the sums
    DOUBTFUL = auto()  # counts as data


def may_have_label(text: str) -> bool:
    """A quick test of any number of rows."""
    return any(map(text.lower().__contains__, _STEMS))


def is_label(cell: str) -> bool:
    """Whether the cell begins or ends like the label of a total."""
    return len(cell) <= 200 and bool(_IN_LABEL.search(cell))


class Totals:
    """The sums of one file. With ``expected``, the file is known to have totals, so less evidence is enough."""

    def __init__(self, expected: bool, unnamed: Collection[int]) -> None:
        self.summing: bool = True
        self.complete: bool = (
            expected  # each total must equal a sum: no row is missing, and none stands below its total
        )
        self._expected = expected
        self._unnamed = unnamed
        self._sums: Sums = {}
        self._rows = 0
        self._earlier: deque[tuple[int, Sums]] = deque(maxlen=_LEVELS)  # rows and sums at the last totals
        self._previous: list[str] = []
        self._sparse = set(unnamed)  # the columns where data has empty cells

    def add(self, cells: list[str]) -> None:
        """Takes a row of data, while ``summing``."""
        self._rows += 1
        self._previous = cells
        for at, cell in enumerate(cells):
            if not cell:
                self._sparse.add(at)
            for mark, value in _readings(cell).items():
                self._sums[at, mark] = self._sums.get((at, mark), 0) + value
        if not self._expected and self._rows >= SUMMED_ROWS:
            self.summing, self._sums, self._previous = False, {}, []

    def left_out(self) -> None:
        """Notes that a total was left out, so that the next subtotal may begin here."""
        self.complete &= self._rows > 0
        self._earlier.appendleft((self._rows, dict(self._sums)))

    def judge(self, cells: list[str]) -> tuple[Verdict, str] | None:
        """The verdict and the label. None if nothing points to a total."""
        if (label := next(filter(is_label, cells), None)) is None:
            return None
        others = {at: cell for at, cell in enumerate(cells) if cell != label and at not in self._unnamed}
        figures = {at: cell for at, cell in others.items() if FIGURE.fullmatch(cell)}
        if not figures:
            return None
        first, bare = label == next(filter(None, cells)), bool(_LABEL.fullmatch(label))
        gaps = any(not cell and at not in self._sparse for at, cell in others.items())
        if first and bare and (len(figures) == len(others) or not all(others.values())):
            summed = any(":" not in cell and (at, mark) in self._sums for at, cell in figures.items() for mark in ".,")
            unknown = not (self.complete and summed)
            # The rows above may be rounded.
            if unknown or gaps or label.lower() not in ("total", "sum") or self._matches(figures, 0.02):
                return Verdict.TOTAL, label
            return Verdict.UNEQUAL, label
        starred = label[0] == "*"
        matches = self._matches(figures, 1e-9)
        every = len(matches) == len(figures) and any(value for _, value in matches)
        telling = any(rows > 1 and abs(value) >= _TELLING for rows, value in matches)
        texts = {_IN_LABEL.sub("", label).strip(), *(cell for at, cell in others.items() if at not in figures)}
        repeats = texts <= {"", *self._previous}  # such as the group's name, and the currency
        if self._expected:
            # Figures before the label may be positions, of which 30 is the sum of 10 and 20.
            near = bool(self._matches({at: cell for at, cell in figures.items() if at > cells.index(label)}, 0.02))
            total = (first or not starred) and (
                (every and (gaps or repeats or telling))
                or (gaps and repeats and (near or starred))
                or (near and telling and (bare or gaps))
            )
        else:
            total = first and every and telling and (gaps or repeats)
        if total:
            return Verdict.TOTAL, label
        return (Verdict.DOUBTFUL, label) if first or bare or gaps or telling else None

    def _matches(self, figures: dict[int, str], tolerance: float) -> list[tuple[int, float]]:
        """For each figure that is a sum of the rows above: the number of these rows, and the figure."""
        found = {}
        for at, cell in figures.items():
            for mark, value in _readings(cell).items():
                for rows, sums in (*self._earlier, (0, {})) if (at, mark) in self._sums else ():
                    above = self._sums[at, mark] - sums.get((at, mark), 0)
                    if rows < self._rows and math.isclose(above, value, rel_tol=tolerance, abs_tol=0.011):
                        found[at] = self._rows - rows, value
        return list(found.values())


def _readings(cell: str) -> dict[str, float]:
    """The cell as a number, by decimal mark."""
    if len(cell) > 40 or not FIGURE.fullmatch(cell) or _DAY.match(cell):
        return {}
    sign = "-0" if "-" in cell or cell[0] in "(\u2212" else "0"
    return {
        mark: float(sign + others.sub("", cell).replace(",", "."))
        for mark, others in _NO_DIGIT.items()
        if cell.count(mark) < 2
    }

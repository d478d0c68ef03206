"""Tells rows of totals from data, by their labels and by the sums of the rows above. Pure."""

from __future__ import annotations

import math
import re
from collections import deque
from collections.abc import Collection, Sequence
from enum import Enum, auto
from typing import NamedTuple

from .layout import FIGURE

# The maximum number of rows that are added up, unless totals are to be skipped. Adding up is slow.
SUMMED_ROWS = 1000
# Most files have no total. So rows are added up only when one comes, or when they take about this many bytes.
_UNSUMMED_MAX = 2_000_000
# The maximum number of earlier totals that are remembered. A subtotal covers the rows since one of them.
_LEVELS = 100
# A smaller figure often equals a sum by chance.
_TELLING = 10
_LABEL = re.compile(r"\*+|((grand |sub-?)?totals?|sum|(gesamt|zwischen|end)?summe|gesamt(ergebnis)?):?", re.IGNORECASE)
_WORD = r"(?:(?:grand |sub-?)?total[es]?|sum|gesamt\w{0,9}|(?:zwischen|end|teil)?(?:summe|ergebnis))"
_IN_LABEL = re.compile(rf"^(?:\*+|{_WORD}\b:?)|\b{_WORD}:?$", re.IGNORECASE)
_STEMS = (b"total", b"sum", b"gesamt", b"ergebnis", b"*")
_DASHES = "-\u2013\u2014"
_DAY = re.compile(r"\d+([-./])\d\d?\1\d+")
_NO_DIGIT = {mark: re.compile(rf"[^0-9{mark}]") for mark in ".,"}

Sums = dict[tuple[int, str], float]  # by column and decimal mark, because a text column does not show its mark


class Verdict(Enum):
    """What a row with a total's label is."""

    TOTAL = auto()
    UNEQUAL = auto()  # has only a label and figures, but these are not the sums
    DOUBTFUL = auto()  # counts as data


class _LabelledRow(NamedTuple):
    """A row with figures and the label of a total."""

    label: str
    label_column: int
    others: dict[int, str]  # the other cells of the named columns, by column
    figures: dict[int, str]  # those of them that are figures
    label_is_first: bool  # only empty cells are before the label
    label_is_bare: bool  # the label has no further words
    has_gaps: bool  # a cell is empty in a column that the data always fills


def may_have_total_label(text: str) -> bool:
    """A quick test of any number of rows."""
    # Bytes are lowered several times faster than a text that is not all ASCII.
    return any(map(text.encode(errors="replace").lower().__contains__, _STEMS))


def is_total_label(cell: str) -> bool:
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
        self._unsummed: list[Sequence[str]] = []
        self._unsummed_bytes = 0
        self._rows = 0
        self._earlier: deque[tuple[int, Sums]] = deque(maxlen=_LEVELS)  # rows and sums at the last totals
        self._previous: Sequence[str] = []
        self._sparse = set(unnamed)  # the columns where data has empty cells
        self._dashed: set[int] = set()  # the columns where data has dashes

    def add_data_row(self, cells: Sequence[str]) -> None:
        """Takes a row of data, while ``summing``."""
        self._rows += 1
        self._previous = cells
        for at, cell in enumerate(cells):
            if not cell:
                self._sparse.add(at)
            elif not cell.strip(_DASHES):
                self._dashed.add(at)
        self._unsummed.append(cells)
        self._unsummed_bytes += sum(map(len, cells)) + 50 * len(cells)
        if not self._expected and self._rows >= SUMMED_ROWS:
            self.summing, self._sums, self._unsummed, self._previous = False, {}, [], []
        elif self._unsummed_bytes > _UNSUMMED_MAX:
            self._add_up_rows()

    def on_total_skipped(self) -> None:
        """Notes that the row of ``classify_row`` was left out, so that the next subtotal may begin here."""
        self.complete &= self._rows > 0
        self._earlier.appendleft((self._rows, dict(self._sums)))

    def classify_row(self, cells: list[str]) -> tuple[Verdict, str] | None:
        """The verdict and the label. None if nothing points to a total."""
        if not any(map(is_total_label, cells)):
            return None
        self._add_up_rows()
        # Dashes stand for empty cells in a total, but data has them too. So the rows above and their sums decide.
        blanked = [cell if cell.strip(_DASHES) else "" for cell in cells]
        if blanked != cells and (row := self._parse_labelled_row(blanked)) and self._has_sums(row, cells):
            found = self._classify_labelled_row(row)
            if found and found[0] is Verdict.TOTAL:
                return found
        row = self._parse_labelled_row(cells)
        return None if row is None else self._classify_labelled_row(row)

    def _add_up_rows(self) -> None:
        for cells in self._unsummed:
            for at, cell in enumerate(cells):
                for mark, value in _numbers_by_decimal_mark(cell).items():
                    self._sums[at, mark] = self._sums.get((at, mark), 0) + value
        self._unsummed, self._unsummed_bytes = [], 0

    def _has_sums(self, row: _LabelledRow, cells: list[str]) -> bool:
        """Whether figures of the row equal the sums above, hardly by chance. ``cells`` still have their dashes."""
        is_like_data = all(at in self._dashed or cell == cells[at] for at, cell in row.others.items())
        matches = self._find_matching_sums(row.figures, 0.02 if self._expected and not is_like_data else 1e-9)
        if any(rows > 1 and abs(value) >= _TELLING for rows, value in matches):
            return True
        if is_like_data:
            return False
        has_text = any(cell and at not in row.figures for at, cell in row.others.items())
        enough = self._expected or len(matches) == len(row.figures)
        return enough and not has_text and any(value for _, value in matches)

    def _classify_labelled_row(self, row: _LabelledRow) -> tuple[Verdict, str] | None:
        all_figures = len(row.figures) == len(row.others)
        if row.label_is_first and row.label_is_bare and (all_figures or not all(row.others.values())):
            return self._classify_by_label(row), row.label
        verdict = self._classify_by_sums(row)
        return None if verdict is None else (verdict, row.label)

    def _parse_labelled_row(self, cells: list[str]) -> _LabelledRow | None:
        """None if the row has no label or no figure."""
        if (label := next(filter(is_total_label, cells), None)) is None:
            return None
        others = {at: cell for at, cell in enumerate(cells) if cell != label and at not in self._unnamed}
        figures = {at: cell for at, cell in others.items() if FIGURE.fullmatch(cell)}
        if not figures:
            return None
        return _LabelledRow(
            label=label,
            label_column=cells.index(label),
            others=others,
            figures=figures,
            label_is_first=label == next(filter(None, cells)),
            label_is_bare=bool(_LABEL.fullmatch(label)),
            has_gaps=any(not cell and at not in self._sparse for at, cell in others.items()),
        )

    def _classify_by_label(self, row: _LabelledRow) -> Verdict:
        """A row that clearly looks like a total is one, unless the known sums contradict it."""
        summed = any(":" not in cell and (at, mark) in self._sums for at, cell in row.figures.items() for mark in ".,")
        unknown = not (self.complete and summed)
        # The rows above may be rounded.
        if (
            unknown
            or row.has_gaps
            or row.label.lower() not in ("total", "sum")
            or self._find_matching_sums(row.figures, 0.02)
        ):
            return Verdict.TOTAL
        return Verdict.UNEQUAL

    def _classify_by_sums(self, row: _LabelledRow) -> Verdict | None:
        """A row that may be data needs more evidence than its label."""
        matches = self._find_matching_sums(row.figures, 1e-9)
        all_match = len(matches) == len(row.figures) and any(value for _, value in matches)
        telling = any(rows > 1 and abs(value) >= _TELLING for rows, value in matches)
        if self._expected:
            total = self._is_expected_total(row, all_match=all_match, telling=telling)
        else:
            total = row.label_is_first and all_match and telling and (row.has_gaps or self._repeats_previous_texts(row))
        if total:
            return Verdict.TOTAL
        return Verdict.DOUBTFUL if row.label_is_first or row.label_is_bare or row.has_gaps or telling else None

    def _is_expected_total(self, row: _LabelledRow, *, all_match: bool, telling: bool) -> bool:
        """The rule for a file that is known to have totals. ``telling``: a figure equals a sum, hardly by chance."""
        starred, repeats = row.label[0] == "*", self._repeats_previous_texts(row)
        # Figures before the label may be positions, of which 30 is the sum of 10 and 20.
        near = bool(
            self._find_matching_sums({at: cell for at, cell in row.figures.items() if at > row.label_column}, 0.02)
        )
        return (row.label_is_first or not starred) and (
            (all_match and (row.has_gaps or repeats or telling))
            or (row.has_gaps and repeats and (near or starred))
            or (near and telling and (row.label_is_bare or row.has_gaps))
        )

    def _repeats_previous_texts(self, row: _LabelledRow) -> bool:
        """Whether the last row of data has all texts of this row, such as the group's name and the currency."""
        texts = {cell for at, cell in row.others.items() if at not in row.figures}
        return {_IN_LABEL.sub("", row.label).strip(), *texts} <= {"", *self._previous}

    def _find_matching_sums(self, figures: dict[int, str], tolerance: float) -> list[tuple[int, float]]:
        """For each figure that is a sum of the rows above: the number of these rows, and the figure."""
        found = {}
        for at, cell in figures.items():
            for mark, value in _numbers_by_decimal_mark(cell).items():
                for rows, sums in (*self._earlier, (0, {})) if (at, mark) in self._sums else ():
                    above = self._sums[at, mark] - sums.get((at, mark), 0)
                    if rows < self._rows and math.isclose(above, value, rel_tol=tolerance, abs_tol=0.011):
                        found[at] = self._rows - rows, value
        return list(found.values())


def _numbers_by_decimal_mark(cell: str) -> dict[str, float]:
    """The cell as a number, by decimal mark."""
    if len(cell) > 40 or not FIGURE.fullmatch(cell) or _DAY.match(cell):
        return {}
    sign = "-0" if "-" in cell or cell[0] in "(\u2212" else "0"
    return {
        mark: float(sign + others.sub("", cell).replace(",", "."))
        for mark, others in _NO_DIGIT.items()
        if cell.count(mark) < 2
    }

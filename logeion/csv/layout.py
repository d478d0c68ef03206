"""Finds a file's separator and header in its first lines. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple

from .options import CsvError, Options, format_cell_preview, normalize_column_name
from .records import Record, is_divider_line, split_into_records

SEPARATORS = ",;\t|"
# A number, a date or a time in any spelling. Such a cell is hardly the name of a column.
FIGURE = re.compile(r"[-+\u2212($€£ ]*\d[-+\d.,:/'\sTZEe]*[)%$€£]?")
_YEAR = re.compile(r"(19|20)\d\d")
_NO_VALUE = re.compile(r"|-+|\?|#.*|n/?a|\\N|nan|null|none|unknown|-?inf(inity)?", re.IGNORECASE)
_NAME = re.compile(r"[^\W\d][-\w ]*\.?")
_COMMENTED_NAMES = re.compile(rf"# ?[\w{SEPARATORS}]+")
_HTML = re.compile(r"\s*<(!doctype html|html|table|\?xml)[\s>]", re.IGNORECASE)
_RARE_SEPARATORS = "^~\x01\x1f¦§"
# The number of rows below the header that are searched for a second header or a row of units.
_NEAR = 12

Rows = dict[int, Record]  # those with cells, by number


class Layout(NamedTuple):
    """``header`` is a row's number, or 0. ``names`` has "" for a column without a name."""

    separator: str
    quotes: bool
    boxed: bool  # SAP's list format: each row is between two bars
    header: int
    names: list[str]
    widths: set[int]  # how many cells a row may have
    doubts: list[str]  # notes on what may be wrong


def find_layout(lines: list[str], last: bool, options: Options) -> Layout | None:
    """None if the lines have no cells. ``last``: they are the whole file. Raises CsvError."""
    declared = _read_declared_separator(lines)
    given = options.separator or declared
    if lines and not (given or options.columns or options.header_row) and _HTML.match(lines[0]):
        raise CsvError("the file is HTML or XML", "save it as CSV; if it is CSV, name its --separator")
    boxed = given in (None, "|") and _is_ascii_table(lines)
    quotes = not (boxed or options.no_quotes)
    first_row = options.header_row or 1 + bool(declared)
    tables = {
        separator: _header_and_data_rows(
            split_into_records(lines, separator, quotes, last), first_row, options, boxed=boxed
        )
        for separator in ("|" if boxed else given or SEPARATORS)
    }
    separator = _detect_separator(tables, options)
    if not (rows := tables[separator]):
        return None
    header, names = _find_column_names(rows, options, boxed=boxed, separator_given=bool(given))
    below = [record.cells for number, record in rows.items() if number > header]
    if _has_unnamed_index(names, below):
        names[0] = "column_1"
    widths = _allowed_row_widths(names, below, boxed=boxed)
    doubts = _layout_guess_warnings(rows, header, names, options, separator_given=bool(given))
    return Layout(separator, quotes, boxed, header, names, widths, doubts)


def _read_declared_separator(lines: list[str]) -> str | None:
    """The separator that a first line such as ``sep=;`` names."""
    declared = re.match(r'"?sep=([^"\r\n])"?[,;]*\s*\Z', lines[0]) if lines else None
    return declared[1] if declared else None


def _header_and_data_rows(records: Iterable[Record], first_row: int, options: Options, *, boxed: bool) -> Rows:
    """The rows that may be the header or data."""
    return {
        number: record
        for number, record in enumerate(records, 1)
        if record.cells and number not in options.skip_rows and number >= first_row
        if not boxed or record.text.lstrip().startswith("|")
    }


def _find_column_names(rows: Rows, options: Options, *, boxed: bool, separator_given: bool) -> tuple[int, list[str]]:
    """The number of the header's row, or 0, and the names of the columns. Raises CsvError."""
    if options.columns:
        return options.header_row or 0, ["", *options.columns, ""] if boxed else list(options.columns)
    header = options.header_row or _detect_header_row(rows, options)
    if header not in rows:
        raise CsvError(f"row {header} is empty", "--header-row takes the row with the names of the columns")
    names = [" ".join(name.split()) if "\n" in name else name for name in rows[header].cells]
    if len(names) == 1 and not separator_given and "  " in names[0] and '"' not in rows[header].text:
        raise CsvError(
            f"row {header}: only spaces divide {format_cell_preview(names[0])}",
            "save the file with separators; if it has one column, add --separator ,",
        )
    return header, names


def _has_unnamed_index(names: list[str], below: list[list[str]]) -> bool:
    """Whether the first column has no name but a value in each row, like the index of a data frame."""
    return not names[0] and bool(below) and all(cells[0] for cells in below)


def _allowed_row_widths(names: list[str], below: list[list[str]], *, boxed: bool) -> set[int]:
    """How many cells a row may have."""
    # Some programs end each row with a separator, but not the header; or the other way round.
    named = max(column for column, name in enumerate(names, 1) if name or column == 1)
    usual = Counter(map(len, below)).most_common(1)[0][0] if below else 0
    trailing = usual >= named and not boxed and (usual < len(names) or all(not any(c[named:]) for c in below))
    return {len(names), usual} if trailing else {len(names)}


def _layout_guess_warnings(
    rows: Rows, header: int, names: list[str], options: Options, *, separator_given: bool
) -> list[str]:
    """Notes on a guessed separator or header that may be wrong."""
    doubts = []
    for rare in _RARE_SEPARATORS if len(names) == 1 and not separator_given else ():
        if all(rare in record.text for record in rows.values()):
            doubts.append(f"read as one column; if {rare!r} divides the cells, name it as the --separator")
    guessed = not (options.columns or options.header_row or _has_expected_columns(rows[header], options))
    if guessed and (later := _find_later_header(rows, header)) is not None:
        doubts.append(f"row {header} is read as the header; if row {later} is the header, add --header-row {later}")
    return doubts


def _is_ascii_table(lines: list[str]) -> bool:
    """Whether a dashed line touches a row between bars, and no quotes have been opened above."""
    for pair in pairwise(line.strip() for line in lines):
        if any(is_divider_line(a) and not is_divider_line(b) and b[:1] == "|" == b[-1:] for a, b in (pair, pair[::-1])):
            return True
        if re.search(r'(^|[,;\t])"', pair[0]):
            break
    return False


def _rows_of_usual_width(rows: Rows) -> list[Record]:
    """The rows with the table's number of cells. Titles have fewer cells, so they count less."""
    counts = Counter(len(record.cells) for record in rows.values())
    width = max(counts, key=lambda cells: (counts[cells] * (cells - 1), counts[cells]), default=0)
    return [record for record in rows.values() if len(record.cells) == width]


def _has_expected_columns(record: Record, options: Options) -> bool:
    """Whether the row has the names that the options give. That shows the header."""
    have = set(map(normalize_column_name, record.cells))
    needed = {*options.types, *filter(None, [options.key_column])} - set(options.optional)
    return all(normalize_column_name(name) in have for name in needed) and any(
        normalize_column_name(n) in have for n in (*needed, *options.optional)
    )


def _detect_separator(tables: dict[str, Rows], options: Options) -> str:
    """The separator that gives the most lines the same number of cells."""
    scores = {}
    for separator, rows in tables.items():
        usual = _rows_of_usual_width(rows)
        if usual and len(usual[0].cells) > 1:
            wanted = any(len(record.cells) > 1 and _has_expected_columns(record, options) for record in rows.values())
            fits = len(usual[0].cells) == len(options.columns)
            # The header may differ from the rows by a separator at its end.
            near = [record for record in rows.values() if 1 < len(record.cells) >= len(usual[0].cells) - 1]
            scores[separator] = (wanted or fits, sum(r.lines for r in near), len(usual), separator == "\t")
    best = [separator for separator in scores if scores[separator] == max(scores.values())]
    if len(best) > 1:
        raise CsvError(
            f"row {min(tables[best[0]])}: the separator may be {best[0]!r} or {best[1]!r}",
            f"name it, such as --separator {best[1]!r}",
        )
    return best[0] if best else next(iter(tables))


def _detect_header_row(rows: Rows, options: Options) -> int:
    """The first row that names the columns which have values. Raises CsvError if another row may be the header."""
    usual = _rows_of_usual_width(rows)
    filled = Counter(column for record in usual for column, cell in enumerate(record.cells) if cell)
    used = {column for column, count in filled.items() if 2 * count >= len(usual)}
    full = [
        number
        for number, record in rows.items()
        if all(any(record.cells[column : column + 1]) for column in used - {0} or used)
    ]
    wanted = [number for number in [*full, *rows] if _has_expected_columns(rows[number], options)]
    header = (wanted or full or list(rows))[0]
    cells = rows[header].cells
    choose = "name the header's row, such as --header-row {}; for a file without a header, name the --columns A,B,…"
    if not wanted:
        figures = [cell for cell in cells if FIGURE.fullmatch(cell)]
        if figures and not (1 < len(figures) < len(cells) and all(map(_YEAR.fullmatch, figures))):
            raise CsvError(
                f"row {header}, column {cells.index(figures[0]) + 1}: "
                f"{format_cell_preview(figures[0])} is hardly a column's name",
                choose.format(header),
            )
        if (rival := _find_alternative_header(rows, header)) is not None:
            first, second = sorted((header, rival))
            raise CsvError(f"the header may be row {first} or row {second}", choose.format(first))
    below = [number for number in rows if number > header]
    for at, number in enumerate(below[:_NEAR]):
        if at == 0 or number - 1 not in rows:
            values = ["" if cell in options.nulls else cell for cell in rows[number].cells]
            column = _find_label_above_numbers(values, [rows[later].cells for later in below[at + 1 :]])
            if column is not None and rows[number].cells != cells:
                raise CsvError(
                    f"row {number}, column {column + 1}: {format_cell_preview(rows[number].cells[column])} "
                    "stands above numbers, "
                    "like a unit or a name",
                    f"--skip-row {number} leaves the row out, --header-row {number} makes it the header, "
                    f"and --header-row {header} keeps it as data",
                )
    if (
        not wanted
        and (other := _find_later_header(rows, header)) is not None
        and _rows_are_preamble(rows, header, other)
    ):
        raise CsvError(f"the header may be row {header} or row {other}", choose.format(other))
    return header


def _is_comment_row(record: Record) -> bool:
    """Whether the row looks like a comment, or like a detail such as "Owner:,Sales"."""
    first, *others = record.cells
    return bool(re.search(r"^(#|//|-- ).|:( |$)", first)) and not any(cell.endswith(":") for cell in others)


def _find_later_header(rows: Rows, header: int) -> int | None:
    """A row of names below the header: after remarks, or after an empty row."""
    below = [number for number in rows if number > header][:_NEAR]
    after_remarks = [number for number in below if _is_comment_row(rows[header]) and not _is_comment_row(rows[number])]
    after_gap = [number for number in below if number - 1 not in rows]
    for number in after_remarks[:1] + after_gap[:1]:
        cells = rows[number].cells
        if number + 1 in rows and cells != rows[header].cells and all(map(_NAME.fullmatch, cells)):
            return number
    return None


def _rows_are_preamble(rows: Rows, header: int, later: int) -> bool:
    """Whether the rows before ``later`` are surely remarks. A real header may begin with "#" too."""
    if later == header + 1 and _COMMENTED_NAMES.fullmatch(rows[header].text.strip()):
        return False
    above = [record for number, record in rows.items() if header <= number < later]
    below = [record.cells for number, record in rows.items() if number > later]

    def naming_style_of_cell(cell: str) -> tuple[bool, bool]:
        return bool(_NAME.fullmatch(cell)), cell[:1].islower()

    stands_out = len(below) > 1 and any(
        all(
            at < len(cells) and cells[at] and naming_style_of_cell(cells[at]) != naming_style_of_cell(name)
            for cells in below
        )
        for at, name in enumerate(rows[later].cells)
    )
    is_prose = ", " in above[0].text and ", " not in rows[later].text and above[0].cells[-1].count(" ") > 1
    return all(map(_is_comment_row, above)) and (later > header + 1 or stands_out or is_prose)


def _find_alternative_header(rows: Rows, header: int) -> int | None:
    """Another row that may be the header."""
    width, earlier = len(rows[header].cells), [number for number in rows if number < header]
    if width == 1:
        return (
            min(set(rows) - {header}, default=None)
            if header + 1 not in rows and "  " not in rows[header].text
            else None
        )
    if earlier and header == max(rows) and len(rows[earlier[-1]].cells) != width and header - 1 in rows:
        return earlier[0]
    for number in earlier:
        cells = rows[number].cells
        count = sum(map(bool, cells))
        if cells[0].startswith("#") or re.search(r":( |$)", cells[0]):
            continue  # a comment, or a detail such as "Exported: today"
        # A title has few cells, or an empty row below it. A header that lacks a name has neither.
        touches = all(between in rows for between in range(number, header))
        if touches and (2 * count > width or len(cells) == width - 1 or (1 < count == len(cells))):
            return number
        if count > 1 and count >= width - 1 and width > 3:
            return number
    return None


def _find_label_above_numbers(cells: list[str], below: list[list[str]]) -> int | None:
    """A column where a row without any figure has a word above figures."""
    if any(map(FIGURE.fullmatch, cells)):
        return None
    # A dash may be a missing value. But a row with nothing else says that its columns have no unit.
    only_dashes = len(cells) > 1 and set(cells) <= {"", "-"}
    columns = []
    for column, cell in enumerate(cells):
        values = [row[column] for row in below if column < len(row) and row[column]]
        if (cell if only_dashes else not _NO_VALUE.fullmatch(cell)) and all(map(FIGURE.fullmatch, values)):
            columns += [column] * len(values)
    return columns[0] if len(columns) > 1 else None

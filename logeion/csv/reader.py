"""Turns the bytes of a CSV file into rows. Pure: it is given what was read."""

from __future__ import annotations

import csv
import shlex
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, pairwise, repeat, takewhile
from typing import Any, NamedTuple

from logeion.wording import format_count

from .cells import AmbiguousError, CellError, Cells
from .layout import FIGURE, Layout, find_layout
from .options import CsvError, Options, format_cell_preview, normalize_column_name
from .records import BOM, GUARDED, TOO_MANY, Record, split_columns_fast, split_into_records
from .text import NAME_ENCODING, ROW_MAX, Text, has_undecoded_bytes
from .totals import Totals, Verdict, is_total_label, may_have_total_label
from .writer import Writer

# The number of lines that are read to find the separator and the header.
SAMPLE_LINES = 200
# The maximum number of characters for which a row with an ambiguous cell waits for a later row that decides.
WAITING_MAX = 1_000_000
# How many lines are read together, column by column, if all are plain data.
BLOCK_MIN, BLOCK_MAX = 8, 200
# A skipped total that is no sum may be data. A note names up to this number of them.
UNEQUAL_NAMED = 20


class Row(NamedTuple):
    """A row of data."""

    cells: dict[str, Any]
    """The values, by the names of their columns."""
    key: Any
    """The value in ``Options.key_column``, or None without that option."""
    number: int
    """The row's number in a spreadsheet."""
    line: int
    """The row's first line in the file. It differs from ``number`` below a cell with a line end."""

    @property
    def where(self) -> str:
        """The row's place, for a message."""
        return format_row_location(self.number, self.line)


def read(
    data: Iterable[bytes], options: Options | None = None, on_note: Callable[[str], object] | None = None
) -> Iterator[Row]:
    """The rows of a file that is opened with "rb", or of any pieces of bytes. Raises CsvError.

    ``on_note`` gets each of ``Reader.notes`` after the last row.
    """
    reader = Reader(options)
    for piece in filter(None, data):
        yield from reader.feed(piece)
    yield from reader.feed(b"")
    if on_note is not None:
        for note in reader.notes:
            on_note(note)


class Reader:
    """Reads one file piece by piece, in constant memory. The size of the pieces does not change the rows.

    A cell may have ``csv.field_size_limit()`` characters.
    """

    def __init__(self, options: Options | None = None) -> None:
        self.notes: list[str] = []
        """What the reader has assumed or left out. The list is complete at the end of the file."""
        self._options = options = options or Options()
        self._text = Text(options.encoding, self.notes)
        self._cells = Cells(options)
        self._lines: list[str] = []  # not split yet
        self._layout: Layout | None = None
        self._number = 0  # of the last row that was split
        self._line = 1  # of the next row
        self._header = Record([], "")
        self._names: dict[int, str] = {}  # by position, the columns that rows have
        self._unnamed: list[int] = []
        self._converters: list[tuple[str, Callable[[str], Any]]] = []
        self._key: str | None = None
        self._totals: Totals | None = None
        self._waiting: deque[Row] = deque()
        self._waited = 0
        self._doubt: CsvError | None = None  # why the first waiting row waits
        self._noted: Counter[str] = Counter()
        self._named_rows: dict[str, list[str]] = {}

    def settings(self) -> dict[str, Any]:
        """How the file has been read so far, guessed or not. The keys are names of ``Options``."""
        found: dict[str, Any] = {"encoding": self._text.encoding}
        if self._layout is not None:
            found |= {"separator": self._layout.separator, "header_row": self._layout.header or None}
            found["types"] = {name: self._options.types.get(name, "text") for name in self._names.values()}
        return found | {flag[2:].replace("-", "_"): value for flag, value in self._cells.known.items()}

    def feed(self, data: bytes) -> Iterator[Row]:
        """The rows that ``data`` completes. Empty ``data`` ends the file. Raises CsvError at the first bad row."""
        last = not data
        self._lines += self._text.decode_lines(data)
        if self._layout is None and not self._detect_layout(last):
            return
        assert self._layout is not None
        before = self._line
        while block := self._lines[(at := self._line - before) : at + BLOCK_MAX]:
            if (rows := self._parse_plain_rows_fast(block, self._layout)) is not None:
                yield from rows
                continue
            yield from self._parse_row_by_row(block, self._layout, last and at + BLOCK_MAX >= len(self._lines))
            if self._line - before == at:  # the row is longer than the block
                yield from self._parse_row_by_row(self._lines[at:], self._layout, last)
                break
        del self._lines[: self._line - before]
        if sum(map(len, self._lines)) > ROW_MAX:
            raise self._make_error(f"the row has more than {ROW_MAX:,} characters", "close its quotes")
        if last:
            if self._doubt is not None:
                raise self._doubt
            for what, count in self._noted.items():
                named = self._named_rows[what]
                more = count - len(named)
                self.notes.append(f"{what}: {', '.join(named)}" + f" and {more:,} more" * (more > 0))
            self.notes += self._cells.assumption_notes()

    def _parse_row_by_row(self, lines: list[str], layout: Layout, last: bool) -> Iterator[Row]:
        nulls, types = self._options.nulls, self._options.types
        for record in split_into_records(lines, layout.separator, layout.quotes, last):
            self._number += 1
            if record.cells and (cells := self._extract_data_cells(record, layout)) is not None:
                row = Row({name: cells[at] for at, name in self._names.items()}, None, self._number, self._line)
                if nulls:
                    quoted = record.quoted_columns()
                    for at, name in self._names.items():
                        if cells[at] in nulls and at not in quoted and types.get(name, "text") == "text":
                            row.cells[name] = None
                yield from self._convert_or_defer_row(row, len(record.text))
            self._line += record.lines

    def _parse_plain_rows_fast(self, lines: list[str], layout: Layout) -> Iterator[Row] | None:
        """The rows of ``_parse_row_by_row``, several times faster. None if a line may be more than plain data."""
        options, numbers = self._options, range(self._number + 1, self._number + 1 + len(lines))
        if len(lines) < BLOCK_MIN or layout.boxed or self._number < layout.header or self._waiting or not self._names:
            return None
        if any(map(numbers.__contains__, options.skip_rows)):
            return None
        text = "".join(lines)
        columns = split_columns_fast(lines, text, layout.separator, layout.quotes)
        if columns is None or len(columns) not in layout.widths or not self._are_plain_data_rows(columns, text):
            return None
        values: dict[str, Sequence[Any]] = {name: columns[at] for at, name in self._names.items()}
        for name, column in values.items() if options.nulls else ():
            if options.types.get(name, "text") == "text":
                values[name] = [None if cell in options.nulls else cell for cell in column]
        if (typed := self._cells.convert_columns({name: values[name] for name, _ in self._converters})) is None:
            return None
        values |= typed
        if self._key is not None and (None in values[self._key] or "" in values[self._key]):
            return None
        if (totals := self._totals) is not None:
            for row in takewhile(lambda _: totals.summing, zip(*columns, strict=True)):
                totals.add_data_row(row)
        cells = map(dict, map(zip, repeat(tuple(values)), zip(*values.values(), strict=True)))
        keys = repeat(None) if self._key is None else values[self._key]
        places = range(self._line, self._line + len(lines))
        self._number, self._line = numbers[-1], places.stop
        return map(tuple.__new__, repeat(Row), zip(cells, keys, numbers, places, strict=False))

    def _are_plain_data_rows(self, columns: list[tuple[str, ...]], text: str) -> bool:
        """Whether ``_extract_data_cells`` would take each of these rows as it is, and no null word is in quotes."""
        header = self._header.cells
        labelled = (column for column in columns if may_have_total_label("".join(column)))
        return not (
            (header and all(name in column for name, column in zip(header, columns, strict=False)))
            or any(any(columns[at]) for at in self._unnamed if at < len(columns))
            or any('"' + word.replace('"', '""') + '"' in text for word in self._options.nulls)
            or has_undecoded_bytes(text)
            or (
                self._totals
                and may_have_total_label(text)
                and any(any(map(is_total_label, set(cells))) for cells in labelled)
            )
        )

    def _detect_layout(self, last: bool) -> bool:
        """Finds the layout once there are enough lines. Returns whether it is known."""
        options = self._options
        told = options.separator and (options.header_row or options.columns)
        wanted = (options.header_row or 0) + (1 if told else SAMPLE_LINES)
        while self._layout is None:
            enough = len(self._lines) >= wanted or sum(map(len, self._lines)) > ROW_MAX
            if not last and not enough:
                return False
            self._layout = find_layout(self._lines[:wanted], not enough, options)
            if self._layout is None and not enough:
                self.notes.append("there are no rows")
                return False
            if self._layout is None and (wanted > len(self._lines) or wanted > 1000 * SAMPLE_LINES):
                raise CsvError(f"the first {wanted:,} lines have no whole row", "check the file's quotes")
            wanted *= 2
        self._resolve_column_names(self._layout)
        self.notes += self._layout.doubts
        if options.totals != "keep":
            self._totals = Totals(options.totals == "skip" or self._layout.boxed, set(self._unnamed))
        return True

    def _resolve_column_names(self, layout: Layout) -> None:
        options, place = self._options, f"row {layout.header}" if layout.header else "--columns"
        names = {at: name for at, name in enumerate(layout.names) if name}
        self._unnamed = [at for at in range(max(layout.widths)) if at not in names]
        for at, name in names.items():
            if has_undecoded_bytes(name):
                raise CsvError(
                    f"{place}, column {at + 1}: the encoding of {format_cell_preview(name)} is unknown", NAME_ENCODING
                )

        def find_column_index(wanted: str) -> int | None:
            found = [at for at, name in enumerate(layout.names) if name == wanted]
            found = found or [
                at
                for at, name in enumerate(layout.names)
                if normalize_column_name(name) == normalize_column_name(wanted)
            ]
            if len(found) > 1:
                flags = f"--header-row {layout.header or 1} --columns {_suggest_unique_columns(layout)}"
                rename = f"rename one in the file, or name all columns: {flags}"
                raise CsvError(
                    f"{place}: columns {found[0] + 1} and {found[1] + 1} are both {format_cell_preview(wanted)}", rename
                )
            if not found and wanted not in options.optional:
                listed = ", ".join(map(format_cell_preview, list(filter(None, layout.names))[:30]))
                raise CsvError(
                    f"{place}: there is no column {format_cell_preview(wanted)}, only {listed}",
                    "correct the name; if that row is not the header, add --header-row N or --columns A,B,…",
                )
            return found[0] if found else None

        for name, count in Counter(names.values()).items():
            if count > 1:
                find_column_index(name)
        key_at = None if options.key_column is None else find_column_index(options.key_column)
        for name in options.skip_columns:
            if (found := find_column_index(name)) is not None and found != key_at:
                names.pop(found, None)
        typed: dict[int, str] = {}
        # An exact name gets its column first: a schema may have both "id" and "_id".
        for name in sorted(options.types, key=lambda name: name not in layout.names):
            if (found := find_column_index(name)) in names and typed.setdefault(found, name) == name:
                names[found] = name
                if options.types[name] != "text":
                    self._converters.append((name, self._cells.make_converter(options.types[name], name)))
        self._names, self._key = names, None if key_at is None else names[key_at]

    def _extract_data_cells(self, record: Record, layout: Layout) -> list[str] | None:
        """The row's cells, or None if it is no data. Raises CsvError."""
        cells, text, options = record.cells, record.text, self._options
        if self._number in options.skip_rows:
            if self._totals is not None and self._number > layout.header and any(map(FIGURE.fullmatch, cells)):
                self._totals.complete = False
            return None
        if self._number < layout.header:
            if not text.startswith("sep="):
                self._add_row_note("left out above the header", record)
            return None
        if record.error:
            raise self._make_split_error(record.error)
        if record.lines > 1 and record.looks_like_several_rows(layout.separator, layout.widths):
            what = "read as one row, although its lines look like rows, which --no-quotes reads one by one"
            self._add_row_note(what, record)
        if self._number == layout.header:
            self._header = record
            return None
        if layout.boxed:
            if "|" not in text:
                self._add_row_note("left out between the pages", record)
                return None
            if len(cells) not in layout.widths:
                cells = self._split_at_header_bars(text) or cells
        if cells == self._header.cells and (len(cells) > 1 or text[0] == BOM):
            self._add_row_note("left out as a repeated header", record)
            return None
        if text[0] == BOM and layout.header:
            if set(map(normalize_column_name, filter(None, cells))) & set(
                map(normalize_column_name, self._header.cells)
            ):
                raise self._make_error(
                    "another file with another header begins here", "pass the files without joining them"
                )
            self._add_row_note("read as data, although a byte-order mark shows the start of another file", record)
        if self._totals is not None:
            if may_have_total_label(text) and self._is_total_row(self._totals, cells, record, layout):
                self._totals.on_total_skipped()
                return None
            if self._totals.summing:
                self._totals.add_data_row(cells)
        if len(cells) not in layout.widths:
            cells = self._pad_or_reject_row(cells, len(layout.names))
        for at in self._unnamed:
            if at < len(cells) and cells[at]:
                hint = f"name all columns: --header-row {layout.header or 1} --columns A,B,…"
                raise self._make_error(f"{format_cell_preview(cells[at])} is in a column without a name", hint, at)
        if has_undecoded_bytes(text):
            at = next(at for at, cell in enumerate(cells) if has_undecoded_bytes(cell))
            raw = cells[at][:60].encode(errors="surrogateescape" if self._text.encoding == "utf-8" else "replace")
            raise self._make_error(f"the encoding of {str(raw)[1:]} is unknown, or changes", NAME_ENCODING, at)
        if record.unguarded:
            self._add_row_note("read without the apostrophe that keeps a formula from running", record)
        elif "'" in text and any(map(GUARDED.match, cells)):
            self._add_row_note("read with the apostrophe before a formula, because the cell is not in quotes", record)
        return cells

    def _is_total_row(self, totals: Totals, cells: list[str], record: Record, layout: Layout) -> bool:
        """Whether the row is left out as a total. Raises CsvError."""
        if (found := totals.classify_row(cells)) is None:
            return False
        verdict, label = found
        if verdict is Verdict.DOUBTFUL:
            self._add_row_note("read as data, but may be a total, which --skip-row leaves out", record)
            return False
        if self._options.totals != "skip" and not (layout.boxed and label[0] == "*"):
            hint = "add --totals skip or --totals keep"
            raise self._make_error(f"{format_cell_preview(label)} looks like a row of totals", hint, cells.index(label))
        if verdict is Verdict.TOTAL:
            self._add_row_note("left out as a total", record)
        else:
            self._add_row_note(
                "left out as a total, although it is not the sum of the rows above", record, UNEQUAL_NAMED
            )
        return True

    def _split_at_header_bars(self, text: str) -> list[str] | None:
        """The cells of a list's row that has a bar in a cell. The other bars are below those of the header."""
        bars = list(accumulate((len(part) + 1 for part in self._header.text.split("|")[:-1]), initial=-1))[1:]
        if not bars or len(text.rstrip()) != bars[-1] + 1 or any(text[at] != "|" for at in bars):
            return None
        return ["", *(text[left + 1 : right].strip() for left, right in pairwise(bars)), ""]

    def _pad_or_reject_row(self, cells: list[str], width: int) -> list[str]:
        if len(cells) < width and self._options.pad_rows:
            return cells + [""] * (width - len(cells))
        problem = f"the row has {format_count(len(cells), 'cell')}, and the header has {width}"
        skip = f"--skip-row {self._number} leaves the row out"
        if len(cells) < width:
            raise self._make_error(problem, f"--pad-rows adds empty cells, and {skip}", len(cells))
        hint = f"put quotes around a cell that has the separator in it, or name another --separator; {skip}"
        raise self._make_error(problem, hint, width)

    def _convert_or_defer_row(self, row: Row, size: int) -> Iterator[Row]:
        """The row with its types, after the rows that waited for it. Nothing while a cell has two readings."""
        known = len(self._cells.known)
        typed = self._convert_row(row)
        if isinstance(typed, Row) and not self._waiting:
            yield typed
            return
        self._waiting.append(row)
        self._waited += size + 10 * len(row.cells)  # a short cell takes memory too
        if self._doubt is None or len(self._cells.known) > known:
            while self._waiting and isinstance(typed := self._convert_row(self._waiting[0]), Row):
                self._waiting.popleft()
                yield typed
            self._doubt, self._waited = (typed, self._waited) if isinstance(typed, CsvError) else (None, 0)
        if self._doubt is not None and self._waited > WAITING_MAX:
            raise self._doubt

    def _convert_row(self, row: Row) -> Row | CsvError:
        """Returns the error for an ambiguous cell, and raises any other."""
        cells, doubt = dict(row.cells) if self._converters else row.cells, None
        for name, convert in self._converters:
            try:
                cells[name] = convert(cells[name])
            except CellError as cause:
                error = CsvError(
                    f"{row.where}, column {format_cell_preview(name)}: "
                    f"{format_cell_preview(cells[name])} {cause.args[0]}",
                    cause.args[1],
                )
                if not isinstance(cause, AmbiguousError):
                    raise error from None
                doubt = doubt or error
        key = None if self._key is None else cells[self._key]
        if self._key is not None and key in (None, ""):
            raise CsvError(
                f"{row.where}, column {format_cell_preview(self._key)}: the key is empty",
                f"fill the cell, or leave the row out: --skip-row {row.number}",
            )
        return doubt or Row(cells, key, row.number, row.line)

    def _add_row_note(self, what: str, record: Record, most_named: int = 1) -> None:
        self._noted[what] += 1
        if self._noted[what] <= most_named:
            self._named_rows.setdefault(what, []).append(
                f"row {self._number} ({format_cell_preview(record.text.strip())})"
            )

    def _make_split_error(self, cause: str) -> CsvError:
        if cause == TOO_MANY:
            return self._make_error(cause, "check the file's line ends, and that it is CSV")
        if "field limit" in cause:
            return self._make_error(f"a cell has more than {csv.field_size_limit():,} characters", "close its quotes")
        problem = "quotes are not closed" if "end of data" in cause else "a cell goes on after its closing quote"
        return self._make_error(
            problem, 'write "" for a quote within quotes; if the file quotes no cells, add --no-quotes'
        )

    def _make_error(self, problem: str, hint: str, at: int | None = None) -> CsvError:
        column = (
            "" if at is None else f", column {format_cell_preview(self._names[at]) if at in self._names else at + 1}"
        )
        return CsvError(f"{format_row_location(self._number, self._line)}{column}: {problem}", hint)


def _suggest_unique_columns(layout: Layout) -> str:
    """A value for --columns, in which each repeated name has a number."""
    seen, names = Counter[str](), []
    for name in layout.names[1:-1] if layout.boxed else layout.names:
        seen[normalize_column_name(name)] += 1
        names.append(
            f"{name} {seen[normalize_column_name(name)]}" if name and seen[normalize_column_name(name)] > 1 else name
        )
    line = Writer(guard=False).line(names)[:-1]
    return shlex.quote(line) if len(line) <= 20_000 and line.isprintable() else "A,B,…"


def format_row_location(number: int, line: int) -> str:
    """The place of a row with this ``Row.number`` and ``Row.line``, for a message."""
    return f"row {number}" if number == line else f"row {number} (line {line})"

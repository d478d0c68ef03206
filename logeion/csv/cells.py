"""Converts cells to numbers, dates and other types, in the spellings of many countries. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any

import msgspec

from .options import CellType, Options, format_cell_preview

# No number or date is longer.
LENGTH_MAX = 200
_PLAIN = {0x2212: "-", 0xA0: " ", 0x202F: " ", 0x2009: " ", 0x2019: "'"} | {0xFEE0 + c: chr(c) for c in range(33, 127)}
_CURRENCY = re.compile(r"^([-+(]?)([$€£¥]) ?| ?([$€£¥])(?=[-)]?$)")
_SIGNED = re.compile(r"\((.+)\)|-(.+)|(.+?) ?-|\+?(.+)")
_NUMBERS = {
    mark: re.compile(
        rf"(?=[{mark}]?\d)(?:\d*(?:[{mark}]\d+)?(?:[eE][-+]?\d{{1,3}})?"
        rf"|[1-9]\d?\d?([ '{other}])\d{{3}}(?:\1\d{{3}})*(?:[{mark}]\d+)?)",
        re.ASCII,
    )
    for mark, other in (".,", ",.")
}
_BOOLEANS = dict.fromkeys(("true", "t", "yes", "y", "1", "x", "wahr", "ja"), True)
_BOOLEANS |= dict.fromkeys(("false", "f", "no", "n", "0", "falsch", "nein"), False)
_MONTH_NAMES = (
    "january januar,february februar,march märz mrz,april,may mai,june juni,july juli,august,september sept,"
    "october oktober,november,december dezember"
)
_MONTHS = {
    spelling: month
    for month, names in enumerate(_MONTH_NAMES.split(","), 1)
    for name in names.split()
    for spelling in (name, name[:3])
}
_CLOCK = r"(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d{1,6})0*)?)? ?([ap]m)?"
_TIME = re.compile(_CLOCK, re.ASCII)
_MOMENT = re.compile(rf"(.+?)(?:(?:t|,? +){_CLOCK} ?(z|utc|gmt|[-+]\d\d(?::?[0-5]\d)?)?)?", re.ASCII)
_DATE = re.compile(r"([0-9]{1,4}|[a-zä]+)([-./ ]) ?([0-9]{1,2}|[a-zä]+)[-./, ] ?([0-9]{1,4})")
_NO_DATE = ("00.00.0000", "00/00/0000", "0000-00-00", "00000000")  # as SAP and MySQL write an empty date
_NULL = re.compile(r"\\N|\(?null\)?|#?n/?a|nan|nat|none|nil|[-.?]", re.IGNORECASE)
_FINER = re.compile(r"(?<=:\d\d[.,]\d{6})0*[1-9]\d*")
FIRST_YEAR = 1969  # as in strptime
# Whole columns in the plainest spellings, with a line end after each cell.
_INTEGERS = re.compile(r"(?:-?[0-9]{1,30}\n)*")
_FRACTIONS = {mark: re.compile(rf"(?:-?[0-9]{{1,30}}(?:[{mark}][0-9]{{1,30}})?\n)*") for mark in ".,"}
_ISO_DAYS = re.compile(r"(?:[0-9]{4}-[0-9]{2}-[0-9]{2}\n)*")
_ISO_MOMENTS = re.compile(
    r"(?:\d{4}-\d\d-\d\d[T ](?:[01]\d|2[0-3]):\d\d:\d\d(?:\.\d{1,6})?(?:Z|\+00:00)?\n)*", re.ASCII
)


class CellError(ValueError):
    """A cell that does not fit its type. The arguments are the rest of a sentence about the cell, and a hint."""


class AmbiguousError(CellError):
    """A cell with two readings. A later cell may decide."""


class Cells:
    """The conversions for one file. A file has one decimal mark and one order of dates, which its cells show."""

    def __init__(self, options: Options) -> None:
        self._options = options
        self._missing = frozenset(("", *options.nulls))
        self._currencies: dict[str, str] = {}
        self._marked: set[str] = set()  # the columns whose own cells show the decimal mark
        self._borrowed: dict[str, str] = {}  # by column, the note on a number that the file's mark has decided
        self._latest: tuple[date, str] | None = None  # of the dates whose century is assumed
        self._truncated = ""
        self.known: dict[str, str] = {}  # by option, the value that was given or that a cell has shown
        for option, given in (("--decimal", options.decimal), ("--date-order", options.date_order)):
            if given:
                self.known[option] = given

    def assumption_notes(self) -> list[str]:
        """What the conversions have assumed."""
        notes = [note for column, note in self._borrowed.items() if column not in self._marked]
        if self._latest is not None:
            day, text = self._latest
            notes.append(
                f"years of two digits are read as {FIRST_YEAR} to {FIRST_YEAR + 99}, "
                f"so {format_cell_preview(text)} is {day}; "
                "--first-year 1930 would read them as 1930 to 2029"
            )
        if self._truncated:
            notes.append(f"times are truncated to microseconds, such as {format_cell_preview(self._truncated)}")
        return notes

    def convert_columns(self, columns: Mapping[str, Sequence[str]]) -> dict[str, list[Any]] | None:
        """The values of typed columns whose cells have no line ends, as ``make_converter`` gives, but faster.

        None if a cell is bad, decides an option or causes a note, because then the order of the rows matters.
        """
        types, before = self._options.types, (dict(self.known), dict(self._borrowed), self._truncated)
        with suppress(CellError):
            values = {name: self._convert_column(types[name], name, cells) for name, cells in columns.items()}
            if (self.known, self._borrowed, self._truncated) == before:
                return values
        self.known, self._borrowed, self._truncated = before
        return None

    def _convert_column(self, kind: CellType, column: str, cells: Sequence[str]) -> list[Any]:
        if not self._missing.isdisjoint(cells):
            filled = iter(self._convert_column(kind, column, [cell for cell in cells if cell not in self._missing]))
            return [None if cell in self._missing else next(filled) for cell in cells]
        text, mark = "\n".join(cells) + "\n", self.known.get("--decimal")
        if kind in ("integer", "number") and _INTEGERS.fullmatch(text):
            return list(map(int if kind == "integer" else Decimal, cells))
        if kind == "number" and mark and column in self._marked and _FRACTIONS[mark].fullmatch(text):
            return list(map(Decimal, text.replace(",", ".").split()))
        with suppress(ValueError):
            if kind == "date" and _ISO_DAYS.fullmatch(text):
                return list(map(date.fromisoformat, cells))
            if kind in ("datetime", "timestamp") and _ISO_MOMENTS.fullmatch(text):
                moments = list(map(datetime.fromisoformat, cells))
                if kind == "datetime" or all(moment.tzinfo for moment in moments):
                    return moments
        convert = self.make_converter(kind, column)
        values = {cell: convert(cell) for cell in dict.fromkeys(cells)}
        return [values[cell] for cell in cells]

    def make_converter(self, kind: CellType, column: str) -> Callable[[str], Any]:
        """A function from a cell to its value. It raises CellError."""
        parsers: dict[str, Callable[[str], Any]] = {
            "integer": lambda text: self._parse_integer(text, column),
            "number": lambda text: self._parse_number(text, column),
            "boolean": lambda text: _BOOLEANS[text],
            "date": self._parse_date,
            "time": _parse_time,
            "datetime": self._parse_datetime,
            "timestamp": self._parse_timestamp,
        }
        parse = _parse_json if kind == "json" else parsers[kind]

        def convert_cell(cell: str) -> Any:
            if not (text := cell.strip()) or text in self._options.nulls:
                return None
            try:
                if kind == "json":
                    return parse(text)
                if len(text) <= LENGTH_MAX:
                    if ":" in text and _FINER.search(text):
                        self._truncated, text = self._truncated or text, _FINER.sub("", text)
                    return parse((text if text.isascii() else text.translate(_PLAIN)).lower())
            except CellError:
                raise
            except ValueError, KeyError, OverflowError, RecursionError:
                pass
            hint = f"correct the cell, or keep the column as text: --type '{column}=text'"
            if _NULL.fullmatch(text):
                hint = f"if that means no value, add --null '{text}'; else {hint}"
            elif kind in ("datetime", "timestamp") and text.isdigit():
                hint = f"keep a Unix time as a number: --type '{column}=integer'; else {hint}"
            raise CellError(f"is no {kind}", hint)

        return convert_cell

    def _resolve_ambiguity[T](self, option: str, readings: dict[str, T]) -> T:
        """The reading that fits the rest of the file. ``readings`` has them by the option's value."""
        if not readings:
            raise ValueError
        (choice, first), *others = readings.items()
        if (known := self.known.get(option)) is not None:
            if known not in readings:
                raise CellError(
                    f"needs {option} {choice}, but other cells or the option say {known}",
                    "correct the cell or the option",
                )
            return readings[known]
        if not others:
            self.known[option] = choice
        elif others[0][1] != first:
            other, second = others[0]
            raise AmbiguousError(f"may be {first} or {second}", f"add {option} {choice} or {option} {other}")
        return first

    def _parse_number(self, text: str, column: str) -> Decimal:
        if text.isascii() and text.isdigit():
            return Decimal(text)
        if found := _CURRENCY.search(text):
            symbol = found[2] or found[3]
            if (earlier := self._currencies.setdefault(column, symbol)) != symbol:
                raise CellError(f"has another currency than the {earlier} above", "give the currency its own column")
            text = _CURRENCY.sub(r"\1", text, count=1)
        if (signed := _SIGNED.fullmatch(text)) is None:
            raise ValueError
        digits, sign = signed[signed.lastindex or 0], "" if signed[4] else "-"
        readings = {
            mark: Decimal(sign + digits.replace(found[1] or " ", "").replace(mark, "."))
            for mark, pattern in _NUMBERS.items()
            if (found := pattern.fullmatch(digits))
        }
        number = self._resolve_ambiguity("--decimal", readings)
        if len(readings) == 1 or self._options.decimal:
            self._marked.add(column)
        elif readings["."] != readings[","] and column not in self._borrowed:
            self._borrowed[column] = (
                f"column {format_cell_preview(column)}: {format_cell_preview(text)} is read as {number}, "
                "by the decimal mark of another column; "
                f"if that is wrong, keep the column as text: --type '{column}=text'"
            )
        if abs(number.adjusted()) > 307:  # a reader of JSON would make it infinite, or zero
            raise ValueError
        return number

    def _parse_integer(self, text: str, column: str) -> int:
        number = self._parse_number(text, column)
        if number != (whole := int(number)):
            raise ValueError
        if number.adjusted() >= max(11, len(number.as_tuple().digits)):
            raise CellError("has lost its last digits in a spreadsheet", "export the column as text")
        return whole

    def _parse_date_part(self, text: str) -> date:
        if re.fullmatch(r"(?:19|2[01]|99)[0-9]{6}", text):
            return date.fromisoformat(text)
        if (found := _DATE.fullmatch(text)) is None:
            raise ValueError
        first, mark, second, third = found.groups()
        given = self._options.date_order
        if len(first) == 4 and first.isdigit():
            return _date_from_ordered_parts("ymd", first, second, third)
        if len(third) != 4:
            if given is None:
                raise CellError("has no year of four digits", "add --date-order dmy, mdy or ymd")
            day = _date_from_ordered_parts(
                given, first, second, third, first_year=self._options.first_year or FIRST_YEAR
            )
            if self._options.first_year is None and (self._latest is None or day > self._latest[0]):
                self._latest = day, text
            return day
        if not (first + second).isdigit():
            return _date_from_ordered_parts("dmy" if first.isdigit() else "mdy", first, second, third)
        readings = {}
        for order in ("dmy",) if mark == "." and given is None else ("dmy", "mdy"):
            with suppress(ValueError):
                readings[order] = _date_from_ordered_parts(order, first, second, third)
        # No country writes the month first with points. So such a date says nothing about those with slashes.
        return readings["dmy"] if mark == "." and given is None else self._resolve_ambiguity("--date-order", readings)

    def _parse_date(self, text: str) -> date | None:
        if (moment := self._parse_datetime_as_written(text)) is not None and moment.time() != time():
            raise CellError("has a time of day", "give the column the type datetime or timestamp")
        return moment and moment.date()

    def _parse_datetime_as_written(self, text: str) -> datetime | None:
        if (found := _MOMENT.fullmatch(text)) is None:
            raise ValueError
        day, *clock, offset = found.groups()
        if day in _NO_DATE:
            return None
        zone = None
        if offset:
            digits = offset[1:].replace(":", "") if offset[0] in "+-" else "0"
            shift = timedelta(hours=int(digits[:2]), minutes=int(digits[2:] or 0))
            zone = timezone(-shift if offset[0] == "-" else shift)
        return datetime.combine(self._parse_date_part(day), _time_from_parts(*clock) if clock[0] else time(), zone)

    def _parse_datetime(self, text: str) -> datetime | None:
        moment = self._parse_datetime_as_written(text)
        return moment.astimezone(UTC) if moment and moment.tzinfo else moment

    def _parse_timestamp(self, text: str) -> datetime | None:
        moment = self._parse_datetime(text)
        if moment is None or moment.tzinfo:
            return moment
        if (zone := self._options.time_zone) is None:
            raise CellError("has no time zone", "name it, such as --time-zone Europe/Berlin or --time-zone UTC")
        local = moment.replace(tzinfo=zone)
        if local.utcoffset() != local.replace(fold=1).utcoffset():
            raise CellError(
                f"is in the hour when {zone} changes its clocks", "add the offset to the cell, as in +01:00"
            )
        return local.astimezone(UTC)


def _date_from_ordered_parts(order: str, *parts: str, first_year: int = FIRST_YEAR) -> date:
    year, month, day = (parts[order.index(letter)] for letter in "ymd")
    if len(year) not in (2, 4):
        raise ValueError
    whole = int(year) if len(year) == 4 else first_year + (int(year) - first_year) % 100
    return date(whole, _MONTHS.get(month) or int(month), int(day))


def _time_from_parts(hour: str, minute: str, second: str | None, fraction: str | None, half: str | None) -> time:
    if half and not 1 <= int(hour) <= 12:
        raise ValueError
    hours = int(hour) % 12 + 12 * (half == "pm") if half else int(hour)
    return time(hours, int(minute), int(second or 0), int((fraction or "").ljust(6, "0")))


def _parse_time(text: str) -> time:
    if (found := _TIME.fullmatch(text) or re.fullmatch(r"([0-9]{2})([0-9]{2})([0-9]{2})()()", text)) is None:
        raise ValueError
    return _time_from_parts(*found.groups())


def _parse_json(text: str) -> msgspec.Raw:
    try:
        return msgspec.Raw(msgspec.json.format(text.encode(), indent=-1))
    except msgspec.DecodeError as cause:
        raise ValueError from cause

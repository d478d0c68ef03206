"""Cells with types: numbers and dates in many spellings."""

from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import get_args
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.csv import CsvError, Options, read
from logeion.csv.options import CellType


def values(kind, *cells, **options):
    text = "id;x\n" + "".join(f"{number};{cell}\n" for number, cell in enumerate(cells))
    options = Options(types={"x": kind}, separator=";", header_row=1, **options)
    return [row.cells["x"] for row in read([text.encode()], options)]


@given(st.integers(-(10**15), 10**15), st.sampled_from([",.", ".,", " ,", "\xa0,", "'."]), st.data())
def test_a_number_is_read_with_any_marks_and_signs(cents, marks, data):
    number = Decimal(cents).scaleb(-2)
    digits = f"{abs(number):,.2f}".translate(str.maketrans(",.", marks))
    forms = ["-{}", "{}-", "({})", "\u2212{}", "-${}", "$-{}", "{}- €"] if cents < 0 else ["{}", "+{}", "{} €"]
    assert values("number", data.draw(st.sampled_from(forms)).format(digits)) == [number]


@pytest.mark.second_tier
@given(st.lists(st.dates(date(1900, 1, 1), date(2199, 1, 1)), min_size=1, max_size=4), st.data())
def test_dates_are_read_rightly_or_refused_as_ambiguous(days, data):
    forms = ["%d/%m/%Y", "%m/%d/%Y", "%m-%d-%Y", "%d.%m.%Y", "%Y/%m/%d", "%Y%m%d", "%d %b %Y", "%B %d, %Y", "%F 00:00"]
    form = data.draw(st.sampled_from(forms))
    cells = [day.strftime(form) for day in days]
    if form in forms[:3] and all(day.day <= 12 for day in days) and any(day.day != day.month for day in days):
        with pytest.raises(CsvError, match="--date-order"):
            values("date", *cells)
        assert values("date", *cells, date_order="dmy" if form == forms[0] else "mdy") == days
    else:
        assert values("date", *cells) == days


@given(st.sampled_from(get_args(CellType)), st.text("0123456789.,-+/:() eTZ$[", max_size=12))
def test_any_cell_gives_a_value_or_the_readers_error(kind, cell):
    with suppress(CsvError):
        assert len(values(kind, cell)) == 1


@pytest.mark.parametrize(
    ("kind", "cell", "value"),
    [
        ("text", "007", "007"),
        ("integer", "12.0", 12),
        ("integer", "", None),
        ("number", "1.250E+01", Decimal("12.5")),
        ("number", "0,125", Decimal("0.125")),
        ("number", "0.12345678901234567890123456789012", Decimal("0.12345678901234567890123456789012")),
        ("boolean", "WAHR", True),
        ("date", "00.00.0000", None),
        ("date", "3. März 2030", date(2030, 3, 3)),
        ("time", "12:05 AM", time(0, 5)),
        ("time", "235901", time(23, 59, 1)),
        ("datetime", "1/31/2030 1:02:03.5 PM", datetime(2030, 1, 31, 13, 2, 3, 500000)),
        ("timestamp", "2030-01-31T05:30:00+0530", datetime(2030, 1, 31, tzinfo=UTC)),
        ("timestamp", "2030-01-30 19:00-05", datetime(2030, 1, 31, tzinfo=UTC)),
    ],
)
def test_spellings(kind, cell, value):
    assert values(kind, cell) == [value]


@pytest.mark.parametrize(
    ("kind", "cell", "said"),
    [
        ("number", "1.234", r"may be 1\.234 or 1234; add --decimal \. or --decimal ,"),
        ("number", "1,2,3", "is no number"),
        ("number", "12²", "is no number"),
        ("number", "5%", "is no number"),
        ("number", "-5-", "is no number"),
        ("number", "NaN", "is no number"),
        ("number", "1e999", "is no number"),
        ("integer", "1.5", "is no integer"),
        ("integer", "1.23457E+12", "has lost its last digits"),
        ("date", "45293", "is no date"),
        ("date", "31.01.30", "--date-order"),
        ("date", "2030-02-30", "is no date"),
        ("date", "2030-01-31 12:00", "has a time of day"),
        ("timestamp", "1900000000", "Unix time"),
        ("number", "NULL", "--null 'NULL'"),
        ("timestamp", "2030-01-31 12:00", "--time-zone"),
        ("json", "{a}", "is no json"),
    ],
)
def test_a_doubtful_cell_is_refused_with_row_and_column(kind, cell, said):
    with pytest.raises(CsvError, match=f"^row 2, column 'x': .*{said}"):
        values(kind, cell)


def test_another_cell_or_an_option_decides():
    assert values("number", "1.234", "7", "2,5") == [1234, 7, Decimal("2.5")]
    assert values("number", "2.5", "1,234") == [Decimal("2.5"), 1234]
    assert values("number", "1.234", decimal=",") == [1234]
    assert values("date", "31.01.30", date_order="dmy") == [date(2030, 1, 31)]


@pytest.mark.parametrize(
    ("kind", "cells"), [("number", ["1.5", "1,5"]), ("date", ["13/1/2030", "1/13/2030"]), ("number", ["1 €", "$1"])]
)
def test_cells_that_contradict_each_other_are_refused(kind, cells):
    with pytest.raises(CsvError, match=r"^row 3, column 'x'"):
        values(kind, *cells)


def test_rows_wait_up_to_a_limit_for_the_cell_that_decides(monkeypatch):
    monkeypatch.setattr("logeion.csv.reader.WAITING_MAX", 1000)
    with pytest.raises(CsvError, match=r"^row 2, .*--decimal"):
        values("number", *["1.234"] * 100, "2,5")


def test_a_zone_applies_unless_its_clocks_change():
    berlin = ZoneInfo("Europe/Berlin")
    assert values("timestamp", "01.07.2024 02:30", time_zone=berlin) == [datetime(2024, 7, 1, 0, 30, tzinfo=UTC)]
    for cell in ("27.10.2024 02:30", "31.03.2024 02:30"):
        with pytest.raises(CsvError, match="changes its clocks"):
            values("timestamp", cell, time_zone=berlin)

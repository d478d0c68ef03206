"""The CSV example reads what spreadsheets save."""

import runpy
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "docs/examples/csv_events.py"))
rows, amount_of, Order = EXAMPLE["rows"], EXAMPLE["amount_of"], EXAMPLE["Order"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize(("separator", "newline"), [(",", "\r\n"), (";", "\n"), ("\t", "\r")])
def test_an_export_is_read_however_it_was_saved(tmp_path, encoding, separator, newline):
    text = 'Orders of May\n\nOrder| Customer |PRODUCT|Amount|\n1|zoë|"map, large"|"1.234,50 €"|\n||||\n'
    (tmp_path / "a.csv").write_text(text.replace("|", separator), encoding, newline=newline)
    assert list(rows(tmp_path / "a.csv")) == [Order(1, "zoë", "map, large", 1234.5)]


@given(st.integers(-(10**12), 10**12), st.sampled_from([",.", ".,", " ,", "'."]))
def test_an_amount_is_read_with_any_marks(cents, marks):
    assert amount_of(f"{cents / 100:,.2f}".translate(str.maketrans(",.", marks)), None) == cents / 100


@pytest.mark.parametrize(
    ("amount", "said"),
    [("NaN", "no number"), ("1e999", "no number"), ("1.234", "--decimal"), ("1,5", "quotes"), ("\x81", "--encoding")],
)
def test_a_doubtful_row_is_refused_with_its_line(tmp_path, amount, said):
    (tmp_path / "a.csv").write_text(f"order,customer,product,amount\n\n1,ada,map,{amount}\n", "latin-1")
    with pytest.raises(SystemExit, match=f"line 3: .*{said}"):
        list(rows(tmp_path / "a.csv"))


def test_a_named_decimal_mark_or_an_exponent_decides():
    assert [amount_of("1.234", mark) for mark in ".,"] == [1.234, 1234]
    assert amount_of("1.200E+01", None) == 12

"""The CSV example reads what spreadsheets save."""

import runpy
from pathlib import Path

import pytest

import logeion
import logeion.testing

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "docs/examples/csv_events.py"))
rows, export, Order = EXAMPLE["rows"], EXAMPLE["export"], EXAMPLE["Order"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize(("separator", "newline"), [(",", "\r\n"), (";", "\n"), ("\t", "\r")])
def test_an_export_is_read_however_it_was_saved(tmp_path, encoding, separator, newline):
    text = 'Orders of May\n\nOrder| Customer |PRODUCT|Amount|\n1|zoë|"map, large"|"1.234,50 €"|\n||||\n'
    (tmp_path / "a.csv").write_text(text.replace("|", separator), encoding, newline=newline)
    assert list(rows(tmp_path / "a.csv")) == [Order(1, "zoë", "map, large", 1234.5)]


@pytest.mark.parametrize(
    ("amount", "said"),
    [("NaN", "no number"), ("1e999", "no number"), ("1.234", "--decimal"), ("1,5", "quotes"), ("\x81", "--encoding")],
)
def test_a_doubtful_row_is_refused_with_its_line(tmp_path, amount, said):
    (tmp_path / "a.csv").write_text(f"order,customer,product,amount\n\n1,ada,map,{amount}\n", "latin-1")
    with pytest.raises(SystemExit, match=f"row 3.*.*{said}"):
        list(rows(tmp_path / "a.csv"))


@pytest.mark.second_tier
def test_an_order_is_known_by_its_number_wherever_it_stands():
    with logeion.testing.broker() as broker, logeion.connect(broker.bootstrap) as client:
        client.admin.create_topic("orders")
        exports = [[Order(number, "ada", "map", 1.0) for number in numbers] for numbers in ([1, 2], [3, 1, 2])]
        assert [export(client, orders) for orders in exports] == [2, 1]
        assert EXAMPLE["published"](client) == {1, 2, 3}

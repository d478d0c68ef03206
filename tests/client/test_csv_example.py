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
        assert EXAMPLE["published"](client).keys() == {1, 2, 3}


@pytest.mark.second_tier
def test_no_order_is_published_twice_on_a_bad_day(capsys, monkeypatch):
    first, second = Order(1, "ada", "map", 1.0), Order(2, "ada", "map", 1.0)
    with logeion.testing.broker() as broker, logeion.connect(broker.bootstrap) as client:
        EXAMPLE["create_topics"](client)
        assert {row.name: row.value for row in client.admin.topic_configs("orders")}["retention.ms"] == "-1"
        published = EXAMPLE["published"]

        def let_another_run_overtake(client):
            known = published(client)
            monkeypatch.setitem(export.__globals__, "published", published)
            assert export(client, [first]) == 1
            return known

        monkeypatch.setitem(export.__globals__, "published", let_another_run_overtake)
        with pytest.raises(logeion.TransactionFatalError):
            export(client, [first])
        assert export(client, [Order(1, "ada", "map", 9.0), second]) == 1
        assert "the order 1 has changed" in capsys.readouterr().err
        events = list(EXAMPLE["read"](client, "billing"))
        assert [event.value for event in events] == [first, second]

        client.admin.alter_topic("orders", set_values={"retention.ms": "604800000"})
        EXAMPLE["create_topics"](client)
        assert "--set retention.ms=-1" in capsys.readouterr().err
        client.admin.delete_records("orders", events[0].partition, events[1].offset)
        with pytest.raises(SystemExit, match="has lost records"):
            export(client, [first, second])

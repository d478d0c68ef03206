"""The CSV reader: files as people save them, and what it refuses."""

import csv
import io
import pickle
import tracemalloc

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from logeion.csv import CsvError, Options, Reader, Writer, read

SAP_LIST = """\
30.12.2030          Dynamic List Display          1
---------------------------------
|Order |Text          |   Amount|
|-------------------------------|
|000017|"Big" 12" pipe|1.200,00 |
|000018|left|right    |   12,00-|
---------------------------------
\f30.12.2030          Dynamic List Display          2
---------------------------------
|Order |Text          |   Amount|
|-------------------------------|
|000019|              |    0,50 |
|*     |              |1.188,50 |
---------------------------------
"""


def rows(data, notes=None, **options):
    data = data.encode() if isinstance(data, str) else data
    return [row.cells for row in read([data], Options(**options), None if notes is None else notes.append)]


def in_pieces(data, size):
    return [data[at : at + size] for at in range(0, len(data), size)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32", "cp1252"])
@pytest.mark.parametrize(("separator", "newline"), [(",", "\r\n"), (";", "\n"), ("\t", "\r"), ("|", "\n")])
def test_a_file_is_read_however_it_was_saved(encoding, separator, newline):
    text = 'Orders of May~~~\n\norder~ name ~amount~\n007~Zoë Größe~"1,5 €"~\n~~~\n8~"a ""b""\0c;d "~ 2~\n'
    data = text.replace("~", separator).replace("\n", newline).replace("\0", "\r\n").encode(encoding)
    found = [(row.number, row.line, row.cells) for row in read(in_pieces(data, 3))]
    assert found == [
        (4, 4, {"order": "007", "name": "Zoë Größe", "amount": "1,5 €"}),
        (6, 6, {"order": "8", "name": 'a "b"\r\nc;d ', "amount": "2"}),
    ]


def test_a_list_of_sap_loses_its_frame_pages_and_totals():
    notes = []
    assert [tuple(map(str, row.values())) for row in rows(SAP_LIST, notes, types={"amount": "number"})] == [
        ("000017", '"Big" 12" pipe', "1200.00"),
        ("000018", "left|right", "-12.00"),
        ("000019", "", "0.50"),
    ]
    assert [note.split(":")[0].removeprefix("left out ") for note in notes] == [
        "above the header",
        "between the pages",
        "as a repeated header",
        "as a total",
    ]


@pytest.mark.parametrize(
    "text",
    [
        "a,b\nx,1",
        "sep=;\na;b\nx;1\n",
        "# made by a script\na,b\nx,1\n",
        "Exported: today\n\na,b,\nx,1,\n",
        "a,b\nx,1,\n",
        "a,b,\nx,1\n",
        "a,b\n---,---\nx,1\n",
        "a,b\nx,1\na,b\n",
        "| a | b |\n|:--|---|\n| x | 1 |\n",
        "30.12.2030\t\tList\t\t1\n\n\ta\tb\n\n\tx\t1\n",
    ],
)
def test_what_is_not_data_is_left_out(text):
    assert rows(text) == [{"a": "x", "b": "1"}]


@pytest.mark.parametrize(
    ("text", "first"),
    [
        ("a;b\n1,5;2,5\n", {"a": "1,5", "b": "2,5"}),
        ('id,text\n1,"a;b\nc;d\ne;f\ng;h"\n', {"id": "1", "text": "a;b\nc;d\ne;f\ng;h"}),
        (",a\n0,x\n1,y\n", {"column_1": "0", "a": "x"}),
        ("land,2029,2030\nx,1,2\n", {"land": "x", "2029": "1", "2030": "2"}),
        ("mail\na@example.org\n", {"mail": "a@example.org"}),
        ("a,b\nx,n/a\ny,1\nz,2\n", {"a": "x", "b": "n/a"}),
        ("a,b,c\nTotal,Paris,5\n", {"a": "Total", "b": "Paris", "c": "5"}),
        ("a,b\n'=1,'+2\n", {"a": "'=1", "b": "'+2"}),
        ("a,b\n---,\n", {"a": "---", "b": ""}),
        ("a,b\n-,---\n", {"a": "-", "b": "---"}),
    ],
)
def test_odd_data_stays_data(text, first):
    assert rows(text)[0] == first


@pytest.mark.parametrize(
    ("data", "said", "option", "first"),
    [
        ("a;b,c\nx;1,5\n", "row 1: .*--separator", {"separator": ";"}, ["x", "1,5"]),
        ("x,1\ny,2\n", "row 1, column 2: .*--columns", {"columns": ["a", "b"]}, ["x", "1"]),
        ("a,b\n,kg\nx,1\ny,2\n", "row 2, column 2: .*--skip-row 2", {"skip_rows": [2]}, ["x", "1"]),
        ("By,ada\n\na,b\nx,1\ny,2\n", "row 3, .*--header-row 3", {"header_row": 3}, ["x", "1"]),
        ("a,b\nx,y,z\nu,v,w\n", "row 1 or row 2", {"header_row": 1, "columns": "abc"}, ["x", "y", "z"]),
        ("name\nDoe, Jo\nRoe, Al\n", "row 1 or row 2", {"separator": ";"}, ["Doe, Jo"]),
        ("Title\n\nname\nx\n", "row 1 or row 3", {"key_column": "Name"}, ["x"]),
        ("a,b\nTotal,1\n", "row 2, column 'a': .*--totals", {"totals": "keep"}, ["Total", "1"]),
        ("a,b\nx,1\nSumme,1\n", "row 3, .*--totals", {"totals": "skip"}, ["x", "1"]),
        ("a,b\nx\ny,1\n", "row 2, column 'b': .*--pad-rows", {"pad_rows": True}, ["x", ""]),
        ('a\tb\nx\t1\n"Big" box\t2\n', "row 3: .*--no-quotes", {"no_quotes": True}, ["x", "1"]),
        ("a,b,c\n-,,-\n1,x,2\n3,y,4\n", "row 2, .*--skip-row 2", {"skip_rows": [2]}, ["1", "x", "2"]),
        ("a,a\nx,1\n", "columns 1 and 2 .*--columns", {"header_row": 1, "columns": "ab"}, ["x", "1"]),
    ],
)
def test_an_ambiguous_file_is_refused_and_the_named_option_decides(data, said, option, first):
    with pytest.raises(CsvError, match=said):
        rows(data)
    assert list(rows(data, **option)[0].values()) == first


@pytest.mark.parametrize(
    ("data", "said"),
    [
        ('a,b\n"x\ny",1\nz,"2\n', r"row 3 \(line 4\): quotes are not closed"),
        ("a,b,c\nx,1,\nDoe, Jo,2,\ny,3,\n", "row 3, column 4: the row has 4 cells"),
        ("a,b,\nx,1,\ny,2,5\nz,3,\n", "row 3, column 3: '5' is in a column without a name"),
        ("a,b\nx,1\n,2\n", "row 3, column 'a': the key is empty"),
        ("b,c\nx,1\n", "no column 'a', only 'b', 'c'"),
        ("a    b\n-----\nx    1\n", "only spaces divide"),
        ("a,b\nZoë,1\n".encode() + "Zoë,2\n".encode("cp1252"), "row 3, column 'a': the encoding"),
        ("a,b\nZoë,1\n".encode("cp1252") + "Zoë,2\n".encode(), "row 2, column 'a': the encoding"),
        ("a,b\nx,1\n".encode("utf-16")[:-1], "row 2, column 'b': the encoding|is not utf-16"),
        (b"PK\3\4....", "spreadsheet"),
        (b"\xd0\xcf\x11\xe0....", "workbook"),
    ],
)
def test_a_broken_file_is_refused_with_its_place(data, said):
    with pytest.raises(CsvError, match=said) as caught:
        rows(data, key_column="a")
    assert pickle.loads(pickle.dumps(caught.value)).hint == caught.value.hint


@pytest.mark.parametrize(
    "text",
    [
        "a;n;c\nAda;10,00;EUR\nBob;5,00;EUR\nTotal;15,00;EUR\n",
        "a,b,n\nAda,x,4\nAda,y,6\nAda Total,,10\nBob,x,5\nBob Total,,5\nGrand Total,,15\n",
        "a,n\nAda,4\nAda,6\nAda Ergebnis,10\nBob,5\nBob Ergebnis,5\n",
        "a,b,n\nEast,x,20\nEast,y,-5\nEast,Total,15\n",
        "-----\n|a  |b|n |\n| 47|1|10|\n| 47|2| 5|\n|* 47| |15|\n|** | |15|\n",
        "a,n\nTotal,10\nAda,10\nTotal,5\nBob,5\n",
        "a,id,n\nUp,1,4\nIt,2,6\nTotal Recall,3,5\n",
        "a,n,c\nShell,10,EUR\nTOTAL,5,EUR\n",
        "a,b,n\nColgate,x,8\nColgate Total,,7\n",
        "item,a,n\n10,Shell,4\n20,Aral,6\n30,TOTAL,5\n",
        "id,n,b,c\n1,4,7,8\n2,6,*,\n3,5,*,\n",
        "-----\n|a|n|b|\n|x|5| |\n|x|5|*|\n|y|5| |\n",
        "year,a,n\n2030,x,10\n2030,y,5\n2030,Total,15\n",
        "a,b,n\nAda,x,10\nAda,y,5\nAda Total,,15.1\n",
        "a,n,p,t\nx,15,$2,Short\nTotal,15,--,--\n",
        "a,n,p\nx,10,2\ny,5,3\nAccount Total,15,\u2014\n",
        "a,n,p\nShell,10,-\nTotal,5,-\n",
        "a,n,p\nx,10,--\ny,5,3\nTotal,15,--\n",
        pytest.param("a,n,c\n" + "x,0.01,EUR\n" * 1500 + "Total,15.00,EUR\n", id="long"),
    ],
)
def test_totals_are_skipped_and_data_is_not(text):
    assert sum(row["n"] for row in rows(text, totals="skip", types={"n": "number"})) == 15


@pytest.mark.parametrize("middle", ["7", "1.2.2030"])
def test_skipped_totals_that_are_no_sums_are_named(middle):
    notes, text = [], f"a,d,n\nx,{middle},40\ny,{middle},40\nTOTAL,{middle},55\n"
    found = rows(text + text[6:] * 21, notes, totals="skip")
    assert [row["a"] for row in found] == ["x", "y"] * 22
    [note] = notes
    assert "not the sum of the rows above: row 4 (" in note and "row 7 (" in note and note.endswith("and 2 more")


@pytest.mark.parametrize(
    ("text", "options", "said"),
    [
        ("a,n,c\nx,10,EUR\ny,5,EUR\nTotal,15,EUR\n", {}, "row 4, .*--totals skip"),
        ("a,n,p,t\nx,10,2,Long\ny,5,3,Short\nTotal,15,--,--\n", {}, "row 4, .*--totals skip"),
        ("Report:,News\nOwner:,Sales\n\nname,town\nAda,Rome\n", {}, "--header-row 4"),
        ("# generated, do not edit\nname,town\nAda,Rome\n", {}, "--header-row 2"),
        ("\ufeffa,b\nx,y\n\ufeffb,a\ny,x\n", {}, "row 3: another file"),
        ("<!DOCTYPE html>\n<p>Log in</p>\n", {}, "HTML"),
        ("a,b,a\nx,y,z\n", {}, "--columns 'a,b,a 2'"),
    ],
)
def test_what_would_be_misread_is_refused(text, options, said):
    with pytest.raises(CsvError, match=said):
        rows(text, **options)


@pytest.mark.parametrize(
    ("data", "options", "last", "said"),
    [
        ("a,b\nx,Tábor\ny,Plzeň\n".encode("cp1250"), {}, "Plzeň", "cp1250; if 'Tábor' or 'Plzeň' is wrong"),
        ('\ufeff"a",b\nx,y\n\ufeff"a",b\n', {}, "y", "repeated header"),
        ("# name,town\nAda,Rome\nBob,Oslo\n", {}, "Oslo", "row 1 is read as the header"),
        ("# host,role\nlocalhost,web\na.example,db\nb.example,db\n", {}, "db", "row 1 is read as the header"),
        ("a^b\nx^y\n", {}, "x^y", "if '^' divides"),
        ("a,b\nx,'+49\n", {}, "'+49", "with the apostrophe"),
        ("a,b,c\nx,y,1\nTotal,Paris,5\n", {}, "5", "may be a total"),
        ("a,year,b,c\nShell,2030,-,1\nTotal,2030,-,5\n", {}, "5", "may be a total"),
        ("a,c,b\nShell,-,5\nTotal,-,5\n", {}, "5", "may be a total"),
        ("a,n,c,b\nShell,51,-,3\nTotal,5,-,3\n", {"totals": "skip"}, "3", "may be a total"),
        ("a,c,b\nShell,-,50\nAral,x,50\nTotal Wine,-,101\n", {"totals": "skip"}, "101", "may be a total"),
        ('a\tb\n1\t"Hose\n2\tTap\n\n3\t3/4"\n4\tPipe\n', {}, "Pipe", "--no-quotes reads one by one: row 2"),
        ('a\tb\n1\t"Hose\n2\t3/4"\n', {"no_quotes": True}, '3/4"', ""),
        ('a,b,c\n1,"Main St\nRome, Italy",x\n', {}, "x", ""),
        ('a\n"Main St\nRome"\n', {}, "Main St\nRome", ""),
        ("a;b\n2,90;52.520\n", {"types": {"a": "number", "b": "number"}}, "52520", "of another column"),
        ("a;b\nx;1.200\ny;2,5\n", {"types": {"b": "number"}}, "2.5", ""),
        ("b\n14.03.65\n", {"types": {"b": "date"}, "date_order": "dmy"}, "2065-03-14", "--first-year"),
        ("b\n14.03.65\n", {"types": {"b": "date"}, "date_order": "dmy", "first_year": 1930}, "1965-03-14", ""),
        ("b\n12:00:00.1234567\n", {"types": {"b": "time"}}, "12:00:00.123456", "truncated"),
        ('a,b\nx,"NA"\n', {"nulls": ["NA"], "types": {"b": "number"}}, "None", ""),
        ('a,b\n"x",NA\n', {"nulls": ["NA"]}, "None", ""),
        ('a,b\nx,"NA"\n', {"nulls": ["NA"]}, "NA", ""),
    ],
)
def test_a_guess_gets_a_note_and_a_certainty_gets_none(data, options, last, said):
    notes = []
    assert str([*rows(data, notes, **options)[-1].values()][-1]) == last
    assert len(notes) == bool(said) and said in "".join(notes)


@pytest.mark.parametrize("cell", ["x,", '"x",', '"x\n",'])
def test_a_row_with_too_many_cells_is_refused_but_separators_in_quotes_do_not_count(cell, monkeypatch):
    monkeypatch.setattr("logeion.csv.records.CELLS_MAX", 100)
    with pytest.raises(CsvError, match=r"row 3: the row has more than .* cells"):
        rows(f'a,b\nx,"{"," * 500}"\n{cell * 500}\n', separator=",", header_row=1)


USUAL = {"text": "x", "integer": "7", "number": "2,50", "date": "2030-01-02", "timestamp": "2030-01-02T03:04:05Z"}
ODD = ["", " 1 ", '" 1"', '"x\ny"', "-0", "007", "1.234", "2.5", "NA", "Total", "---", "a", "b", "\ufeffa", '"\'=1"']
ODD += ["x;y", '"', "0000-00-00", "2030-02-30", "2030-01-02 03:04:05", "01/02/2030", "13/02/2030", "é", "\udcff"]


@pytest.mark.second_tier
@given(st.sampled_from(list(USUAL)), st.data())
def test_blocks_of_rows_are_read_as_single_rows_are(kind, data):
    table = [["k", USUAL[kind]] for _ in range(40)]
    for at, cells in data.draw(
        st.dictionaries(st.integers(0, 39), st.tuples(*[st.none() | st.sampled_from(ODD)] * 2), max_size=2)
    ).items():
        table[at] = [usual if cell is None else cell for usual, cell in zip(table[at], cells, strict=True)]
    text = "".join(f"{a};{b}\n" for a, b in ["ab", *table]).encode(errors="surrogateescape")
    key = data.draw(st.sampled_from([None, "b"]))
    options = Options(types={"b": kind}, separator=";", header_row=1, nulls=["NA"], skip_rows=[38], key_column=key)

    def result(block_min):
        found = []
        with pytest.MonkeyPatch.context() as patch:
            for name, value in (("reader.BLOCK_MIN", block_min), ("reader.BLOCK_MAX", 4), ("totals.SUMMED_ROWS", 2)):
                patch.setattr(f"logeion.csv.{name}", value)
            try:
                found.extend(map(repr, read([text], options, found.append)))
            except CsvError as error:
                found.append(str(error))
        return found

    assert result(1) == result(99)


@pytest.mark.parametrize(
    ("kind", "usual", "earlier", "later"),
    [("number", "7", "1,234", "5,678"), ("time", "01:02", "01:02:03.1234567", "01:02:03.7654321")],
)
def test_notes_follow_the_order_of_the_rows_and_not_of_the_columns(kind, usual, earlier, later):
    table, notes = [[usual, usual, "0,5"] for _ in range(1500)], []
    table[1300][1], table[1301][0] = earlier, later
    text = "".join(";".join(row) + "\n" for row in ["abc", *table])
    rows(text, notes, types={"a": kind, "b": kind, "c": "number"})
    assert earlier in notes[0]


@pytest.mark.parametrize("unsummed_max", [0, 10_000, 10**9])
@pytest.mark.parametrize(("figure", "is_sum"), [(sum(range(700)), True), (sum(range(600)), False)])
def test_a_total_is_compared_with_all_rows_above_whenever_they_are_added_up(figure, is_sum, unsummed_max, monkeypatch):
    monkeypatch.setattr("logeion.csv.totals._UNSUMMED_MAX", unsummed_max)
    notes = []
    text = "name,n\n" + "".join(f"x,{n}\n" for n in range(700)) + f"Total,{figure}\n"
    assert len(rows(text, notes, totals="skip")) == 700
    assert len(notes) == 1 and ("not the sum" not in notes[0]) == is_sum


def test_with_separator_and_header_a_row_waits_for_no_sample():
    reader = Reader(Options(separator=",", header_row=1))
    assert [[row.cells["a"] for row in reader.feed(line)] for line in (b"a,b\n", b"x,1\n", b"y,2\n")] == [
        [],
        ["x"],
        ["y"],
    ]


@pytest.mark.second_tier
def test_memory_does_not_grow_with_the_rows():
    def peak(pieces):
        tracemalloc.start()
        try:
            count = sum(1 for _ in read([b"a,b\n", *[b"x,1\n" * 250] * pieces], Options(types={"b": "integer"})))
            assert count == 250 * pieces
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak(20) < peak(2) + 20_000


CELLS = st.text("ab1,;\t|\"'\r\n =-+@*.é", max_size=6) | st.text(max_size=4)
TABLES = st.integers(1, 3).flatmap(lambda n: st.lists(st.lists(CELLS, min_size=n, max_size=n), min_size=1, max_size=5))


@pytest.mark.second_tier
@given(TABLES, st.sampled_from(",;\t|"), st.integers(1, 40))
def test_written_rows_come_back_or_the_error_names_the_option_that_brings_them_back(table, separator, size):
    names = ["id", "some name", "x"][: len(table[0])]
    table = [row for row in table if any(row) and row != names]
    data = in_pieces("".join(map(Writer(separator).line, [names, *table])).encode(), size)
    expected = [dict(zip(names, row, strict=True)) for row in table]
    try:
        found = [row.cells for row in read(data)]
    except CsvError as error:
        assert "--header-row" in error.hint or "--totals" in error.hint
        found = [row.cells for row in read(data, Options(header_row=1, totals="keep"))]
    assert found == expected


@given(st.lists(CELLS, min_size=1, max_size=3))
def test_no_written_cell_is_a_formula(cells):
    [written] = csv.reader(io.StringIO(Writer().line(cells), newline=""))
    for cell in written:
        assert cell.lstrip()[:1] not in ("=", "+", "@") and cell[:1] not in ("\t", "\r")
        assert not cell.lstrip().startswith("-") or set(cell[1:]) <= set("0123456789.,eE+-")


@pytest.mark.second_tier
@given(TABLES, st.sampled_from(",;\t|"), st.sampled_from([csv.QUOTE_MINIMAL, csv.QUOTE_ALL]))
def test_what_python_writes_is_read_or_refused_but_never_misread(table, separator, quoting):
    table = [["k", *(cell.strip().lstrip("'") for cell in row)] for row in table]
    names = ["key", "b", "c", "d"][: len(table[0])]
    text = io.StringIO()
    csv.writer(text, delimiter=separator, quoting=quoting).writerows([names, *table])
    try:
        found = rows(text.getvalue())
    except CsvError:
        assume(False)
    assert found == [dict(zip(names, row, strict=True)) for row in table]


@given(st.binary(max_size=40) | st.text('a1,;|"-\r\n .', max_size=40).map(str.encode), st.integers(1, 5), st.data())
def test_any_bytes_give_the_same_rows_or_error_in_any_pieces(data, size, more):
    options = more.draw(
        st.sampled_from([Options(), Options(header_row=2, pad_rows=True), Options(columns=["a", "b"], key_column="b")])
    )

    def result(pieces):
        try:
            return list(read(pieces, options))
        except CsvError:
            return None

    assert result(in_pieces(data, size)) == result([data])

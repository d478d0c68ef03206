"""``produce --input csv`` and ``consume -o csv``, against a real node."""

from __future__ import annotations

import asyncio
import csv
import hashlib
import io
import json
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

import logeion
import logeion.aio
from logeion.cli.kit.common import CliError
from logeion.cli.records.csv_items import CsvItems, as_json, cell_to_key_bytes
from logeion.cli.records.csv_table import CsvTable
from logeion.cli.records.items import BadLineError, Form
from logeion.cli.records.publishing import Publishing
from logeion.cli.records.record_json import Item
from logeion.client.letters.redrive_harms import find_redrive_side_effects
from logeion.client.letters.sources import LetterSource
from logeion.client.positions import TopicPartition
from logeion.client.producer.transaction_sender import TransactionSender
from logeion.csv import Options
from logeion.wire.records import Record
from tests.cli.terminals import Session
from tests.cli.test_guide import check_examples, examples
from tests.cli.test_schema import Shell
from tests.cli.test_schema import shell as shell
from tests.harness.broker import running_broker
from tests.harness.polling import until

pytestmark = pytest.mark.second_tier

TP = TopicPartition("t", 0)
COMMAND = [sys.executable, "-m", "logeion"]
ONCE = "produce NAME a.csv --input csv --key-column id --transaction"


def write_rows(count: int) -> None:
    Path("a.csv").write_text("id,text\n" + "".join(f"{n},row number {n}\n" for n in range(count)))


def keys(shell: Shell) -> list[int]:
    return sorted(map(int, shell.ok("consume NAME --format", "%k\n").split()))


def committed(shell: Shell, count: int) -> None:
    """Readers see a transaction a moment after its commit."""
    until(lambda: len(keys(shell)) >= count, 60, "the committed rows")
    assert keys(shell) == list(range(count))


TEXTS = st.text("a1,;\"'\r\n =-+@é", max_size=6) | st.text(max_size=4)
VALUES = st.fixed_dictionaries(
    {
        "id": TEXTS.filter(bool),
        "text": TEXTS,
        "n": st.none() | st.integers(),
        "x": st.floats(-1e300, 1e300).filter(lambda x: not 0 < abs(x) < 1e-300),
        "ok": st.booleans(),
        "more": st.lists(TEXTS, max_size=2),
    }
)


@given(st.lists(VALUES, min_size=1, max_size=4), st.sampled_from(",;\t"), st.booleans())
def test_what_consume_writes_produce_reads_back(values, separator, bom):
    table = CsvTable("id", (), separator, bom, False, print)
    records = [Record(n, 0, value["id"].encode(), json.dumps(value).encode(), []) for n, value in enumerate(values)]
    data = table.format_records(TP, records[:1]) + table.format_records(TP, records[1:])
    types = {"n": "integer", "x": "number", "ok": "boolean", "more": "json"}
    items = CsvItems(
        [""], Form(), Options(types=types, key_column="id", decimal=".", header_row=1), as_json, cell_to_key_bytes
    )
    found = [*items.parse_chunk(data), *items.parse_chunk(b"")]
    assert [(item.key.decode(), json.loads(item.value)) for item in found] == [(v["id"], v) for v in values]


def test_a_key_column_that_the_file_may_lack_gives_no_key():
    items = CsvItems([""], Form(), Options(key_column="id", optional=["id"]), as_json, cell_to_key_bytes)
    assert [item.key for data in (b"a,b\nx,1\n", b"") for item in items.parse_chunk(data)] == [None]


@pytest.mark.parametrize("before", [0, 300])
def test_the_settings_after_a_refused_row_have_nothing_from_later_rows(before):
    def refuse_zero(cells):
        return as_json(cells) if cells["n"] else bytes.fromhex("refused")

    items = CsvItems([""], Form(), Options(types={"n": "number"}), refuse_zero, cell_to_key_bytes)
    with pytest.raises(BadLineError, match=f"row {before + 2}: "):
        list(items.parse_chunk(b"a;n\n" + b"x;1\n" * before + b"x;0\n" + b"x;2,5\n" * 300))
    assert "decimal" not in items.settings[0]


def test_wide_rows_are_not_held_by_the_hundred():
    items = CsvItems([""], Form(), Options(), as_json, cell_to_key_bytes)
    data = (",".join(f"{'name' * 250}{n}" for n in range(100)) + "\n" + ("1," * 99 + "1\n") * 20).encode()
    assert [len(rows.values) for part in (data, b"") for rows in items.encode_chunk(part)] == [1] * 20


def test_consume_drops_no_field_and_no_byte_silently():
    def lines(*batches, key_column=None, columns=()):
        table = CsvTable(key_column, columns, ",", False, False, notes.append)
        return b"".join(
            table.format_records(TP, [Record(7, 0, b"k", value, []) for value in batch]) for batch in batches
        )

    notes = []
    assert lines([b'{"a":1.50}', None, b'{"b":"=1"}', b"text"]) == b'a,b,value\n1.50,,\n,"\'=1",\n,,text\n'
    assert "without a value" in notes[0]
    assert lines([b'{"a":1}'], [b'{"b":2}'], columns=["b"], key_column="key") == b"key,b\nk,\nk,2\n"
    with pytest.raises(CliError, match=r"offset 7 of t\[0\] has the field 'b'") as caught:
        lines([b'{"a":1}'], [b'{"b":2}'])
    assert caught.value.hint.endswith("--columns a,b")
    with pytest.raises(CliError, match="not UTF-8"):
        lines([b"\xff"])
    with pytest.raises(CliError, match="another value in its field 'a'"):
        lines([b'{"a":1}'], key_column="a")


def test_files_go_in_with_their_own_headers_and_come_out_as_one(shell: Shell) -> None:
    Path("a.csv").write_text('Report\n\nId;Note\n007;"two\nlines"\n', "utf-16")
    Path("b.csv").write_text("Note,Id\n=1+1,008\n")
    done = shell.run("produce NAME a.csv b.csv --input csv --key-column id")
    assert done.code == 0 and "a.csv: left out above the header: row 1" in done.err and "2 records" in done.err
    assert list(csv.reader(io.StringIO(shell.ok("consume NAME -o csv --key-column key")))) == [
        ["key", "Id", "Note"],
        ["007", "007", "two\nlines"],
        ["008", "008", "'=1+1"],
    ]


def test_a_bad_row_stops_a_file_before_anything_is_published(shell: Shell) -> None:
    Path("a.csv").write_text("id,n\n" + "1,2\n" * 300 + "2,x\n")
    shell.fails("produce NAME a.csv --input csv --type n=integer", 1, "row 302, column 'n'", "nothing is published")
    shell.fails("consume NAME", 3)
    shell.fails("produce NAME a.csv --input csv --type n=int", 2, "'integer'")
    shell.fails("produce NAME a.csv --input csv --encoding utf9", 2, "no encoding")
    shell.fails("produce NAME a.csv --key-column id", 2, "--key-column needs --input csv")
    shell.fails("consume NAME --bom", 2, "need -o csv")


AVRO = {
    "type": "record",
    "name": "Order",
    "fields": [
        {"name": "order_no", "type": "string"},
        {"name": "count", "type": ["null", "int"]},
        {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
        {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    ],
}
PROPERTIES = {
    "order_no": {"type": "string"},
    "count": {"type": "integer"},
    "amount": {"type": "number"},
    "at": {"type": "string", "format": "date-time"},
}
PROTO = """syntax = "proto3"; import "google/protobuf/timestamp.proto";
message Order { string order_no = 1; optional int32 count = 2; double amount = 3; google.protobuf.Timestamp at = 4; }"""


@pytest.mark.parametrize(
    ("file", "schema"),
    [
        ("s.avsc", json.dumps(AVRO)),
        ("s.json", json.dumps({"type": "object", "properties": PROPERTIES, "additionalProperties": False})),
        ("s.proto", PROTO),
    ],
    ids=["avro", "json", "protobuf"],
)
def test_a_subject_gives_the_types_in_both_directions(shell: Shell, file: str, schema: str) -> None:
    Path(file).write_text(schema)
    Path("k.avsc").write_text('"string"')
    shell.ok(f"schema register NAME {file}")
    shell.ok("schema register NAME-key k.avsc")
    Path("a.csv").write_text("Order No.;COUNT;Amount;At;X\n007;1.200;12,50-;31.01.2030 13:00;a\n8;;1;01.02.2030;b\n")
    line = "--input csv --subject NAME --key-subject NAME-key --key-column order_no"
    shell.fails(f"produce NAME a.csv {line}", 1, "row 2, column 'at'", "--time-zone")
    shell.fails(f"produce NAME a.csv {line} --time-zone UTC", 1, "row 2: ", "X", "--skip-column")
    shell.ok(f"produce NAME a.csv {line} --time-zone Europe/Berlin --skip-column x")
    written = shell.ok("consume NAME -o csv --key-column order_no")
    assert [(r["order_no"], r["count"], float(r["amount"]), r["at"]) for r in csv.DictReader(io.StringIO(written))] == [
        ("007", "1200", -12.5, "2030-01-31T12:00:00Z"),
        ("8", "", 1, "2030-01-31T23:00:00Z"),
    ]
    assert "007;1200;-12,5" in shell.ok("consume NAME -o csv --separator ; --decimal ,")
    Path("b.csv").write_text(written)
    shell.ok(f"produce NAME-copy b.csv {line}")
    assert shell.ok("consume NAME-copy") == shell.ok("consume NAME")
    Path("c.csv").write_text("order_no,amount,at\n9,1,2030-01-31T12:00:00Z\n")
    shell.fails("produce NAME c.csv --input csv --subject NAME --key-column count", 1, "there is no column 'count'")


def test_a_second_try_adds_nothing_until_its_group_or_the_topic_is_deleted(shell: Shell) -> None:
    write_rows(3)
    assert "3 records" in shell.run(ONCE).err
    second = shell.run(ONCE)
    assert second.code == 0 and "already in NAME" in second.err and "0 records" in second.err
    committed(shell, 3)
    shell.ok(second.err.split("`")[1].removeprefix("logeion "))
    assert "3 records" in shell.run(ONCE).err
    shell.ok("topic delete NAME --yes")
    shell.ok("topic create NAME")
    assert "3 records" in shell.run(ONCE).err


def one_row_files(*names: str) -> None:
    for number, name in enumerate(names):
        Path(name).write_text(f"id,text\n{number},x\n")


def test_each_file_goes_in_once_in_any_list_and_a_receipt_is_no_reader(shell: Shell) -> None:
    one_row_files("a", "b", "c")
    assert "2 records" in shell.run(ONCE.replace("a.csv", "a b a")).err
    said = shell.run(ONCE.replace("a.csv", "b c a")).err
    assert "b is already" in said and "a is already" in said and "1 record " in said
    committed(shell, 3)

    async def harms() -> list[str]:
        async with logeion.aio.connect(shell.bootstrap) as client:
            source = LetterSource("queue", "dlq.queue", True, frozenset())
            return await find_redrive_side_effects(client.cluster, source, [shell.name])

    assert asyncio.run(harms()) == []


@pytest.mark.parametrize("files", ["a b c", "a c b", "c a b"])
def test_an_earlier_versions_receipt_for_several_files_counts_for_each(shell: Shell, files: str) -> None:
    one_row_files("c", "a", "b")
    shell.ok("topic create NAME")

    async def write_receipt() -> None:
        async with logeion.aio.connect(shell.bootstrap) as client:
            topic = f"{shell.name} {(await client.cluster.topic(shell.name)).topic_id}".encode()
            digest = hashlib.sha256(Path("a").read_bytes() + Path("b").read_bytes()).digest()
            name = "logeion-produce-" + hashlib.sha256(digest + topic).hexdigest()[:32]
            await client.admin.commit_group_offsets(name, {TopicPartition(shell.name, 0): 0})

    asyncio.run(write_receipt())
    assert "1 record " in shell.run(ONCE.replace("a.csv", files)).err
    assert "0 records" in shell.run(ONCE.replace("a.csv", "b")).err
    committed(shell, 1)


def test_a_file_that_another_command_publishes_meanwhile_is_not_doubled(shell: Shell, monkeypatch) -> None:
    one_row_files("a", "b")
    send = TransactionSender.send_offsets

    async def after_the_other(*arguments):
        monkeypatch.setattr(TransactionSender, "send_offsets", send)
        line = ONCE.replace("NAME a.csv", f"{shell.name} b").split()
        await asyncio.to_thread(subprocess.run, [*COMMAND, *line], check=True)
        await send(*arguments)

    monkeypatch.setattr(TransactionSender, "send_offsets", after_the_other)
    shell.fails(ONCE.replace("a.csv", "a b"), 1, "another command")
    shell.ok(ONCE.replace("a.csv", "a b"))
    committed(shell, 2)


def test_a_row_above_the_topics_limit_stops_the_file_unless_compression_makes_it_fit(shell: Shell) -> None:
    shell.ok("topic create NAME -c max.message.bytes=1000")
    Path("a.csv").write_text(f"id,text\n0,a\n1,{'b' * 2000}\n")
    shell.fails("produce NAME a.csv --input csv --key-column id", 1, "row 3", "at most 1,000", "nothing is published")
    shell.ok("produce NAME a.csv --input csv --key-column id -z gzip")
    assert keys(shell) == [0, 1]


def test_records_are_delivered_while_one_piece_is_still_being_read(shell: Shell, monkeypatch) -> None:
    run = Publishing.run

    async def slowly(self, *given):
        def take(data):
            for _ in range(6000 if data else 0):
                time.sleep(0.01)
                yield Item(b"row")
                self.outcome.count_finished_batches()
                if self.outcome.published:
                    return
            assert not data, "the producer has had no turn"

        self.items.parse_chunk = take
        await run(self, *given)

    monkeypatch.setattr(Publishing, "run", slowly)
    write_rows(1)
    shell.ok("produce NAME a.csv --input csv")


def test_a_dry_run_shows_guesses_and_first_records_and_creates_nothing(shell: Shell) -> None:
    write_rows(9)
    shown = json.loads(shell.ok(f"{ONCE} --dry-run -o json"))
    assert (shown["checked"], len(shown["first"]), shown["files"][0]["separator"]) == (9, 5, ",")
    assert shell.ok("produce NAME a.csv --dry-run").startswith("id,text\n0,row")
    failed = shell.run(f"{ONCE} --dry-run --type text=number")
    assert failed.code == 1 and "--header-row 1" in failed.out and "row 2, column 'text'" in failed.err
    shell.fails("consume NAME", 3)


@pytest.mark.parametrize(
    ("value", "options", "line", "said"),
    [
        ({"a": "+49 30", "b": None}, {}, '"\'+49 30";', "--no-formula-guard"),
        ({"a": "+491701234567", "b": None}, {}, "+491701234567;", ""),
        ({"a": "+1+A1", "b": None}, {}, '"\'+1+A1";', "--no-formula-guard"),
        ({"a": "+49 30", "b": "@x"}, {"guard": False}, "+49 30;@x", ""),
        ({"a": "x, y", "b": None}, {}, '"x, y";', ""),
        ({"a": "NULL", "b": None}, {"null": "NULL"}, '"NULL";NULL', ""),
        ({"a": 2.375, "b": 1}, {}, "2.375;1", "--decimal ,"),
        ({"a": -2.375, "b": "1.2"}, {"decimal": ","}, "-2,375;1.2", "'1.2' keeps its point"),
        ({"a": 1, "B": 2}, {}, "1;", "column 'b' is empty in the first records, which have 'B'"),
    ],
)
def test_an_export_suits_its_reader_or_a_note_says_how(value, options, line, said):
    notes = []
    table = CsvTable(None, ["a", "b"], ";", False, False, notes.append, **options)
    assert table.format_records(TP, [Record(0, 0, None, json.dumps(value).encode(), [])]).decode() == f"a;b\n{line}\n"
    assert len(notes) == bool(said) and said in "".join(notes)


def test_a_refused_record_or_a_changed_file_aborts_the_transaction(shell: Shell, monkeypatch) -> None:
    shell.ok("topic create NAME -c max.message.bytes=1000")
    Path("a.csv").write_text(f"id,text\n1,a\n2,{'b' * 2000}\n")
    shell.fails(ONCE, 1, "the transaction is not committed")
    write_rows(2)
    shell.fails(f"{ONCE} --transaction-timeout 100000", 1, "lower --transaction-timeout")
    run = Publishing.run

    async def after_a_change(self, *given):
        write_rows(3)
        await run(self, *given)

    monkeypatch.setattr(Publishing, "run", after_a_change)
    shell.fails(ONCE, 1, "the input has changed")
    shell.ok(ONCE)
    committed(shell, 3)


def test_a_transaction_that_takes_too_long_publishes_nothing_and_names_the_option(shell: Shell, monkeypatch) -> None:
    write_rows(5)
    commit = TransactionSender.commit

    async def after_the_timeout(self):
        with logeion.connect(shell.bootstrap) as client:
            name = self.state.transactional_id
            await asyncio.to_thread(until, lambda: "Abort" in client.admin.transaction(name).state, 60, "the abort")
        await commit(self)

    with monkeypatch.context() as patch:
        patch.setattr(TransactionSender, "commit", after_the_timeout)
        shell.fails(f"{ONCE} --transaction-timeout 1", 1, "raise --transaction-timeout")
    assert keys(shell) == []
    shell.ok(ONCE)
    committed(shell, 5)


# The command, which kills itself at one step of its transaction.
KILLED = """
import os, sys
from logeion.cli.main import main
from logeion.client.producer.transaction_sender import TransactionSender

step = getattr(TransactionSender, sys.argv[1])

async def killed(*arguments):
    if sys.argv[2] == "after":
        await step(*arguments)
    os.kill(os.getpid(), 9)

setattr(TransactionSender, sys.argv[1], killed)
main(sys.argv[3:])
"""


@pytest.mark.parametrize("when", ["send_offsets before", "commit before", "commit after"])
def test_a_second_try_after_a_kill_doubles_nothing_also_from_a_pipe(shell: Shell, when: str) -> None:
    shell.ok("topic create NAME -p 3")
    write_rows(500)
    line = ONCE.replace("NAME a.csv", shell.name).split()
    killed = subprocess.run([sys.executable, "-c", KILLED, *when.split(), *line], input=Path("a.csv").read_bytes())
    assert killed.returncode == -signal.SIGKILL
    assert len(shell.ok("consume NAME --uncommitted").splitlines()) == 500
    second = shell.run(ONCE)
    assert second.code == 0 and ("already" in second.err) == (when == "commit after")
    committed(shell, 500)


def test_a_pipe_publishes_the_rows_before_a_bad_one_and_says_so(shell: Shell) -> None:
    line = ["produce", shell.name, "--input", "csv", "--key-column", "id"]
    done = subprocess.run([*COMMAND, *line], input="id,a\n0,x\n1,y\n,z\n", text=True, capture_output=True)
    assert done.returncode == 1 and "row 4, column 'id'" in done.stderr and "2 records published" in done.stderr
    assert keys(shell) == [0, 1]


def test_a_terminal_shows_the_progress_of_both_passes(shell: Shell) -> None:
    write_rows(3)
    at_once = (
        "import sys, logeion.cli.kit.progress as p, logeion.cli.main as m; p.SHOWN_AFTER_S = 0; m.main(sys.argv[1:])"
    )
    line = ["produce", shell.name, "a.csv", "--input", "csv"]
    session = Session(command=[sys.executable, "-c", at_once, *line], env={"COLUMNS": "200"}, cwd=Path.cwd())
    try:
        session.ends()
    finally:
        session.close()
    assert "rows checked" in session.shown and "records published" in session.shown


def test_the_examples_of_the_manual_print_what_it_says(shell: Shell) -> None:
    page = (Path(__file__).parents[2] / "docs/use/csv.md").read_text(encoding="utf-8")
    Path("orders.csv").write_text(page.split("```text\n")[1].split("```")[0])
    Path("total.py").write_text(page.split("```python\n")[1].split("```")[0])
    assert len(examples(page)) >= 8
    # The page chooses the names of its topics, so it gets a broker of its own.
    Path("broker").mkdir()
    with running_broker(Path("broker").resolve()) as broker:
        check_examples(examples(page), Path.cwd(), {"LOGEION_BOOTSTRAP": broker.bootstrap})


def test_the_header_has_the_fields_of_a_whole_fetch(shell: Shell) -> None:
    def publish(count: int, size: int) -> None:
        values = [{"text": "x" * size}] * (count - 1) + [{"late": 1}]
        Path("a.jsonl").write_text("".join(json.dumps(value) + "\n" for value in values))
        shell.ok("produce NAME a.jsonl --partition 0 --compression gzip")

    publish(400, 5000)  # more bytes than one piece has
    publish(2500, 1)
    for options in ("-n 400 -g NAME", "--from 400", "--from 400 --follow -n 2500"):
        lines = shell.ok(f"consume NAME -o csv {options}").splitlines()
        assert (lines[0], lines[-1]) == ("text,late", ",1")

"""Many seeded records at once, as ``consume`` prints them, against ``json``, ``csv`` and the plain rules."""

import base64
import csv
import io
import json
import random
import tracemalloc
from datetime import UTC, datetime, timedelta

import pytest

from logeion.cli.records.csv_table import CsvTable
from logeion.cli.records.record_format import printer_for_format
from logeion.client.positions import TopicPartition
from logeion.client.record_lines import encode_json_lines, with_decoded_parts
from logeion.csv import Writer
from logeion.wire.records import Record

WHERE = TopicPartition("orders", 2)
PIECES = [*"ab1_ ,;|\t\r\n\0\"'#=+-@.\\é\xa0\ufeff\u2028\x1b\x7f😀", "NULL", "---", "\\.", "-1.5", *["word"] * 60]


def make_text(chance: random.Random) -> str:
    return "".join(chance.choices(PIECES, k=chance.randrange(4)))


def make_content(chance: random.Random) -> bytes | None:
    return chance.choice([None, chance.randbytes(3), *[make_text(chance).encode()] * 3])


def make_records(chance: random.Random) -> list[Record]:
    return [
        Record(
            offset,
            chance.choice([0, 999, 1000, -1001, chance.randrange(2**42)]),
            make_content(chance),
            make_content(chance),
            [(make_text(chance), make_content(chance)) for _ in range(chance.randrange(3))],
        )
        for offset in range(1000)
    ]


def show(content: bytes | None) -> str | None:
    return None if content is None else content.decode(errors="backslashreplace")


def is_binary(content: bytes | None) -> bool:
    return content is not None and content.decode(errors="ignore").encode() != content


def to_base64(content: bytes | None) -> str | None:
    return None if content is None else base64.b64encode(content).decode()


def test_json_lines_are_what_the_standard_library_writes():
    chance, records, lines = random.Random(1), [], []
    for record in make_records(chance):
        time = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=record.timestamp)
        line = {
            "topic": "orders",
            "partition": 2,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "time": time.isoformat(timespec="milliseconds"),
            "key": show(record.key),
            "value": show(record.value),
            "headers": [[name, show(content)] for name, content in record.headers],
        }
        parts = {}
        for part, content in (("key", record.key), ("value", record.value)):
            if content is not None and (schema_id := chance.choice([None, None, 7, "a-guid"])):
                line |= {part: {"text": make_text(chance)}, f"{part}_schema_id": schema_id}
                parts[part] = schema_id, json.dumps(line[part], ensure_ascii=False)
            if part in parts or is_binary(content):
                line[f"{part}_base64"] = to_base64(content)
        if any(is_binary(content) for _, content in record.headers):
            line["headers_base64"] = [[to_base64(name.encode()), to_base64(data)] for name, data in record.headers]
        records.append(with_decoded_parts(record, parts.get("key"), parts.get("value")))
        lines.append(json.dumps(line, ensure_ascii=False).encode() + b"\n")
    assert encode_json_lines(*WHERE, records).splitlines(keepends=True) == lines


def test_a_format_gives_each_record_its_own_fields():
    records = make_records(random.Random(2))
    lines = [b"2 %d %b%b|" % (record.offset, record.key or b"", record.value or b"") for record in records]
    assert printer_for_format("%p %o %k%v|", False)(WHERE, records) == b"".join(lines)
    assert printer_for_format(".", False)(WHERE, records) == b"." * len(records)


@pytest.mark.parametrize(("separator", "null", "width"), [(",", "", 4), (":", "NULL", 3), ("\t", "NULL", 1)])
def test_a_row_of_csv_has_its_cells_and_does_not_depend_on_its_neighbours(separator, null, width):
    chance, names = random.Random(3), list("abcd"[:width])
    rows = [[chance.choice([None, *[make_text(chance)] * 5]) for _ in names] for _ in range(1000)]
    records = [Record(value=json.dumps(dict(zip(names, row, strict=True))).encode()) for row in rows]

    def print_table(guard: bool) -> str:
        table = CsvTable(None, (), separator, False, False, lambda note: None, null=null, guard=guard)
        return table.format_records(WHERE, records).decode()

    assert print_table(guard=True) == "".join(map(Writer(separator, null=null).line, [names, *rows]))
    read = list(csv.reader(io.StringIO(print_table(guard=False), newline=""), delimiter=separator))
    assert read == [names, *([null if cell is None else cell for cell in row] for row in rows)]


@pytest.mark.parametrize("cell", [" a", "a ", "a\xa0", "a  b", "#a", "'a", "\ufeffa", "\\.", "---a", "a;b", "a\0b"])
def test_one_doubtful_cell_puts_its_whole_row_in_quotes_and_no_other(cell):
    cells = ["a b", "c#", cell, "d", "e", cell, "\\.f", "g'"]
    assert Writer(guard=False).format_rows(cells, 2) == f'a b,c#\n"{cell}","d"\n"e","{cell}"\n\\.f,g\'\n'


def test_plain_values_keep_their_digits_also_if_json_has_no_such_number():
    table = CsvTable(None, (), ";", False, False, lambda note: None, decimal=",")
    records = [Record(value=value) for value in (b"01.50", b"null", b"1.5x")]
    assert table.format_records(WHERE, records) == b"value\n01,50\nnull\n1.5x\n"


@pytest.mark.second_tier
def test_a_table_of_mostly_empty_cells_takes_little_more_memory_than_its_text():
    width = 1000
    records = [Record(value=b'{"f%d": 1}' % number) for number in range(width)]
    tracemalloc.start()
    try:
        printed = CsvTable(None, (), ",", False, False, lambda note: None).format_records(WHERE, records)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert printed.splitlines()[1:] == [b"," * at + b"1" + b"," * (width - 1 - at) for at in range(width)]
    assert peak < 8 * len(printed)

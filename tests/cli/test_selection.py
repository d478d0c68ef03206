"""``consume``, ``topic copy`` and the console select the same records as a plain filter does."""

from __future__ import annotations

import asyncio
import json
import os
import random
import sys
import time
from contextlib import closing
from functools import partial
from typing import NamedTuple

import httpx
import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

import logeion
import logeion.aio
from logeion.admin_api.selection import Selection
from logeion.cli.kit.common import TIMEOUT
from logeion.client.consumer.consumer import LATEST
from logeion.client.consumer.open_transactions import TransactionWatch
from logeion.schemas import parse_schema
from logeion.schemas.framing import encode_schema_prefix
from logeion.wire.records import Record
from tests.cli import test_usage
from tests.cli.terminals import Session
from tests.harness.broker import running_broker
from tests.harness.command import run_logeion
from tests.harness.in_process import records
from tests.harness.polling import until

KEYS = ["ada", "adam", "bob", "Köln", ""]
CITIES = ["Köln", "Bonn", 'a"b', "ada"]
BASE_MS = 1_700_000_000_000
KEEP = {"retention.ms": "-1"}
KEY_SCHEMA = json.dumps({"type": "record", "name": "Key", "fields": [{"name": "name", "type": "string"}]})
API_NAMES = {"from": "offset", "to": "end_offset", "since": "time_ms", "until": "end_time_ms"}


class Row(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: str | None
    value: str | None
    header: str | None
    committed: bool
    framed_key: bytes | None = None  # the bytes of a key with a schema; ``key`` is then its JSON


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running_broker(tmp_path_factory.mktemp("selection"), "--registry-port", "0") as running:
        yield running


@pytest.fixture(scope="module")
def client(broker):
    with logeion.connect(broker.bootstrap) as connected:
        yield connected


@pytest.fixture
def run(broker, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", None)

    def command(*words, code=0):
        ended, out, err = test_usage.run(*map(str, words), "-b", broker.bootstrap, capsys=capsys)
        assert ended == code, out + err
        return out, err

    return command


def show_key(name):
    return json.dumps({"name": name}, ensure_ascii=False)


def write_rows(client, topic, chance, *, keyed, key_schema_id=None):
    """Runs of plain records, and committed and aborted transactions. With an id, half of the keys have a schema."""
    rows = []
    with client.producer() as plain, client.producer(transactional_id=topic) as transactional:
        for fate in chance.sample(["plain", "commit", "abort"] * 2, 6):
            producer = plain if fate == "plain" else transactional
            if fate != "plain":
                producer.begin_transaction()
            sent = []
            for _ in range(chance.randint(3, 12)):
                key = chance.choice(KEYS if keyed else [*KEYS, None, None])
                framed = None
                if key_schema_id and key is not None and chance.random() < 0.5:
                    framed = encode_schema_prefix(key_schema_id) + parse_schema("AVRO", KEY_SCHEMA).encode(
                        {"name": key}
                    )
                    key = show_key(key)
                content = {"to": {"city": chance.choice(CITIES)}, "n": chance.choice([1, 1.0, 2])}
                value = json.dumps(content, ensure_ascii=chance.random() < 0.5)
                value = value if keyed else chance.choice([value, value, value, "Bonn, no JSON", None])
                header, partition = chance.choice([None, None, "Bonn"]), chance.randrange(3)
                stamp = chance.choice([BASE_MS + chance.randrange(20)] * 8 + [5, BASE_MS + 10**10])
                future = producer.send(
                    topic,
                    None if value is None else value.encode(),
                    framed or (None if key is None else key.encode()),
                    headers=[("via", header.encode())] if header else [],
                    partition=partition,
                    timestamp_ms=stamp,
                )
                sent.append((future, Row(partition, -1, stamp, key, value, header, fate != "abort", framed)))
            rows += [row._replace(offset=future.result(30).offset) for future, row in sent]
            if fate != "plain":
                (producer.commit_transaction if fate == "commit" else producer.abort_transaction)()
    return sorted(rows)


def count_offsets(bootstrap, topic, level="read_uncommitted"):
    async def ask():
        async with logeion.aio.connect(bootstrap) as client, client.consumer(isolation_level=level) as reader:
            numbers = range(len((await client.admin.topic(topic)).partitions))
            return sum((await reader.offsets(topic, numbers, LATEST)).values())

    return asyncio.run(ask())


def wait_for_markers(broker, topic):
    count = partial(count_offsets, broker.bootstrap, topic)
    until(lambda: count("read_committed") == count(), 30, "the markers", pause_s=0.05)


def draw_topic(broker, client, topic, chance, *, compacts, key_schema_id=None):
    client.admin.create_topic(topic, partitions=3, configs=KEEP)
    rows = write_rows(client, topic, chance, keyed=True, key_schema_id=key_schema_id)
    rows = compact_topic(broker, client, topic, rows) if compacts else rows
    rows += write_rows(client, topic, chance, keyed=False, key_schema_id=key_schema_id)
    wait_for_markers(broker, topic)
    return sorted(rows)


def compact_topic(broker, client, topic, rows):
    rows = sorted({(row.partition, row.key): row for row in rows if row.committed}.values())
    compact = {"cleanup.policy": "compact", "max.compaction.lag.ms": "100", "min.cleanable.dirty.ratio": "0"}
    client.admin.alter_topic(topic, set_values=compact)

    def stored():
        return [(number, record.offset) for number in range(3) for record in records(broker.bootstrap, topic, number)]

    until(lambda: stored() == [row[:2] for row in rows], 90, "the compaction", pause_s=0.1)
    client.admin.alter_topic(topic, unset=list(compact))
    return rows


def draw_selection(chance):
    start, since = chance.randrange(12), BASE_MS + chance.randrange(12)
    groups = [
        {"from": start, "to": start + chance.randint(1, 40)},
        {"since": since},
        {"until": since + chance.randint(1, 12)},
        {"key": chance.choice(KEYS)},
        {"contains": chance.choice(CITIES)},
        chance.choice([{"field": "to.city", "equals": chance.choice(CITIES)}, {"field": "n", "equals": "1"}]),
        {"partition": chance.randrange(3)},
    ]
    return {name: value for group in chance.sample(groups, chance.randrange(4)) for name, value in group.items()}


def passes(row, wanted, committed):
    try:
        content = json.loads(row.value or "")
        fields = {"to.city": content["to"]["city"], "n": str(int(content["n"]))}
    except ValueError:
        fields = {}
    texts = [row.key or "", row.header or "", fields.get("to.city", row.value or "")]
    return (
        (row.committed or not committed)
        and wanted.get("from", 0) <= row.offset < wanted.get("to", 2**62)
        and wanted.get("since", 0) <= row.timestamp < wanted.get("until", 2**62)
        and wanted.get("partition", row.partition) == row.partition
        and wanted.get("key", row.key) == row.key
        and any(wanted.get("contains", "") in text for text in texts)
        and ("field" not in wanted or fields.get(wanted["field"]) == wanted["equals"])
    )


def places(lines):
    return [(line["partition"], line["offset"]) for line in map(json.loads, lines.splitlines())]


@pytest.fixture(scope="module")
def key_schema_id(broker, tmp_path_factory):
    path = tmp_path_factory.mktemp("schema") / "key.avsc"
    path.write_text(KEY_SCHEMA)
    assert run_logeion("schema", "register", "drawn-key", str(path), "-b", broker.bootstrap).returncode == 0
    return httpx.get(f"http://{broker.admin}/api/subject?name=drawn-key", timeout=60).json()["id"]


def ask_console(http, topic, wanted, committed):
    """What the page lists, what its download has, and its command. The page asks for all three with one query."""
    query = {API_NAMES.get(name, name): value for name, value in wanted.items()}
    query |= {"topic": topic, "committed": committed}
    pages = [
        http.get("/api/records", params=query | {"limit": 500, "order": order}).raise_for_status().json()
        for order in ("oldest", "newest")
    ]
    oldest, newest = (
        sorted((each["partition"], each["offset"]) for each in page["records"] if not each["note"]) for page in pages
    )
    assert oldest == newest and not any(page["more"] or page["problems"] for page in pages), query
    answer = http.get("/api/download", params=query | {"summary": True}).raise_for_status()
    *lines, summary = answer.text.splitlines(keepends=True)
    assert (json.loads(summary)["records"], json.loads(summary)["error"]) == (len(lines), ""), query
    assert places("".join(lines)) == oldest, query
    options = pages[0]["consume_options"].items()
    words = [word for name, value in options for word in ([name] if value is True else [name, value])]
    return pages[0], lines, json.loads(summary)["problems"], words


# All but the first topic wait for a compaction.
@pytest.mark.second_tier
@pytest.mark.parametrize("number", [1, *(pytest.param(n, marks=pytest.mark.release) for n in range(2, 6))])
def test_each_tool_returns_what_a_plain_filter_returns(broker, client, run, key_schema_id, number):
    chance, topic = random.Random(number), f"drawn-{number}"
    rows, matches = draw_topic(broker, client, topic, chance, compacts=number > 1, key_schema_id=key_schema_id), 0
    framed_keys = sorted({row.key for row in rows if row.framed_key})
    with httpx.Client(base_url=f"http://{broker.admin}", timeout=60) as http:
        for turn in range(12):
            wanted, committed = draw_selection(chance), chance.random() < 0.5
            if turn % 4 == 0:
                wanted["key"] = chance.choice(framed_keys)
            expected = [row for row in rows if passes(row, wanted, committed)]
            matches += len(expected)
            flags = [f"--{name}={value}" for name, value in wanted.items()] + ["--uncommitted"] * (not committed)
            out, _ = run("consume", topic, "-o", "json", *flags)
            assert sorted(places(out)) == [row[:2] for row in expected], flags

            page, lines, problems, words = ask_console(http, topic, wanted, committed)
            assert places("".join(lines)) == [row[:2] for row in expected], flags
            assert not problems and not page["open_transactions"]
            assert sorted(run("consume", topic, *words)[0].splitlines(keepends=True)) == sorted(lines), words

            lasts = [row for at in range(3) for row in [row for row in expected if row.partition == at][-4:]]
            newest = sorted(lasts, key=lambda row: (row.timestamp, row.partition, row.offset))[-4:]
            out, _ = run("consume", topic, "-o", "json", "--tail", 4, *flags)
            assert places(out) == [row[:2] for row in newest], flags

            if turn % 3 == 0:
                run("topic", "copy", topic, f"{topic}-{turn}", *flags)
                copied = [
                    (at, each.timestamp, each.key, each.value, each.headers)
                    for at in range(3)
                    for each in records(broker.bootstrap, f"{topic}-{turn}", at)
                ]
                assert copied == [as_copied(row) for row in expected], flags
    assert matches > 20


@pytest.mark.second_tier
@pytest.mark.parametrize("number", [1, *(pytest.param(n, marks=pytest.mark.release) for n in range(2, 6))])
def test_each_tool_names_the_open_transaction_that_holds_records_back(broker, client, run, key_schema_id, number):
    chance, topic = random.Random(-number), f"held-{number}"
    rows = draw_topic(broker, client, topic, chance, compacts=False, key_schema_id=key_schema_id)
    at = chance.randrange(3)
    with (
        client.producer(transactional_id=f"{topic}-open") as producer,
        httpx.Client(base_url=f"http://{broker.admin}", timeout=60) as http,
    ):
        producer.begin_transaction()
        first = producer.send(topic, b"Bonn", partition=at, timestamp_ms=BASE_MS).result(30).offset
        rows.append(Row(at, first, BASE_MS, None, "Bonn", None, False))
        rows = sorted(rows + write_rows(client, topic, chance, keyed=False, key_schema_id=key_schema_id))
        held = [{"partition": at, "offset": first}]

        def others_have_ended():
            page = http.get("/api/records", params={"topic": topic, "committed": True}).json()
            return page["open_transactions"] == held

        until(others_have_ended, 30, "the markers")
        filters = {
            name: value for name, value in draw_selection(chance).items() if name in ("key", "contains", "until")
        }
        for wanted, committed, is_held in (
            (filters, True, True),
            (filters, False, False),
            (filters | {"to": first, "partition": at}, True, False),
            (filters | {"partition": (at + 1) % 3}, True, False),
        ):
            page, lines, problems, words = ask_console(http, topic, wanted, committed)
            readable = [row for row in rows if not (is_held and row.partition == at and row.offset >= first)]
            assert places("".join(lines)) == [row[:2] for row in readable if passes(row, wanted, committed)], words
            out, said = run("consume", topic, *words, "--timeout", 2 if is_held else 60, code=TIMEOUT if is_held else 0)
            assert sorted(out.splitlines(keepends=True)) == sorted(lines), words
            named = f"{topic}[{at}] has an open transaction at offset {first}"
            assert (named in said, named in "".join(problems)) == (is_held, is_held), words
            assert page["open_transactions"] == held * is_held
        producer.abort_transaction()
        # A download waits for the marker.
        lines = http.get("/api/download", params={"topic": topic, "committed": True}).text
        assert places(lines) == [row[:2] for row in rows if row.committed]


@pytest.mark.parametrize(
    ("typed", "shown", "finds"),
    [
        ('{"id": 7}', '{"id": 7}', True),
        ('{"id":7}', '{"id": 7}', True),
        ('{"id": 70}', '{"id": 7}', False),
        ('"Köln"', '"Köln"', True),
        ("Köln", '"Köln"', True),
        ("12", "12", True),
        ("1", "12", False),
        ("00 00 00 00 01 18", "12", True),
        ("[" * 100_000, "12", False),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_key_with_a_schema_is_found_as_it_is_shown(typed, shown, finds):
    async def decode(some):
        return [{"key": shown.encode()} for _ in some]

    record = Record(key=encode_schema_prefix(1) + b"\x18")
    assert asyncio.run(Selection(key=typed).select_records([record], decode)) == [record] * finds


@pytest.mark.second_tier
def test_a_huge_count_or_offset_means_all_or_is_refused(client, run):
    client.admin.create_topic("few")
    with client.producer() as producer:
        producer.send("few", b"only")
    for huge in (10**9, 2**63, 10**30):
        for flags in (
            ["--tail", huge],
            ["--tail", huge, "--contains", "o"],
            ["-n", huge],
            ["--from", -huge],
            ["--to", huge],
        ):
            assert run("consume", "few", *flags)[0] == "only\n", flags
        assert "is not between 0 and 1" in run("consume", "few", "--from", huge, code=1)[1]
        assert run("topic", "copy", "few", f"few-{huge}", "--from", -huge, "--to", huge)[0].startswith("1 record")
    for option in ("--tail=", "-n", "--from=", "--from=-", "--to="):
        assert "Traceback" not in run("consume", "few", option + "9" * 5000, code=2)[1]


def as_copied(row):
    key, value = (None if text is None else text.encode() for text in (row.key, row.value))
    return (
        row.partition,
        row.timestamp,
        row.framed_key or key,
        value,
        [("via", row.header.encode())] if row.header else [],
    )


TEXT = st.text('aö"\\/?: 0\n😀', max_size=4)
PART = (
    st.none() | st.binary(max_size=4) | TEXT.map(str.encode) | TEXT.map(lambda text: json.dumps({"a": text}).encode())
)


@pytest.mark.second_tier
@seed(1)
@settings(max_examples=400, deadline=None, database=None)
@given(
    st.lists(st.builds(Record, key=PART, value=PART, headers=st.lists(st.tuples(TEXT, PART), max_size=1)), max_size=4),
    st.builds(Selection, contains=TEXT | st.sampled_from(["00", '"a": "']))
    | st.builds(Selection, key=TEXT | st.just("00"))
    | st.builds(Selection, field=st.just("a"), equals=st.none() | TEXT),
)
def test_the_fast_filter_loses_no_match(some, selection):
    narrowed = [record for record in selection.narrow_records(some) if selection.matches(record, {})]
    assert narrowed == [record for record in some if selection.matches(record, {})]
    assert narrowed == [
        record
        for record in some
        if selection.may_match(record, decodes_key=False, decodes_text=False, decodes_field=False)
    ]


@pytest.mark.second_tier
def test_consume_prints_committed_records_and_does_not_stop_short_of_them(client, run):
    client.admin.create_topic("payments", configs=KEEP)
    with client.producer(transactional_id="payer") as producer, client.producer() as plain:
        plain.send("payments", b"before", timestamp_ms=BASE_MS).result(30)
        producer.begin_transaction()
        producer.send("payments", b"open", timestamp_ms=BASE_MS + 1).result(30)
        plain.send("payments", b"behind", timestamp_ms=BASE_MS + 2).result(30)
        for flags in (["-n", 1], ["--to", 1], ["--to", f"@{BASE_MS + 1}"]):
            assert run("consume", "payments", *flags) == ("before\n", "")
        assert run("consume", "payments", "--uncommitted")[0].split() == ["before", "open", "behind"]
        late = ["--tail", 1], ["--from", -1], ["--from", 2], ["--from", f"@{BASE_MS + 2}"], ["--since", BASE_MS + 2]
        for words in (["topic", "copy", "payments", "copied"], *(["consume", "payments", *flags] for flags in late)):
            said = run(*words, "--timeout", 1, code=TIMEOUT)[1]
            assert "payments[0] has an open transaction at offset 1 (transactional id 'payer')" in said, words
            assert ("transaction ls --open" if words[0] == "topic" else "--uncommitted") in said, words
        out, said = run("consume", "payments", "--until", "now", "--timeout", 1, code=TIMEOUT)
        assert out == "before\n" and "incomplete" in said and "--uncommitted" in said
        producer.abort_transaction()
    for flags in late:
        assert run("consume", "payments", *flags)[0] == "behind\n", flags
    for flags in ([], ["--committed"], ["-g", "readers", "-n", 2]):
        assert run("consume", "payments", *flags)[0].split() == ["before", "behind"]


@pytest.mark.second_tier
def test_an_outage_during_the_wait_for_a_transaction_ends_consume(logeion_broker, faults, monkeypatch, capsys):
    on_reader_at, topic = TransactionWatch.on_reader_at, logeion_broker.topic()

    def begin_outage(watch, *place):
        on_reader_at(watch, *place)
        faults.disconnect("Fetch")

    monkeypatch.setattr(TransactionWatch, "on_reader_at", begin_outage)
    with logeion.connect(logeion_broker.bootstrap) as client, client.producer(transactional_id=topic) as producer:
        with producer.transaction():
            producer.send(topic, b"open").result(30)
            code, _, said = test_usage.run(
                "consume", topic, "--timeout", "1", "-b", logeion_broker.bootstrap, capsys=capsys
            )
    assert code == TIMEOUT and "has not come within 1 s" in said


@pytest.mark.second_tier
def test_a_group_from_the_end_begins_there_but_skips_nothing_after_a_trim(client, run):
    client.admin.create_topic("trimmed")
    with client.producer() as producer:
        producer.send("trimmed", b"old").result(30)
        assert run("consume", "trimmed", "-g", "late", "--from", "end", "--timeout", 2, code=TIMEOUT)[0] == ""
        for value in (b"deleted", b"kept"):
            producer.send("trimmed", value).result(30)
    client.admin.delete_records("trimmed", 0, 2)
    assert run("consume", "trimmed", "-g", "late", "--from", "end", "-n", 1, "--timeout", 30)[0] == "kept\n"


@pytest.mark.second_tier
def test_times_count_back_from_now_and_the_tail_can_be_followed(client, run):
    client.admin.create_topic("hours", configs=KEEP)
    with client.producer() as producer:
        for hours in (5, 1, 7, 3):
            producer.send("hours", b"%d" % hours, timestamp_ms=int(time.time() - 3600 * hours) * 1000)
    assert run("consume", "hours", "--since", "4h")[0].split() == ["1", "3"]
    assert run("consume", "hours", "--since", "-1d", "--until", "3h30m")[0].split() == ["5", "7"]
    assert run("consume", "hours", "--from", "@2h")[0].split() == ["1", "7", "3"]
    assert run("consume", "hours", "--to", "@2h")[0].split() == ["5"]
    assert run("consume", "hours", "--tail", 2, "--follow", "--timeout", 2, code=4)[0].split() == ["7", "3"]
    assert run("consume", "hours", "--since", "1m") == ("", "note: no record of 'hours' matches\n")


@pytest.mark.second_tier
def test_filters_look_into_values_with_a_schema(client, run, tmp_path):
    fields = [{"name": "city", "type": "string"}, {"name": "n", "type": "int"}]
    (tmp_path / "a.avsc").write_text(json.dumps({"type": "record", "name": "A", "fields": fields}))
    (tmp_path / "lines").write_text('{"city": "Bonn", "n": 70001}\n{"city": "Kiel", "n": 2}\n')
    run("schema", "register", "typed-value", tmp_path / "a.avsc")
    run("produce", "typed", tmp_path / "lines", "--subject", "typed-value")
    for flags in (["--contains", "70001"], ["--field", "city", "--equals", "Bonn"]):
        assert json.loads(run("consume", "typed", *flags)[0]) == {"city": "Bonn", "n": 70001}
    assert run("topic", "copy", "typed", "typed-2", "--field", "n", "--equals", 2)[0] == "1 record -> typed-2\n"
    assert json.loads(run("consume", "typed-2")[0])["city"] == "Kiel"


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("--since 1M", "an age such as 90m"),
        ("--until 2026-13-01", "month must be in 1..12"),
        ("--since 1h --until 2h", "--since 1h is not before --until 2h"),
        ("--from 5 --to 5", "--from 5 is not before --to 5"),
        ("--to -3", "write end, an offset, or @TIME"),
        ("--equals 1", "--equals needs --field"),
        ("--field id=7", "write --field id --equals 7"),
        ("--field items[0].price", "as in items.0.price"),
        ("--field .id", "as in items.0.price"),
        ("--contains=", "--contains is empty"),
        ("--follow --until 1h", "--follow has no end"),
        ("-g billing --key ada", "--group would commit"),
        ("--from-beginning", "try: --from start in place of --from-beginning"),
        ("-o beginning", "--from start"),
        ("--json", "try: --output json in place of --json"),
        ("-e", "leave out -e"),
    ],
)
def test_a_bad_selection_gets_a_message_that_names_the_cause(typed, said, capsys):
    code, _, err = test_usage.run("consume", "orders", *typed.split(), capsys=capsys)
    assert code == 2 and said in err


@pytest.mark.second_tier
def test_a_search_finds_a_record_that_is_larger_than_its_buffer(client, run):
    client.admin.create_topic("large", partitions=2, configs={"max.message.bytes": str(2**23)})
    values = [b"needle 0", b"needle 1" + random.Random(0).randbytes(2**21).hex().encode(), b"needle 2"]
    with client.producer(max_request_size=2**23, raise_on_failure=True) as producer:
        for value in values:
            producer.send("large", value, partition=1)
            producer.send("large", b"hay", partition=0)
    assert run("consume", "large", "--contains", "needle")[0].encode().splitlines() == values


@pytest.mark.second_tier
def test_a_search_takes_the_header_of_csv_from_a_whole_fetch(client, run):
    client.admin.create_topic("fields", partitions=2)
    with client.producer(raise_on_failure=True) as producer:
        for partition, word, count in (0, "hay", 900), (1, "needle", 600):
            for number in range(count):
                late = {"late": 1} if (word, number) == ("needle", 500) else {}
                producer.send("fields", json.dumps({"a": word.ljust(1000, ".")} | late).encode(), partition=partition)
                if number % 16 == 15:
                    producer.flush()
    header, *rows = run("consume", "fields", "--contains", "needle", "-o", "csv")[0].splitlines()
    assert header == "a,late" and len(rows) == 600


@pytest.mark.second_tier
def test_a_search_shows_its_progress_on_a_terminal_and_its_matches_whole(broker, client):
    client.admin.create_topic("long")
    with client.producer() as producer:
        for number in range(9000):
            producer.send("long", b"match %d" % number if number % 4000 == 3999 else b"other")
    program = (
        "import sys; from logeion.cli.kit import progress; from logeion.cli.main import main; "
        "progress.SHOWN_AFTER_S = 0; main(sys.argv[1:])"
    )
    words = ["consume", "long", "--contains", "match", "-b", broker.bootstrap]
    with closing(
        Session(command=[sys.executable, "-c", program, *words], env=os.environ | {"TERM": "xterm"})
    ) as session:
        assert session.ends() == 0
        assert "1 found" in session.shown and "match 3999\n" in session.shown and "match 7999\n" in session.shown

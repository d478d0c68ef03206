"""A record as JSON and back, for any record; and the lines that earlier releases wrote."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime

import hypothesis.strategies as st
import pytest
from hypothesis import given, seed, settings

from logeion.cli.kit.terminal import ACTING, escape_json_for_terminal
from logeion.cli.records.record_json import TIMESTAMP_MAX, Item, parse_record_line
from logeion.client.record_lines import encode_json_lines, format_iso_time
from logeion.wire.records import Record

CONTENT = st.none() | st.binary(max_size=20) | st.text(max_size=20).map(str.encode)
NAMES = st.text(max_size=8) | st.binary(max_size=8).map(lambda name: name.decode("utf-8", "surrogateescape"))
RECORDS = st.builds(
    Record,
    st.integers(0, 1 << 60),
    st.integers(-TIMESTAMP_MAX, TIMESTAMP_MAX) | st.sampled_from([-1, 0, 253402300800000]),
    CONTENT,
    CONTENT,
    st.lists(st.tuples(NAMES, CONTENT), max_size=4),
)


@pytest.mark.second_tier
@seed(1)
@settings(max_examples=300, deadline=None, database=None)
@given(RECORDS)
def test_what_is_written_is_read_as_the_same_record(record: Record) -> None:
    line = encode_json_lines("orders", 3, [record]).decode().removesuffix("\n")
    assert "\n" not in line
    for told in (line, escape_json_for_terminal(line)):
        item = parse_record_line(told.encode())
        assert item == Item(record.value, record.key, item.headers, 3, record.timestamp)
        assert list(item.headers) == record.headers
    assert not ACTING.search(escape_json_for_terminal(line))


@seed(1)
@settings(max_examples=100, deadline=None, database=None)
@given(st.text(max_size=20), st.none() | st.text(max_size=20), st.integers(0, 4_000_000_000_000))
def test_text_has_the_fields_it_always_had_and_no_others(value: str, key: str | None, timestamp: int) -> None:
    """Programs read these lines, and files with them are kept."""
    headers = [["name", "text"], ["name", None]]
    before = {
        "topic": "t",
        "partition": 0,
        "offset": 5,
        "timestamp": timestamp,
        "time": datetime.fromtimestamp(timestamp / 1000, UTC).isoformat(timespec="milliseconds"),
        "key": key,
        "value": value,
        "headers": headers,
    }
    record = Record(
        5, timestamp, None if key is None else key.encode(), value.encode(), [("name", b"text"), ("name", None)]
    )
    told = json.loads(encode_json_lines("t", 0, [record]))
    assert told | {"time": None} == before | {"time": None} and list(told) == list(before)
    read = parse_record_line(json.dumps(before, ensure_ascii=False).encode())
    assert (read.key, read.value, read.timestamp_ms, list(read.headers)) == (
        record.key,
        record.value,
        timestamp,
        record.headers,
    )


@pytest.mark.parametrize("text", ['{"id": 1,  "price": 1.10, "é": [null]}', "[]", "12345678901234567890123", "false"])
def test_json_that_is_no_text_is_published_as_it_is_written(text: str) -> None:
    assert parse_record_line(f'{{"key": {text} , "value": {text}}}'.encode()) == Item(text.encode(), text.encode())


@pytest.mark.parametrize(
    "headers", ['{"a": "1", "b": null}', '["a", "1", "b", null]', '[{"key": "a", "value": "1"}, {"key": "b"}]']
)
def test_the_headers_of_other_tools_are_read(headers: str) -> None:
    assert parse_record_line(f'{{"headers": {headers}}}'.encode()).headers == [("a", b"1"), ("b", None)]


def test_bytes_that_are_no_text_are_shown_and_kept() -> None:
    told = json.loads(encode_json_lines("t", 0, [Record(0, -1, b"\xff", b"ok", [("caf\udce9", b"\xfe")])]))
    assert (told["key"], told["key_base64"], told["value"]) == ("\\xff", "/w==", "ok")
    assert "value_base64" not in told and told["headers"] == [["caf\\xe9", "\\xfe"]]
    assert told["headers_base64"] == [["Y2Fm6Q==", "/g=="]]


@pytest.mark.parametrize(
    ("timestamp", "told"),
    [
        (-1, None),
        (0, "1970-01-01T00:00:00.000+00:00"),
        (-1000, "1969-12-31T23:59:59.000+00:00"),
        (253402300800000, None),
        (-(1 << 62), None),
        ((1 << 63) - 1, None),
    ],
)
def test_any_timestamp_can_be_shown(timestamp: int, told: str | None) -> None:
    assert format_iso_time(timestamp) == told


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ('{"valu": 1}', "unknown field `valu`"),
        ('{"value": {"a": 1}, "value_schema_id": 7}', "`value_base64` is missing"),
        ('{"value": "a", "payload": "b"}', "both"),
        ('{"headers": ["a", "1", "b"]}', "`headers` must be"),
        ('{"headers": {"a": 1}}', "`headers` must be"),
        ('{"topic": "t", "value_size": 3}', "unknown field `value_size`"),
        # Only the size of the stack limits the depth.
        pytest.param('{"value": ' + "[" * 2_000_000, "nested too deeply", id="deep"),
        ('{"value": "a"', "truncated"),
        ('{"value_base64": "?"}', "base64"),
        ('{"timestamp": 9223372036854775807}', "out of range"),
        ('{"timestamp": "now"}', "$.timestamp"),
        ("[1]", "array"),
        ('{"value": "\\ud800"}', "truncated"),
    ],
)
def test_a_line_that_is_no_record_says_why(line: str, cause: str) -> None:
    with pytest.raises(ValueError, match=re.escape(cause)):
        parse_record_line(line.encode())

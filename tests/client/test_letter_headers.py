"""The headers of dead letters, and where ``produce`` sends a letter."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion import TopicPartition
from logeion.cli.records.record_json import parse_record_line
from logeion.client.letters.headers import CLIENT_PREFIX, QUEUE_PREFIX, Death, iter_letter_forms, parse_origin
from logeion.wire.records import Record

NAMES = [
    prefix + name for prefix in (CLIENT_PREFIX, QUEUE_PREFIX) for name in ("topic", "partition", "offset", "group")
]
HEADERS = st.lists(st.tuples(st.sampled_from([*NAMES, "own"]), st.sampled_from([None, b"", b"1", b"-1", b"\xff"])))
ADA = 2  # murmur2's partition of that key, among three


def letter_of(partition, headers=(), group="billing"):
    record = Record(7, 5, b"ada", b"12,00", list(headers))
    return list(iter_letter_forms(TopicPartition("orders", partition), record, Death(group, "bad", partitions=3)))


@given(HEADERS, st.none() | st.text())
def test_each_form_names_the_last_death_whatever_headers_the_record_had(headers, group):
    parse_origin(headers)  # raises for no input
    for letter in letter_of(1, headers, group):
        origin = parse_origin([*letter.headers, ("traceparent", b"of the letter")])
        assert (origin.place, origin.offset, origin.group) == (("orders", 1), 7, group)
        kept = [header for header in headers if letter.value and not header[0].startswith(CLIENT_PREFIX)]
        assert origin.own == kept


@pytest.mark.parametrize(
    ("died_in", "read_from", "sent_to", "partition"),
    [
        (1, "dead", "orders", 1),
        (1, None, "orders", 1),
        (ADA, "dead", "orders", None),  # the key decides again
        (1, "dead", "archive", 0),
        (1, "orders", "orders", 0),  # a copy of a topic to which the letter had returned
    ],
)
def test_produce_sends_a_letter_that_returns_to_its_records_partition(died_in, read_from, sent_to, partition):
    headers = [(name, value.decode()) for name, value in letter_of(died_in)[0].headers]
    line = {"partition": 0, "key": "ada", "value": "12", "headers": headers} | (
        {"topic": read_from} if read_from else {}
    )
    assert parse_record_line(json.dumps(line).encode(), topic=sent_to).partition == partition


def test_produce_sends_a_queues_letter_to_its_jobs_partition():
    notes = {"topic": "jobs", "partition": "4", "offset": "0", "group": "mail"}
    line = {"topic": "dlq.mail", "partition": 0, "headers": {QUEUE_PREFIX + name: notes[name] for name in notes}}
    assert parse_record_line(json.dumps(line).encode(), topic="jobs").partition == 4

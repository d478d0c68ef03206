"""The batches of dead letters, as a client reads them."""

from __future__ import annotations

import hypothesis.strategies as st
from hypothesis import given, settings

from logeion.actors.queues import letters
from logeion.actors.queues.letters import Letters, find_records
from logeion.actors.queues.runs import Run
from logeion.log.steps import finish
from logeion.wire.batch import HEADER_SIZE, read_header
from logeion.wire.records import Record, build_batch, read_records

REJECTED = Run(0, 99, count=2, rejected=True)
maybe_bytes = st.none() | st.binary(max_size=200)


def raw(record: Record) -> bytes:
    data = build_batch([record])
    found = finish(find_records(read_header(data), {record.offset}, memoryview(data)[HEADER_SIZE:]))
    return found[record.offset].data


@settings(max_examples=50)
@given(maybe_bytes, maybe_bytes, st.lists(st.tuples(st.sampled_from(["", "id", "größe"]), maybe_bytes), max_size=70))
def test_a_letter_has_the_records_key_value_and_headers_and_then_kafkas_headers(
    key: bytes | None, value: bytes | None, headers: list[tuple[str, bytes | None]]
) -> None:
    batch = Letters("mäil", "orders", 3, 1 << 20, 5)
    assert batch.try_add_dead_letter(7, REJECTED, raw(Record(offset=7, key=key, value=value, headers=headers)))
    (letter,) = read_records(batch.build_batch(5), max_bytes=1 << 20)
    assert (letter.key, letter.value, letter.timestamp) == (key, value, 5)
    assert letter.headers == [
        *headers,
        ("__dlq.errors.topic", b"orders"),
        ("__dlq.errors.partition", b"3"),
        ("__dlq.errors.offset", b"7"),
        ("__dlq.errors.group", "mäil".encode()),
        ("__dlq.errors.delivery.count", b"2"),
        ("__dlq.errors.message", b"Offset rejected by client."),
    ]


def test_no_batch_is_larger_than_its_topic_allows_and_a_letter_says_why_it_has_no_copy() -> None:
    copied = 0
    for size in range(700, 1_000, 7):
        batch = Letters("g", "t", 0, 1_000, 5)
        while batch.try_add_dead_letter(batch.count, REJECTED, raw(Record(value=bytes(size)))):
            pass
        data = batch.build_batch(0)
        letter = read_records(data, max_bytes=1 << 20)[0]
        assert len(data) <= 1_000
        assert (letter.value is None) == (letter.headers[-1] == ("__dlq.errors.omitted", letters.TOO_LARGE.encode()))
        copied += letter.value is not None
    assert 0 < copied < 10

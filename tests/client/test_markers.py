"""Markers and aborted records take offsets, but neither the consumer nor a command takes them for records."""

import json
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion import TopicPartition
from logeion.client.answers import Piece
from logeion.client.positions import Position
from logeion.wire.markers import build_txn_marker_batch
from logeion.wire.records import Record, build_batch
from tests.client.transactions import committed, member
from tests.harness.in_process import run
from tests.harness.polling import until

pytestmark = pytest.mark.not_on_tansu("transactions are not tried there")


@given(st.lists(st.sampled_from(["record", "marker", "finish", "pause"]), max_size=30))
def test_a_commit_passes_markers_but_no_unfinished_record_and_never_goes_back(steps):
    position, unfinished, last = Position(TopicPartition("t", 0), 0, None), [], -1

    def arrive(control):
        batch = build_batch([Record(position.next_fetch, 0, b"\0\0\0\1", b"")], control=control)
        position.fetched(memoryview(batch), 99)
        unfinished.extend(record.offset for record in position.take(Piece())[0])

    for step in steps:
        if step in ("record", "marker"):
            arrive(step == "marker")
        elif unfinished and step == "finish":
            position.progress.mark_finished(unfinished.pop(0) + 1)
        elif unfinished:
            before, position = position, Position(position.tp, unfinished.pop(), None)
            position.inherit_state(before)
            arrive(False)
        assert last <= (last := position.progress.committable_offset)
        assert last <= unfinished[0] if unfinished else last == (position.next_record or -1)


@given(st.lists(st.sampled_from(["record", "marker", "marker", "marker", "election"]), max_size=30), st.integers(0, 77))
def test_runs_of_markers_hide_no_record_and_no_change_of_the_leader(steps, cut):
    marker = build_txn_marker_batch(1, 0, commit=True, coordinator_epoch=0, timestamp=0)
    steps, data, epochs = ["marker", *steps], bytearray(), []
    for offset, step in enumerate(steps):
        batch = bytearray(build_batch([Record(0, 0, None, b"")]) if step == "record" else marker)
        epochs.append(steps[: offset + 1].count("election"))
        struct.pack_into(">qii", batch, 0, offset, len(batch) - 12, epochs[-1])
        data += batch
    position = Position(TopicPartition("t", 0), 0, None, 0)
    assert position.fetched(memoryview(bytes(data) + marker[:cut]), 99) == len(data)
    offsets = [record.offset for record in position.take(Piece())[0]]
    assert offsets == [offset for offset, step in enumerate(steps) if step == "record"]
    assert [position.epoch_before(offset + 1) for offset in range(position.next_record)] == epochs


@pytest.fixture
def topic(kafka_bootstrap, logeion_client, logeion_topic):
    """a, b and c are committed at 0, 1 and 54. The records at 3 to 52 and at 56 are aborted. The end is 58."""
    name = str(logeion_topic())
    with logeion_client.producer(transactional_id=name) as producer:
        for values in ("ab", "x" * 50, "c", "x"):
            producer.begin_transaction()
            for value in values:
                producer.send(name, value.encode())
            producer.flush()
            producer.abort_transaction() if "x" in values else producer.commit_transaction()
    assert committed(kafka_bootstrap, name) == [b"a", b"b", b"c"]
    return name


def test_a_group_that_has_read_everything_commits_the_end(logeion_client, topic):
    with member(logeion_client, topic, topic) as consumer:
        assert consumer.poll(30).value == b"a"
        consumer.commit()
        assert consumer.committed() == {(topic, 0): 1}
        until(lambda: (consumer.poll(0.05), consumer.commit(), consumer.committed())[2] == {(topic, 0): 58}, 30)


@pytest.mark.second_tier
def test_the_last_records_are_records(kafka_bootstrap, topic):
    cases = ("-1 --uncommitted", "x"), ("-3 --uncommitted", "xcx"), ("-2", "bc"), ("-9 --committed", "abc"), ("-0", "")
    for flags, shown in cases:
        assert run("consume", topic, "-b", kafka_bootstrap, "--from", *flags.split()).split() == list(shown)


def test_a_group_is_shifted_by_records(kafka_bootstrap, topic):
    reset = ("group", "reset", topic, "-t", topic, "-y", "-o", "json", "-b", kafka_bootstrap, "--shift-by")
    for flags, offset in (("2", 3), ("0", 3), ("1 --committed", 58), ("-1", 56), ("-2 --committed", 1), ("99", 58)):
        assert json.loads(run(*reset, *flags.split()))["partitions"][0]["new"] == offset

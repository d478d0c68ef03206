"""The copy of one partition, between two logs that are lists of batches."""

from __future__ import annotations

import struct

import pytest

from logeion.actors.mirror.machine import Assigned, Copy, Step
from logeion.log.batches.copies import adapt_copied_batches
from logeion.wire import mirrors
from logeion.wire.apis import PartitionCopied
from logeion.wire.batch import iter_headers, read_header
from logeion.wire.fields import ZERO_UUID
from logeion.wire.records import Record, build_batch

DAY_MS = 86_400_000


def batch(first, last, value=b"v", *, kept=None, at_ms=0, **fields):
    records = [Record(offset, at_ms, b"k", value) for offset in kept or range(first, last + 1)]
    return build_batch(records, base_offset=first, last_offset=last, **fields)


class Log:
    def __init__(self, *batches, start=0):
        self.batches, self.start = list(batches), start

    @property
    def end(self):
        return read_header(self.batches[-1]).next_offset if self.batches else self.start

    def read(self, offset):
        return memoryview(b"".join(data for data in self.batches if read_header(data).next_offset > offset))


class Pair:
    def __init__(self, *batches, start=0, retention_ms=None):
        self.source, self.target, self.now_ms = Log(*batches, start=start), Log(), 0
        self.assigned = Assigned("t", "ours", 0, "theirs", retention_ms)
        self.restart()

    def restart(self):
        self.copy = Copy(self.assigned, created_ms=0)

    def next_append(self):
        copy, source, target = self.copy, self.source, self.target
        for _ in range(10):
            if copy.step is Step.END:
                first = next((h.base_offset for h in map(read_header, target.batches) if h.count), target.end)
                copy.on_target_end(
                    PartitionCopied(start=target.start, end=target.end, padded_to=max(first, target.start))
                )
            elif copy.step is Step.TAIL:
                copy.on_target_tail(target.read(copy.tail_offset))
            elif copy.step is Step.BOUNDS:
                copy.on_source_bounds(source.start, source.end)
            elif copy.step is Step.STOPPED:
                break
            elif not source.start <= copy.fetch_offset <= source.end:
                copy.on_offset_out_of_range()
            elif append := self.answer(source.read(copy.fetch_offset), source.end):
                return append
        return None

    def answer(self, records, end):
        return self.copy.on_fetch_response(memoryview(records), self.source.start, end, self.now_ms, self.now_ms)

    def write(self, append, batches=None):
        assert append.expected_end == self.target.end
        data = adapt_copied_batches(append.records, end=self.target.end, pad_to=append.pad_to, epoch=7, timestamp=0)
        self.target.batches += [bytes(data[at : at + header.size]) for at, header in iter_headers(data)][:batches]

    def run(self):
        """(state, the copy's start, its end) once nothing is left to do."""
        while append := self.next_append():
            self.write(append)
            self.target.start = max(self.target.start, append.trim_to)
            self.copy.on_appended(self.target.end)
        return self.copy.status().state, self.target.start, self.target.end


INTERRUPTIONS = {
    "restart": Pair.restart,
    "new leader": lambda pair: pair.copy.on_source_leader(2, 9),
    "source fails": lambda pair: pair.copy.on_source_failed("down", 0),
    "append fails": lambda pair: pair.copy.on_target_failed("down", 0),
}
interrupted = pytest.mark.parametrize("interrupt", INTERRUPTIONS.values(), ids=INTERRUPTIONS)
PRODUCER = {"producer_id": 5, "producer_epoch": 0, "base_sequence": 0}


@interrupted
@pytest.mark.parametrize("tail", [[batch(5, 9, **PRODUCER)], [batch(5, 9, kept=[6], **PRODUCER)], []])
def test_a_copy_goes_on_whatever_compaction_did_to_its_last_batch(interrupt, tail):
    pair = Pair(batch(0, 4), batch(5, 9, **PRODUCER))
    pair.run()
    interrupt(pair)
    assert pair.copy.status().state == mirrors.STARTING
    pair.source.batches[1:] = [*tail, batch(20, 24)]
    assert pair.run() == (mirrors.COPYING, 0, 25)


@interrupted
@pytest.mark.parametrize(
    "tail",
    [
        [],
        [batch(5, 8)],
        [batch(5, 9, b"other")],
        [batch(5, 9, at_ms=1), batch(10, 12)],
        [batch(5, 9, kept=[6], **PRODUCER), batch(10, 12)],
        [batch(5, 6), batch(7, 12)],
    ],
    ids=["shorter", "one short", "values", "times", "producer", "boundaries"],
)
def test_a_truncated_source_stops_the_copy(interrupt, tail):
    pair = Pair(batch(0, 4), batch(5, 9))
    pair.run()
    interrupt(pair)
    pair.source.batches[1:] = tail
    assert pair.run() == (mirrors.TRUNCATED, 0, 10)


def test_the_comparison_looks_below_padding():
    pair = Pair(batch(0, 4), batch(20, 24))
    pair.write(pair.next_append(), batches=2)
    pair.restart()
    pair.source.batches[0] = batch(0, 4, b"other")
    assert pair.run() == (mirrors.TRUNCATED, 0, 20)


@pytest.mark.parametrize("high_watermark", [-1, 3, 10])
def test_an_answer_without_the_last_batch_proves_nothing(high_watermark):
    pair = Pair(batch(0, 9))
    pair.run()
    pair.copy.on_source_leader(2, 9)
    pair.answer(b"", high_watermark)
    assert pair.copy.status().state == mirrors.STARTING
    assert pair.run() == (mirrors.COPYING, 0, 10)


@pytest.mark.parametrize("start", [100, 103])
@pytest.mark.parametrize("written", [0, 1, None])
def test_a_deleted_beginning_is_trimmed_also_after_a_crash(start, written):
    pair = Pair(batch(100, 109), batch(110, 119), start=start)
    pair.write(pair.next_append(), batches=written)
    pair.restart()
    assert pair.run() == (mirrors.COPYING, start, 120)


@interrupted
def test_a_lost_trim_in_a_batch_at_offset_0_is_repeated(interrupt):
    pair = Pair(batch(0, 9), batch(10, 19), start=3)
    pair.write(pair.next_append())
    pair.copy.on_target_failed("down", 0)
    interrupt(pair)
    assert pair.run() == (mirrors.COPYING, 3, 20)


def test_a_running_copy_does_not_follow_a_deletion_in_its_only_batch():
    pair = Pair(batch(0, 9))
    pair.run()
    pair.source.start = 3
    assert pair.run() == (mirrors.COPYING, 0, 10)


@interrupted
def test_a_copy_whose_records_have_expired_does_not_skip_unread_ones(interrupt):
    pair = Pair(batch(5, 9), start=5)
    pair.run()
    pair.source, pair.target = Log(batch(20, 29), start=20), Log(start=10)
    interrupt(pair)
    assert pair.run() == (mirrors.DELETED, 10, 10)


def test_a_new_copy_follows_the_start():
    pair = Pair(start=50)
    assert pair.run() == (mirrors.COPYING, 50, 50)
    pair.source = Log(batch(70, 79), start=75)
    pair.copy.on_source_bounds(75, 80)
    assert pair.answer(b"", 80) is None
    assert pair.run() == (mirrors.COPYING, 75, 80)


@interrupted
@pytest.mark.parametrize(
    ("start", "state", "end"), [(5, "copying", 20), (10, "copying", 20), (11, mirrors.DELETED, 10)]
)
def test_only_the_deletion_of_unread_records_matters(interrupt, start, state, end):
    pair = Pair(batch(0, 3), batch(4, 9))
    pair.run()
    interrupt(pair)
    pair.source = Log(batch(4, 9), batch(10, 19), start=start)
    assert pair.run() == (state, 0, end)


@pytest.mark.parametrize(("source_id", "state"), [("theirs", "copying"), (ZERO_UUID, "copying"), ("new", "recreated")])
def test_another_topic_id_stops_the_copy(source_id, state):
    pair = Pair(batch(0, 9))
    pair.copy.check_source_topic_id(source_id)
    pair.copy.on_target_failed("late", 0)
    assert pair.run()[0] == state


@pytest.mark.parametrize("restart", [False, True])
@pytest.mark.parametrize(
    ("away_ms", "more", "state"),
    [
        (DAY_MS + 1, [batch(11, 19)], mirrors.COMPACTED),
        (DAY_MS + 1, [batch(10, 19, kept=[12])], mirrors.COMPACTED),
        (DAY_MS + 1, [batch(10, 19)], mirrors.COPYING),
        (DAY_MS + 1, [batch(10, 10, at_ms=DAY_MS), batch(15, 19)], mirrors.COPYING),
        (DAY_MS + 1, [batch(10, 10, at_ms=9 * DAY_MS), batch(15, 19)], mirrors.COMPACTED),
        (DAY_MS, [batch(11, 19)], mirrors.COPYING),
    ],
)
def test_a_gap_stops_a_copy_that_may_have_missed_a_tombstone(restart, away_ms, more, state):
    pair = Pair(batch(0, 9), retention_ms=DAY_MS)
    pair.run()
    if restart:
        pair.restart()
    pair.now_ms += away_ms
    pair.source.batches += more
    assert pair.run() == (state, 0, 20 if state == mirrors.COPYING else 10)


@pytest.mark.parametrize(("compacted", "state"), [(True, mirrors.COMPACTED), (False, mirrors.COPYING)])
def test_a_gap_stops_a_slow_first_copy_only_if_the_source_is_known_to_compact(compacted, state):
    pair = Pair(batch(0, 9), batch(15, 19), retention_ms=DAY_MS)
    pair.assigned = pair.assigned._replace(compacted=compacted)
    pair.restart()
    pair.copy.on_target_end(PartitionCopied(start=0, end=0, padded_to=0))
    pair.write(pair.answer(batch(0, 9), 20))
    pair.copy.on_appended(10)
    pair.now_ms += DAY_MS + 1
    assert pair.run()[0] == state
    # Once the copy has caught up, a gap shows that the source compacts.
    pair.now_ms += DAY_MS + 1
    pair.source.batches.append(batch(25, 29))
    assert pair.run() == (mirrors.COMPACTED, 0, 10 if compacted else 20)


def test_old_records_with_gaps_do_not_stop_a_copy_that_keeps_up():
    pair = Pair(retention_ms=DAY_MS)
    pair.now_ms = 100 * DAY_MS
    for first in range(5, 100, 10):
        pair.now_ms += DAY_MS // 2
        pair.source.batches.append(batch(first, first))
        assert pair.run() == (mirrors.COPYING, 0, first + 1)


@pytest.mark.parametrize(("magic", "size", "said"), [(1, 22, "before Kafka 0.11"), (0, 99, "0.11"), (9, 99, "damaged")])
def test_a_copy_stops_at_what_it_cannot_read(magic, size, said):
    pair, message = Pair(), struct.pack(">qiib", 10, size, 0, magic) + bytes(size - 5)
    pair.run()
    assert pair.answer(batch(0, 9) + message, 11).records == batch(0, 9)
    assert pair.answer(message, 11) is None
    status = pair.copy.status()
    assert status.state == mirrors.UNREADABLE and said in status.error and "offset 10" in status.error


def test_a_batch_that_is_cut_short_is_fetched_again():
    pair = Pair()
    pair.run()
    assert pair.answer(batch(0, 9) + batch(10, 19)[:-1], 20).records == batch(0, 9)
    assert pair.copy.fetch_offset == 10


def test_an_error_is_shown_while_it_lasts():
    pair = Pair(batch(0, 9))
    for now, error in ((5.0, ""), (7.0, "in this cluster: full")):
        pair.copy.on_target_failed("full", now)
        pair.next_append()
        assert pair.copy.status().error == error
    pair.copy.on_appended(10)
    assert pair.copy.status().error == ""

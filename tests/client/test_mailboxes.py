"""The pure machine of ``run``: which record may begin, and how far a partition is finished."""

from __future__ import annotations

from logeion.client.handlers.mailboxes import RECORD_BYTES, STEP_RECORDS, WINDOW_BITS, Entry, Mailboxes
from logeion.client.positions import TopicPartition
from logeion.client.progress import ReadProgress
from logeion.wire.records import Record

A, B = TopicPartition("a", 0), TopicPartition("a", 1)


class Boxes(Mailboxes):
    def __init__(self, concurrency: int = 10_000, bytes_max: int = 1 << 30) -> None:
        super().__init__(concurrency, bytes_max)
        self.progress = {A: ReadProgress(0), B: ReadProgress(0)}

    def put(self, keys: str, tp: TopicPartition = A, *, step: int = 1, value: bytes = b"") -> None:
        """One record for each letter; "-" is one without a key."""
        first = max(self.progress[tp].handed, 0)
        records = [
            Record(first + n * step, 0, None if key == "-" else key.encode(), value) for n, key in enumerate(keys)
        ]
        self.add(tp, self.progress[tp], records, records)

    def begin(self, now: float = 0.0) -> list[int]:
        return [entry.offset for entry in iter(lambda: self.begin_next(now), None)]

    def entry(self, offset: int, tp: TopicPartition = A) -> Entry:
        return next(entry for entry in self.running if (entry.window.tp, entry.offset) == (tp, offset))

    def end(self, *offsets: int, tp: TopicPartition = A) -> int:
        for offset in offsets:
            self.finish(self.entry(offset, tp))
        return self.progress[tp].committable_offset


def test_a_mailbox_is_a_partition_and_a_key_and_null_keys_have_no_order():
    boxes = Boxes()
    boxes.put("aab--")
    boxes.put("a", B)
    assert boxes.begin() == [0, 2, 3, 4, 0]
    boxes.end(0)
    assert boxes.begin() == [1]


def test_the_oldest_record_that_may_begin_goes_first():
    boxes = Boxes(concurrency=2)
    boxes.put("aabcda")
    assert boxes.begin() == [0, 2]
    boxes.end(0)
    assert boxes.begin() == [1]  # the hot key does not wait behind c and d
    boxes.end(1)
    assert boxes.begin() == [3]  # and they do not starve behind it


def test_no_commit_passes_a_record_that_runs_or_has_not_begun():
    boxes = Boxes()
    boxes.put("abac")
    boxes.begin()
    assert boxes.end(1, 3) == -1
    assert boxes.end(0) == 2
    assert boxes.begin() == [2] and not boxes.is_empty
    assert boxes.end(2) == 4 and boxes.is_empty
    assert not boxes.windows[A].newest


def test_a_commit_passes_gaps_in_offsets():
    boxes = Boxes()
    boxes.put("abc", step=1_000_000)
    assert boxes.begin() == [0, 1_000_000, 2_000_000] and not boxes.blocked
    assert boxes.end(0) == 1_000_000


def test_a_window_takes_20_000_offsets_of_any_pattern_and_then_blocks_its_partition_alone():
    boxes = Boxes(concurrency=3)
    boxes.put("-" * (WINDOW_BITS - 1))
    assert not boxes.blocked and boxes.room(A) == STEP_RECORDS
    boxes.put("-")
    boxes.put("-", B)
    assert boxes.blocked == {A} and boxes.begin() == [0, 1, 2]
    assert not boxes.finish(boxes.entry(1))
    assert boxes.finish(boxes.entry(0)) and not boxes.blocked


def test_a_partition_may_exceed_its_share_of_the_bytes_until_the_limit_is_reached():
    boxes, value = Boxes(bytes_max=10_000), bytes(1000 - RECORD_BYTES)
    boxes.put("-", B, value=value)
    boxes.put("-" * 8, value=value)
    assert not boxes.blocked
    boxes.put("-", value=value)
    boxes.put("-" * 3, B, value=value)
    assert boxes.blocked == {A}
    boxes.put("-", B, value=value)
    assert boxes.blocked == {A, B}
    boxes.begin()
    boxes.end(4, tp=B)
    assert boxes.blocked == {A}


def test_a_closed_partition_begins_nothing_and_stays_blocked_until_it_is_removed():
    boxes = Boxes(concurrency=2)
    boxes.put("aaabc")
    assert boxes.begin() == [0, 3]
    boxes.close([A])
    assert boxes.end(0, 3) == 1
    assert boxes.begin() == [] and boxes.blocked == {A}
    boxes.remove(A)
    assert boxes.is_empty and not boxes.blocked


def test_after_a_failure_no_record_of_that_partition_begins():
    boxes = Boxes()
    boxes.put("aabb")
    boxes.put("aa", B)
    assert boxes.begin() == [0, 2, 0]
    boxes.fail(boxes.entry(2))
    boxes.end(0)
    boxes.end(0, tp=B)
    assert [boxes.begin(), boxes.windows[A].running] == [[1], 0]


def test_a_paused_partition_begins_nothing_until_it_is_resumed():
    boxes = Boxes()
    boxes.put("ab")
    boxes.put("a", B)
    boxes.set_paused(A, True)
    assert [boxes.begin(), len(boxes.running)] == [[0], 1]
    boxes.set_paused(A, True)
    boxes.set_paused(A, False)
    assert boxes.begin() == [0, 1]


def test_the_records_of_a_removed_partition_never_begin():
    boxes = Boxes()
    boxes.put("ab")
    boxes.remove(A)
    boxes.put("a")
    assert boxes.begin() == [2]

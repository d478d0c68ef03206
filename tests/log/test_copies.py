"""Batches of another log at their own offsets, and the padding between them."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.log.batches import copies
from logeion.log.batches.copies import REQUEST_OFFSETS, SPAN_MAX, STEP_OFFSETS, adapt_copied_batches, split_into_appends
from logeion.log.checks.at_rest import LogAtRest
from logeion.log.checks.scrub import Scrub
from logeion.log.checks.verify import verify_log_directory
from logeion.log.cleaner.compacted_batch import build_empty_batch
from logeion.log.log import Log
from logeion.log.reading.records_end import RecordsEnd
from logeion.wire import errors
from logeion.wire.batch import HEADER_SIZE, iter_headers, pack_batch, read_header, stamped, verify_crc
from logeion.wire.copies import COPIED_PRODUCER
from logeion.wire.records import Record, build_batch

from .world import NOW, batches_of, compact, find_offset, open_log, records_of, settle


def source(*offsets: int, timestamp: int = 1_000, **options: Any) -> bytes:
    """A batch whose keys and values are their offsets."""
    return build_batch([Record(offset, timestamp, b"%d" % offset, b"%d" % offset) for offset in offsets], **options)


def at(offset: int, batch: bytes) -> bytes:
    return b"".join(stamped(batch, offset, 99))


def changed(batch: bytes, **fields: int) -> bytes:
    return pack_batch(replace(read_header(batch), **fields), batch[HEADER_SIZE:])


def adopt(records: bytes | memoryview, end: int = 0, pad_to: int = 0) -> bytearray:
    return adapt_copied_batches(records, end=end, pad_to=pad_to, epoch=1, timestamp=77)


def test_only_the_epoch_and_the_producer_id_of_a_batch_change() -> None:
    batch = source(0, 4, codec=4, leader_epoch=99, producer_id=5, producer_epoch=2, base_sequence=8)
    assert adopt(batch) == changed(batch, leader_epoch=1, producer_id=5 | COPIED_PRODUCER)
    assert adopt(bytes(adopt(batch))) == adopt(batch), "the copy of a copy"


def test_the_padding_of_a_source_may_begin_before_our_end() -> None:
    ((_, header),) = iter_headers(adopt(bytes(adopt(b"", 0, 10)), 4))
    assert (header.base_offset, header.next_offset, header.count) == (4, 10, 0)


@pytest.mark.parametrize(
    ("records", "words"),
    [
        (source(5, producer_id=1)[:-1] + b"x", "CRC"),
        (source(5)[:-1], "cut short"),
        (source(5) + b"\0" * 9, "cut short"),
        (source(4, 5), "begins before offset 5"),
        (source(7) + source(6), "begins before offset 8"),
        (source(5)[:16] + b"\1" + bytes(18), "magic 1"),
        (changed(source(5), last_offset_delta=-1, count=0), "in 0 offsets"),
        (changed(source(5), count=2), "2 records in 1"),
        (changed(source(5), attributes=7), "codec"),
        (source(5, transactional=True), "no producer"),
        (source(REQUEST_OFFSETS + 6), "cannot leap"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_batch_is_refused(records: bytes, words: str) -> None:
    with pytest.raises(errors.KafkaError, match=words):
        for piece, pad_to in split_into_appends(records, 5, 0):
            adopt(piece, 5, pad_to)


GAPS = st.sampled_from([0, 0, 1, SPAN_MAX, SPAN_MAX + 1, STEP_OFFSETS, 3 * STEP_OFFSETS + 1])


@given(st.lists(GAPS, max_size=8), GAPS)
def test_bounded_steps_leave_no_gap_and_each_batch_at_its_offset(gaps: list[int], tail: int) -> None:
    offsets = [sum(gaps[: number + 1]) + number for number in range(len(gaps))]
    wanted, end, found = sum(gaps) + len(gaps) + tail, 0, []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(copies, "STEP_BATCHES", 3)
        for piece, pad_to in split_into_appends(b"".join(map(source, offsets)), 0, wanted):
            batches, began, before = adopt(piece, end, pad_to), end, len(found)
            for position, header in iter_headers(batches):
                verify_crc(batches, header, position)
                assert header.base_offset == end
                end = header.next_offset
                found += [header.base_offset] * header.count
            assert end - began <= STEP_OFFSETS + 1 and len(found) - before <= 3
    assert (found, end) == (offsets, wanted)


def assert_sound(log: Log, offsets: list[int]) -> None:
    directory = Path(log.store.directory)
    scrub = Scrub(LogAtRest(directory).survey_expected_contents(log.config), replicated=True)
    list(scrub.scan_in_steps())
    assert (list(records_of(log)), verify_log_directory(directory).problems, scrub.first_damage_message) == (
        offsets,
        [],
        "",
    )


@pytest.mark.second_tier
@pytest.mark.parametrize("gap", [5, SPAN_MAX - 1, SPAN_MAX + 5, 5 * SPAN_MAX])
def test_a_padded_log_is_searched_compacted_and_replicated(tmp_path: Path, gap: int) -> None:
    offsets = [gap, 2 * gap, 3 * gap]
    records = b"".join(source(offset, timestamp=NOW + number) for number, offset in enumerate(offsets))
    with closing(open_log(None, tmp_path / "t-0", compact=True)) as log:
        log.append_fetched(adopt(records, 0, 4 * gap), now_ms=NOW)
        settle(log)
        for name in ("padded-0", "compacted-0"):
            assert_sound(log, offsets)
            assert find_offset(log, NOW + 1) == (2 * gap, NOW + 1, 1)
            assert find_offset(log, -3) == (3 * gap, NOW + 2, 1)
            assert RecordsEnd(log).search_backwards(0) == 3 * gap + 1
            replica = open_log(None, tmp_path / name, compact=True, index_interval_bytes=0)
            replica.append_fetched(b"".join(data for _, data in batches_of(log)), now_ms=NOW)
            replica.close(clean=False)
            with closing(open_log(None, tmp_path / name, compact=True)) as replica:
                assert replica.end_offset == 4 * gap
                assert_sound(replica, offsets)
            compact(log, NOW)


def test_padding_expires_with_the_records_beside_it(tmp_path: Path) -> None:
    with closing(open_log(None, tmp_path / "t-0", segment_ms=100, retention_ms=500)) as log:
        log.append_fetched(adopt(source(5, timestamp=NOW - 900)), now_ms=NOW)
        log.append_fetched(adopt(source(9, timestamp=NOW), 6, 12), now_ms=NOW)
        settle(log)
        log.apply_retention(NOW)
        assert (log.start_offset, list(records_of(log))) == (6, [9])
        log.apply_retention(NOW + 900)
        assert log.start_offset == 12


@pytest.mark.parametrize("emptied_marker", [False, True])
def test_an_emptied_batch_opens_no_transaction(tmp_path: Path, emptied_marker: bool) -> None:
    """The source's compaction may drop or empty the marker between two fetches of a mirror."""
    producer = {"producer_id": 7, "producer_epoch": 0, "transactional": True}
    records = build_empty_batch(read_header(source(0, base_sequence=0, **producer)))
    if emptied_marker:
        records += build_empty_batch(read_header(source(1, control=True, **producer)))
    records += source(2) + source(3, base_sequence=1, **producer)
    log = open_log(None, tmp_path / "t-0", compact=True)
    log.append_fetched(adopt(records), now_ms=NOW)
    log.advance_high_watermark(4)
    before_the_crash = log.last_stable_offset
    log.close(clean=False)
    with closing(open_log(None, tmp_path / "t-0", compact=True)) as log:
        settle(log)
        assert (before_the_crash, log.last_stable_offset) == (3, 3)
        assert_sound(log, [2, 3])

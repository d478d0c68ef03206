"""Batches that are cut to the acquired records."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logeion.actors.gateway.queues.cutter import DECOMPRESSED_MAX, KEPT_MAX, BatchCutter
from logeion.actors.messages import FileSpan
from logeion.actors.queues.batches import mark_spans_worth_cutting, merge_adjacent_spans
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header, verify_crc
from logeion.wire.compression import GZIP, LZ4, NONE, SNAPPY, ZSTD
from logeion.wire.records import Record, build_batch, read_records

MB = 1_000_000
JOBS = [Record(number, number, None, Random(number).randbytes(1000)) for number in range(100)]


class Stored:
    """A batch in a file, which counts the bytes that are read."""

    def __init__(self, batch: bytes, cutter: BatchCutter | None = None, position: int = 0) -> None:
        header = read_header(batch)
        self.data, self.bytes_read = bytearray(batch), 0
        self.span = FileSpan(0, (1, 1), position, len(batch), header.base_offset, "", header.last_offset_delta + 1)
        self.cutter = cutter or BatchCutter(16 * MB, lambda *_: None)

    def read(self, at: int, size: int) -> bytes:
        self.bytes_read += size
        return bytes(self.data[at : at + size])

    def cut(self, *offsets: int, queue: int = 0) -> bytes:
        return self.cutter.trim_to_acquired(queue, self.span, [(offset, offset, 1) for offset in offsets], self.read)


@pytest.mark.second_tier
@settings(max_examples=60)
@given(st.integers(), st.sampled_from([NONE, SNAPPY, LZ4, ZSTD]), st.sampled_from([None, 77]))
def test_a_cut_has_each_acquired_record_unchanged(seed: int, codec: int, append_time_ms: int | None) -> None:
    chance = Random(seed)
    records = [
        Record(offset, chance.randrange(10**12), b"k", chance.randbytes(size) or None, [("h", None)])
        for offset in sorted(chance.sample(range(1000, 1200), 150))
        for size in chance.choices([0, 5, 300, 9000], [3, 3, 3, 2])
    ]
    batch = build_batch(records, codec=codec, base_offset=1000, last_offset=1199, append_time_ms=append_time_ms)
    stored, right = Stored(batch), read_records(batch, max_bytes=MB)
    for _ in range(5):
        first = chance.randrange(997, 1200)
        ranges = [(first + step, first + step + 3, 1) for step in (0, chance.randrange(4, 40))]
        acquired = {offset for low, high, _ in ranges for offset in range(low, min(high + 1, 1200))}
        cut = stored.cutter.trim_to_acquired(0, stored.span, ranges, stored.read)
        verify_crc(cut, read_header(cut))
        found = read_records(cut, max_bytes=MB)
        sent = acquired | {record.offset for record in found}
        assert found == [record for record in right if record.offset in sent]
        assert max(sent) <= read_header(cut).last_offset <= 1199


def test_a_batch_is_indexed_once_and_dropped_with_its_last_job() -> None:
    stored = Stored(build_batch(JOBS))
    cuts = {stored.cut(offset) for offset in range(100)}
    assert all(1000 < len(cut) < 2200 for cut in cuts)
    assert len({read_header(cut).last_offset for cut in cuts}) == len(cuts)
    assert stored.bytes_read < 3 * len(stored.data) and stored.cutter.size == 0


@pytest.mark.parametrize("indexed", [False, True])
def test_damage_never_gets_a_valid_crc(indexed: bool) -> None:
    stored = Stored(build_batch(JOBS))
    assert not indexed or stored.cut(0)
    stored.data[stored.data.index(JOBS[50].value)] ^= 1
    assert stored.cut(50) == b""


def test_malformed_and_costly_batches_travel_whole() -> None:
    batch = build_batch(JOBS)
    header, body = read_header(batch), batch[HEADER_SIZE:]
    for whole in (
        pack_batch(header, body[:-5000]),
        pack_batch(header, body + b"\0"),
        pack_batch(header, b"\x01" + body),
        pack_batch(header, build_batch(JOBS[:1])[HEADER_SIZE:] * 100),
        pack_batch(replace(header, attributes=LZ4), body),
        build_batch(JOBS, codec=GZIP),
        build_batch([*JOBS, Record(100, 0, None, bytes(DECOMPRESSED_MAX))], codec=ZSTD),
    ):
        stored = Stored(whole)
        assert (stored.cut(0), stored.cut(1), stored.bytes_read) == (b"", b"", len(whole))


def test_a_batch_outside_the_page_cache_is_cut_once_it_is_loaded() -> None:
    stored = Stored(build_batch(JOBS))
    for _ in range(2):
        assert stored.cutter.trim_to_acquired(0, stored.span, [(0, 0, 1)], lambda *_: b"") == b"" and stored.cut(0)


def test_more_queues_than_fit_do_not_evict_each_other() -> None:
    timers = []
    cutter = BatchCutter(MB, lambda _, due: timers.append(due))
    stored = Stored(build_batch(JOBS, codec=LZ4), cutter)
    assert [sum(bool(stored.cut(offset, queue=queue)) for queue in range(20)) for offset in range(3)] == [8] * 3
    assert stored.bytes_read == 20 * len(stored.data) and cutter.size < MB
    assert Stored(build_batch(JOBS), cutter).cut(0, queue=20), "an index still fits"
    timers.pop()()
    assert cutter.size == 0 and not timers and stored.cut(3, queue=19) and timers


def test_one_queue_keeps_only_a_few_batches() -> None:
    cutter, batch = BatchCutter(16 * MB, lambda *_: None), build_batch(JOBS, codec=LZ4)
    assert all(Stored(batch, cutter, position).cut(0) for position in range(20))
    assert cutter.size // len(batch) == KEPT_MAX


@pytest.mark.parametrize(
    ("size", "ranges", "expected"),
    [
        (MB, [(5, 5, 2), (1000, 1000, 1)], [(MB, True), (MB, True)]),
        (MB, [(750, 1249, 1)], [(2 * MB, False)]),
        (4 * MB, [(0, 1000, 1)], [(4 * MB, False), (4 * MB, True)]),
        (4 * MB, [(999, 1999, 1)], [(4 * MB, True), (4 * MB, False)]),
        (10_000, [(999, 1000, 1)], [(20_000, False)]),
    ],
)
def test_only_large_batches_with_few_acquired_records_are_cut(size: int, ranges: list, expected: list) -> None:
    spans = [FileSpan(0, (1, 1), number * size, size, number * 1000, "", 1000) for number in range(2)]
    assert [
        (span.size, span.sparse) for span in merge_adjacent_spans(mark_spans_worth_cutting(spans, ranges), 50 * MB)
    ] == expected

"""Checks, searches and compactions in steps and rounds give the same results as at once."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from logeion.log.cleaner.compacted_batch import rebuild_batch
from logeion.log.cleaner.compaction import compaction
from logeion.log.formats import names
from logeion.log.log import Log
from logeion.log.reading.lookup import find_offset_by_timestamp
from logeion.log.steps import Aside, Claim, finish
from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.record_walk import PAGE_BYTES, PAGE_ITEMS
from logeion.wire.records import Record, build_batch, decode_batch_records
from tests.log.disk import MemoryDisk
from tests.log.test_compaction import _log
from tests.log.world import NOW, append, batches_of, compact, find_offset, records_of, settle
from tests.wire.test_spans import RECORDS


def put(log: Log, batch: bytes) -> None:
    log.append(batch, read_header(batch), epoch=log.leader_epoch, now_ms=NOW)


def table(log: Log) -> dict[bytes | None, bytes]:
    """What a reader of the whole log ends up with."""
    last = {
        r.key: r.value for header, data in batches_of(log) for r in decode_batch_records(data, header, max_bytes=2**24)
    }
    return {key: value for key, value in last.items() if value is not None}


@given(RECORDS, st.randoms(), st.none() | st.just(NOW))
def test_a_thinned_batch_equals_a_new_one(records: list[Record], chance: random.Random, horizon: int | None) -> None:
    kept = [record for record in records if chance.random() < 0.5] or records
    batch = memoryview(build_batch(records))
    made = finish(
        rebuild_batch(bytes(record in kept for record in records), horizon, read_header(batch), batch[HEADER_SIZE:])
    )
    assert made == build_batch(kept, base_offset=0, last_offset=len(records) - 1, delete_horizon_ms=horizon)


def test_a_smaller_share_of_memory_takes_more_rounds() -> None:
    rounds = []
    for map_bytes in 10_000, 100:
        log = _log(MemoryDisk(), max_decoded_records=1)
        for number in range(30):
            put(log, build_batch([Record(0, NOW, b"%d" % (number % 20), b"%d" % number)]))
        settle(log)
        expected = table(log)
        rounds.append(
            len({log.store.read_small_file(names.CLEANER, 100) for _ in compaction(log, NOW, map_bytes=map_bytes)})
        )
        assert table(log) == expected
    assert rounds[0] == 1 < rounds[1]


@pytest.mark.second_tier
@pytest.mark.parametrize("seed", range(20))
def test_rounds_that_end_inside_segments_and_are_interrupted_change_no_keys_value(seed: int) -> None:
    chance, disk = random.Random(seed), MemoryDisk()
    small = {"compaction_keys": 5, "max_decoded_records": 3, "delete_retention_ms": 0}
    log = _log(disk, **small)
    for number in range(60):
        values = [chance.choice([None, b"%d" % number]) for _ in range(chance.randint(1, 3))]
        records = [Record(n, NOW, b"%d" % chance.randrange(25), value) for n, value in enumerate(values)]
        put(log, build_batch(records, codec=chance.randrange(5)))
    settle(log)
    expected, checkpoints = table(log), set()
    for later in range(12):
        steps = compaction(log, NOW + later)
        for _ in zip(range(chance.randrange(150)), steps, strict=False):
            checkpoints.add(log.store.read_small_file(names.CLEANER, 100))
        steps.close()
        log.close()
        log = _log(disk, **small)
        assert table(log) == expected
    compact(log, NOW + 12)
    assert table(log) == expected and len(checkpoints) > 5
    assert sum(value is not None for value in records_of(log).values()) == len(expected)


def test_the_last_batch_of_a_compaction_stays_without_its_records_until_another_follows() -> None:
    log = _log(compact=False)
    append(log, b"a", key=b"x")
    append(log, b"b", key=None)
    log.update_config(replace(log.config, compact=True))
    for expected in ([(0, 1), (1, 0)], [(0, 1), (2, 1)]):
        settle(log)
        compact(log, NOW)
        assert [(header.base_offset, header.count) for header, _ in batches_of(log)] == expected
        append(log, b"c", key=b"y")


def test_a_batch_whose_end_cannot_be_read_hides_no_older_record() -> None:
    log = _log(compact=False, segment_bytes=2**20)
    append(log, b"good", key=b"x")
    sound = build_batch([Record(n, NOW, b"x", b"") for n in range(1_000)])
    put(log, pack_batch(read_header(sound), sound[HEADER_SIZE:-1]))
    log.update_config(replace(log.config, compact=True))
    settle(log)
    assert compact(log, NOW) == 0


@pytest.mark.parametrize("codec", [1, 2, 3, 4])
def test_large_keys_and_values_are_unpacked_hashed_and_packed_aside(codec: int) -> None:
    log, large = _log(segment_bytes=2**20), bytes(range(8)) * 2**18
    append(log, b"old", large, key=large, codec=codec)
    settle(log)
    assert sum(isinstance(need, Aside) for need in compaction(log, NOW)) >= 5
    assert records_of(log) == {1: large}


@pytest.mark.parametrize("claimed", [-1, 0])
@pytest.mark.parametrize("codec", [0, 1])
def test_a_batch_without_its_newest_timestamp_is_found_by_time(codec: int, claimed: int) -> None:
    log = _log(compact=False)
    put(log, build_batch([Record(0, NOW - 9), Record(1, NOW), Record(2, NOW - 5)], codec=codec, max_timestamp=claimed))
    settle(log)
    assert find_offset(log, NOW - 7) == find_offset(log, -3) == (1, NOW, 0)


@pytest.mark.parametrize("timestamp", [NOW + 30, -3])
@pytest.mark.parametrize("taken", range(1, 7))
def test_a_search_goes_on_after_its_segments_were_replaced_or_deleted(timestamp: int, taken: int) -> None:
    log = _log(segment_bytes=400)
    for number in range(31):
        append(log, b"v", timestamp=NOW + number)
    settle(log)
    steps = find_offset_by_timestamp(log, timestamp)
    for _ in range(taken):
        next(steps)
    compact(log, NOW)
    log.delete_records_before(12)
    assert finish(steps) == (30, NOW + 30, 0)


@pytest.mark.parametrize("outdated", [0, 255, 256, 767])
def test_one_outdated_record_among_many_is_found(outdated: int) -> None:
    log = _log(segment_bytes=2**20)
    for first in range(0, 768, 128):
        put(log, build_batch([Record(n, NOW, b"%d" % (first + n), b"") for n in range(128)]))
    append(log, b"new", key=b"%d" % outdated)
    settle(log)
    compact(log, NOW)
    assert set(range(769)) - records_of(log).keys() == {outdated}


def test_records_that_claim_the_same_offset_are_compacted_by_their_own_keys() -> None:
    log = _log(compact=False)
    put(log, build_batch([Record(0, NOW, key, b"old") for key in (b"x", b"y", b"z")], last_offset=2))
    append(log, None, key=b"x")
    append(log, b"no key", key=None)
    log.update_config(replace(log.config, compact=True))
    settle(log)
    compact(log, NOW)
    assert table(log) == {b"y": b"old", b"z": b"old"} and batches_of(log)[0][0].count == 2


def test_a_batch_of_many_pages_and_windows_keeps_the_last_record_of_each_key() -> None:
    chance, log = random.Random(1), _log(segment_bytes=2**22)
    records = [Record(n, NOW, b"%d" % chance.randrange(900), chance.randbytes(n % 300)) for n in range(1500)]
    put(log, build_batch(records))
    settle(log)
    compact(log, NOW)
    last = {record.key: record for record in records}
    ((header, data),) = batches_of(log)
    assert decode_batch_records(data, header, max_bytes=2**22) == [
        record for record in records if last[record.key] is record
    ]


@pytest.mark.parametrize(
    "huge", [Record(1, NOW, b"k", bytes(20 * PAGE_BYTES)), Record(1, NOW, b"k", b"", [("", None)] * 20 * PAGE_ITEMS)]
)
def test_a_huge_record_is_copied_in_many_steps(huge: Record) -> None:
    batch = memoryview(build_batch([Record(0, NOW, b"k", b""), huge]))
    assert len(list(rebuild_batch(b"\0\1", None, read_header(batch), batch[HEADER_SIZE:]))) >= 20


@pytest.mark.parametrize("claims", [1, 2])
def test_a_compaction_that_is_dropped_in_either_pass_frees_its_claim_and_its_file(claims: int) -> None:
    disk = MemoryDisk()
    log = _log(disk, segment_bytes=2**20)
    append(log, b"old", bytes(2**21), codec=4)
    settle(log)
    steps = compaction(log, NOW)
    for _ in range(claims):
        claim = next(need for need in steps if isinstance(need, Claim))
    assert not claim.over
    del steps
    assert claim.over and not [name for name in disk.names if name.endswith(names.CLEANED)]

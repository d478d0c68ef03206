"""The decoder of records, and the pieces in which a consumer reads a backlog. No sockets."""

from __future__ import annotations

import asyncio
import dataclasses
import threading
from collections import deque
from typing import Any
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion import Record as PublicRecord
from logeion.client import answers, positions
from logeion.client.answers import Deferred, Piece
from logeion.client.consumer.consumer import Consumer
from logeion.client.positions import Position
from logeion.errors import CorruptMessageError
from logeion.wire.batch import HEADER_SIZE, ZSTD, pack_batch, read_header
from logeion.wire.errors import OversizedError
from logeion.wire.records import RAW, Record, build_batch, decode_batch_records, read_records
from tests.client.fakes import FETCH, FakeCluster
from tests.client.test_reading import A0, A1, NUMBERS, reader, run

# Around the numbers at which a varint gets another byte.
EDGES = st.sampled_from([0, 1, 56, 57, 63, 64, 65, 8183, 8191, 8192, 20_000])
PARTS = st.none() | st.binary(max_size=70) | EDGES.map(lambda size: b"\x81" * size)
HEADER = st.tuples(st.sampled_from(["", "a", "é", "\udcff", "n" * 64]), PARTS)
HEADERS = st.lists(HEADER, max_size=3) | st.just([("many", None)] * 64)
FIELDS = st.lists(st.tuples(EDGES, EDGES | st.integers(-1, 2**62), PARTS, PARTS, HEADERS), min_size=1, max_size=5)
CODECS = st.just(0) | st.integers(0, 4)


def records_of(fields, start, has_gaps=True):
    return [Record(start := start + gap * has_gaps + 1, *rest) for gap, *rest in fields]


def marker(offset, producer_id, commits):
    record = Record(offset, 0, bytes([0, 0, 0, commits]), b"")
    return build_batch([record], control=True, transactional=True, producer_id=producer_id)


def in_pieces(position, most, form=RAW):
    found = []
    while position.batches:
        piece = Piece()
        piece.records = most
        records = position.take(piece, form, defers=True)[0]
        if not isinstance(records, Deferred):
            assert len(records) <= most
            found += records
            continue
        while records:
            offset = records.offset
            records.decode_into(run := deque(), most)
            assert run[0].offset == offset and len(run) <= most
            found += run
    assert position.buffered == 0
    return found


@pytest.mark.second_tier
@given(
    st.lists(st.tuples(FIELDS, CODECS, st.sampled_from(["plain", "stamped", "committed", "aborted"])), max_size=3),
    st.integers(1, 6),
    st.integers(0, 3),
    st.none() | st.integers(4, 70),
    st.booleans(),
)
def test_the_decoder_gives_the_records_that_were_encoded(batches, most, start, stop_at, has_gaps):
    data, visible, aborted, last = b"", [], [], -1
    for fields, codec, kind in batches:
        records, stamp = records_of(fields, last, has_gaps), 5 if kind == "stamped" else None
        in_transaction = kind in ("committed", "aborted")
        batch = build_batch(records, codec=codec, append_time_ms=stamp, transactional=in_transaction, producer_id=7)
        for record in records:
            record.timestamp = stamp or record.timestamp
        assert read_records(batch, max_bytes=2**24) == records
        last = records[-1].offset + in_transaction
        data += batch + (marker(last, 7, kind == "committed") if in_transaction else b"")
        if kind == "aborted":
            aborted.append((7, records[0].offset))
        else:
            visible += records
    position, end = Position(A0, start, stop_at), min(last + 1, stop_at or last + 1)
    with mock.patch.object(positions, "DEFERRED_RECORDS_MIN", 1):
        position.fetched(memoryview(data), last + 1, aborted)
    assert in_pieces(position, most, (PublicRecord, *A0)) == [
        PublicRecord(*A0, raw.offset, raw.timestamp, raw.key, raw.value, raw.headers)
        for raw in visible
        if start <= raw.offset < end
    ]
    assert position.error is None and position.next_record == max(start, end)


@pytest.mark.second_tier
@given(
    FIELDS,
    CODECS,
    st.integers(-40, 40),
    st.integers(0, 3),
    st.binary(max_size=3) | st.integers(1, 11).map(lambda size: b"\xfe" * size + b"\x7f"),
    st.sampled_from([0, 0, 0, -1, 1, 2**30]),
)
def test_a_damaged_batch_gives_only_typed_errors(fields, codec, at, cut, put, more):
    batch = build_batch(records_of(fields, 0), codec=codec)
    header, body = read_header(batch), bytearray(batch[HEADER_SIZE:])
    at %= len(body)
    body[at : at + cut] = put
    damaged = pack_batch(dataclasses.replace(header, count=header.count + more), body)  # with a right CRC
    position = Position(A0, -(2**70), None)
    position.fetched(memoryview(damaged), 0)
    found = in_pieces(position, 2)
    try:
        assert read_records(damaged, max_bytes=answers.RECORDS_BYTES_MAX) == found and position.error is None
        assert len(found) == header.count + more
    except (CorruptMessageError, OversizedError) as error:
        assert type(position.error) is type(error) and position.next_fetch <= header.last_offset


def test_a_header_that_is_cut_short_is_not_handed_out():
    batch = build_batch([Record(offset, 1, None, None, [("a", bytes(40))]) for offset in range(2)])
    position = Position(A0, 0, None)
    position.fetched(memoryview(pack_batch(read_header(batch), batch[HEADER_SIZE : HEADER_SIZE + 30])), 2)
    assert in_pieces(position, 1) == [] and isinstance(position.error, CorruptMessageError)


def test_the_limit_of_headers_holds_for_a_whole_large_batch():
    records = [Record(offset, 1, None, None, [("a", None)]) for offset in range(4001)]
    batch = memoryview(build_batch(records))
    assert decode_batch_records(batch, read_header(batch), max_bytes=0, max_headers=4001) == records
    with pytest.raises(OversizedError):
        decode_batch_records(batch, read_header(batch), max_bytes=0, max_headers=4000)


@pytest.mark.parametrize(("count", "size", "most"), [(50, 1, 20), (40, 1, 80), (1, 2**19, 2)])
def test_other_tasks_run_between_the_pieces_of_a_compressed_backlog(count, size, most, monkeypatch):
    monkeypatch.setattr(answers, "PIECE_RECORDS", 20)
    monkeypatch.setattr(positions, "DEFERRED_RECORDS_MAX", 40)

    async def work():
        cluster, seen, turns = FakeCluster(a=2), [], []
        for tp in (A0, A1) * 2:
            records = [Record(cluster.end(tp) + n, 1, None, bytes(size)) for n in range(count)]
            cluster.put(tp, build_batch(records, codec=ZSTD), count)
        async with reader(cluster, until="end") as records:
            async for record in records:
                seen.append((record.partition, record.offset))
                turns.append(record.offset)
                assert len(turns) <= most
                if len(turns) == 1:
                    asyncio.get_running_loop().call_soon(turns.clear)
        assert seen == [(partition, offset) for partition in (0, 1) for offset in range(2 * count)]

    run(work())


@pytest.mark.parametrize("topic", ["a", NUMBERS])
@pytest.mark.parametrize("deferred_from", [1, 16])
def test_batches_pauses_and_commits_do_not_depend_on_pieces(topic, deferred_from, monkeypatch):
    monkeypatch.setattr(positions, "DEFERRED_RECORDS_MIN", deferred_from)
    monkeypatch.setattr(answers, "PIECE_RECORDS", 2)

    async def work():
        cluster = FakeCluster(a=1)
        cluster.write("a", 0, [b"1"] * 10)
        cluster.put(A0, marker(10, 7, True), 1)
        async with reader(cluster, topic, group_id="g") as records:
            for start, end, committed in ((0, 4, 4), (4, 7, 7), (7, 10, 11)):
                assert [record.offset for record in await records.batch(end - start, 0)] == [*range(start, end)]
                await records.pause()
                await records.commit()
                assert cluster.committed == {A0: committed} and records.position(A0) == committed
                await records.resume()

    run(work())


def test_a_batch_that_needs_no_wait_commits_no_later_batch():
    async def work():
        cluster = FakeCluster(a=1)
        cluster.write("a", 0, [b"1"] * 7)
        async with reader(cluster, group_id="g") as records:
            await records.batch(2)
            second, third = records.full_batch(2), records.full_batch(2)
            assert [record.offset for record in second + third] == [2, 3, 4, 5] and records.full_batch(2) is None
            await second.commit()
            assert cluster.committed == {A0: 4}

    run(work())


@pytest.mark.second_tier
@pytest.mark.parametrize("in_batches", [False, True])
def test_a_deferred_batch_that_is_damaged_stops_its_partition_and_no_commit_passes_it(in_batches):
    async def work():
        cluster = FakeCluster(a=1)
        cluster.write("a", 0, [b"good"] * 30)
        batch = build_batch([Record(offset, 1, None, b"bad") for offset in range(30, 60)])
        cluster.put(A0, pack_batch(read_header(batch), batch[HEADER_SIZE:-1]), 30)
        cluster.write("a", 0, [b"after"] * 30)
        cluster.put(A0, marker(90, 7, True), 1)
        async with reader(cluster, group_id="g") as records:
            seen = []

            async def read():
                async for some in records.batches() if in_batches else records:
                    seen.extend(record.offset for record in (some if in_batches else [some]))

            for _ in range(2):
                with pytest.raises(CorruptMessageError, match=r"a\[0\].*cut short.*seek to a later offset"):
                    await read()
                await records.commit()
                assert seen == [*range(30)] and records.position(A0) == 30 and cluster.committed == {A0: 30}
            await records.seek(A0, 60)
            assert [record.offset for record in await records.batch(30)] == [*range(60, 90)]
            await records.commit()
        assert cluster.committed == {A0: 91}

    run(work())


def test_an_interrupt_in_the_decoder_loses_no_record():
    async def work():
        cluster = FakeCluster(a=1)
        cluster.write("a", 0, [b"1"] * 200)
        async with reader(cluster) as records:
            assert (await anext(aiter(records))).offset == 0
            with (
                mock.patch.object(answers, "decode_next_records", side_effect=KeyboardInterrupt),
                pytest.raises(KeyboardInterrupt),
            ):
                records.ready_batch(500)
            assert [record.offset for record in records.ready_batch(500)] == [*range(1, 200)]

    run(work())


def test_only_one_thread_loads_the_compiled_decoder(monkeypatch):
    def load_beside_another_thread(name):
        if load.call_count == 1:
            (other := threading.Thread(target=answers.load_compiled_decoder_if_large, args=[2**20])).start()
            other.join()

    monkeypatch.setattr(answers, "_first_load", threading.Lock())
    with mock.patch("logeion.builds.load_for_client", side_effect=load_beside_another_thread) as load:
        answers.load_compiled_decoder_if_large(2**20)
    assert load.call_count == 1


class LongPolls(FakeCluster):
    """A fetch gets one batch of each partition. Without any, it waits for as long as it has asked."""

    async def _fetch(self, request: Any, by_id: bool) -> Any:
        answer: Any = await super()._fetch(request, by_id)
        for topic in answer.responses:
            (entry,) = topic.partitions
            entry.records = entry.records[: read_header(entry.records).size]
        if not answer.responses:
            await asyncio.sleep(request.max_wait_ms / 1000)  # nothing may happen: the broker holds the fetch
        return answer


def test_an_idle_partition_does_not_delay_a_backlog_and_causes_few_fetches():
    async def work():
        cluster = LongPolls(a=2)
        for _ in range(6):
            cluster.write("a", 0, [bytes(100)])
        await cluster.refresh()
        async with Consumer(cluster, max_partition_fetch_bytes=100, fetch_max_wait_ms=3_600_000) as consumer:
            consumer.place(A0, 0)
            consumer.place(A1, 0)
            for offset in range(6):
                await asyncio.sleep(0.05)  # the program's work
                assert (await consumer.getmany(timeout_s=5))[A0][0].offset == offset
            assert cluster.count(FETCH) <= 12

    run(work())


def test_a_backlog_takes_turns_with_another_partition(monkeypatch):
    monkeypatch.setattr(answers, "PIECE_RECORDS", 1)

    async def work():
        cluster = LongPolls(a=2)
        for partition in (0, 0, 0, 0, 1):
            cluster.write("a", partition, [b"1", b"2"])
        async with reader(cluster) as records:
            assert [record.partition for record in await records.batch(6, 60)] == [0, 0, 1, 1, 0, 0]

    run(work())

"""The broker's walk over records agrees with the clients' parser, and does a bounded amount of work for each page."""

from __future__ import annotations

import gzip
import random

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from logeion.wire.batch import HEADER_SIZE, pack_batch, read_header
from logeion.wire.compression import GZIP, decompress
from logeion.wire.errors import CorruptMessageError, OversizedError
from logeion.wire.record_walk import PAGE_ITEMS, WINDOW_BYTES
from logeion.wire.records import Record, build_batch, decode_batch_records
from logeion.wire.spans import iter_record_pages, split_batch_by_page

FIELD = st.none() | st.binary(max_size=80)
RECORDS = st.lists(
    st.tuples(st.integers(-1, 2**42), FIELD, FIELD, st.lists(st.tuples(st.text(max_size=3), FIELD), max_size=3)),
    min_size=1,
    max_size=6,
).map(lambda rows: [Record(offset, *row) for offset, row in enumerate(rows)])


@pytest.mark.second_tier
@example([Record(0, 1, b"k", b"\0\0", [])], 6, b"\2")  # the value is a byte shorter than its record needs
@given(RECORDS, st.integers(0, 500), st.binary(max_size=2))
def test_walk_and_parser_agree_on_whole_and_on_damaged_records(records: list[Record], at: int, noise: bytes) -> None:
    sound = build_batch(records)
    body = bytearray(sound[HEADER_SIZE:])
    at %= len(body)
    body[at : at + len(noise)] = noise
    batch = memoryview(pack_batch(read_header(sound), body))
    header = read_header(batch)
    walk = (span[:4] for page in iter_record_pages(batch[HEADER_SIZE:], header) for span in page)
    try:
        parsed = decode_batch_records(batch, header, max_bytes=2**20)
    except CorruptMessageError:
        with pytest.raises(CorruptMessageError):
            list(walk)
    else:
        assert list(walk) == [(record.offset, record.timestamp, record.key, record.value is None) for record in parsed]


def test_the_headers_of_one_record_take_many_pages_and_count_against_a_limit() -> None:
    batch = memoryview(build_batch([Record(n, 1, b"k", b"v", [("", None)] * 10 * PAGE_ITEMS) for n in range(2)]))
    header = read_header(batch)
    assert len(list(iter_record_pages(batch[HEADER_SIZE:], header))) >= 20
    with pytest.raises(OversizedError):
        decode_batch_records(batch, header, max_bytes=2**20, max_headers=15 * PAGE_ITEMS)


def test_the_parts_of_a_batch_have_all_its_records() -> None:
    records = [Record(7 + 2 * n, n, b"%d" % n, None, [("h", b"x")] * (n % 3)) for n in range(1_000)]
    batch = memoryview(build_batch(records))
    found = [decode_batch_records(*part, max_bytes=2**20) for part in split_batch_by_page(batch, read_header(batch))]
    assert [record for some in found for record in some] == records
    assert max(map(len, found)) <= PAGE_ITEMS


@pytest.mark.second_tier
@given(st.lists(st.tuples(st.sampled_from([0, 5, 70_000]), st.sampled_from([0, 2**20])), min_size=1, max_size=3))
def test_gzip_members_may_end_anywhere_in_a_piece(sizes: list[tuple[int, int]]) -> None:
    members = [random.Random(1).randbytes(noise) + bytes(zeros) for noise, zeros in sizes]
    plain = b"".join(members)
    assert bytes(decompress(GZIP, b"".join(gzip.compress(member, 1) for member in members), len(plain))) == plain


def test_each_field_may_lie_at_the_end_of_a_window() -> None:
    for size in range(WINDOW_BYTES - 120, WINDOW_BYTES + 5):
        filler = bytes(size)
        rows = [(filler, b"v", []), (b"k", filler, []), (None, None, [("h" * size, filler), ("h", b"x" * 70)])]
        for row in rows:
            records = [Record(0, 0, *row), Record(2**20, 2**62, b"key" * 22, None, [("h", None)])]
            batch = memoryview(build_batch(records))
            found = [span[:4] for page in iter_record_pages(batch[HEADER_SIZE:], read_header(batch)) for span in page]
            assert found == [(record.offset, record.timestamp, record.key, record.value is None) for record in records]

"""The cleaner's map of keys, and its hash."""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from logeion.log.cleaner.key_hash import siphash
from logeion.log.cleaner.offset_map import OffsetMap
from logeion.wire.batch import read_header
from logeion.wire.records import Record, build_batch

BASE = 2**40
# From `openssl mac SIPHASH`, by the length of the message. Key and message are the bytes 0, 1, 2 and so on.
VECTORS = {
    0: "a3817f04ba25a8e66df67214c7550293",
    1: "da87c1d86b99af44347659119b22fc45",
    7: "a1f1ebbed8dbc153c0b84aa61ff08239",
    8: "3b62a9ba6258f5610f83e264f31497b4",
    15: "5493e99933b0a8117e08ec0f97cfc3d9",
    16: "6ee2a4ca67b054bbfd3315bf85230577",
    63: "5150d1772f50834a503e069a973fbd7c",
    300: "ce005a406d14b36d5386b5f7a7e1b311",
}


@pytest.mark.parametrize("size", VECTORS)
def test_siphash_agrees_with_openssl(size: int) -> None:
    found = siphash(*struct.unpack("<QQ", bytes(range(16))), bytes(number % 256 for number in range(size)))
    assert struct.pack("<QQ", *found).hex() == VECTORS[size]


def test_each_map_hashes_with_a_secret_of_its_own() -> None:
    first, second = OffsetMap(0, 1).hash, OffsetMap(0, 1).hash
    assert first.hash_short_key(b"key") != second.hash_short_key(b"key")
    assert first.hash_long_key(b"key") != second.hash_long_key(b"key")


def fill(latest: OffsetMap, hashes: list[tuple[int, int]]) -> bytes | None:
    """Maps one batch, and returns its marks."""
    header = read_header(build_batch([Record(BASE + index) for index in range(len(hashes))]))
    latest.begin_batch(header)
    for hashed in hashes:
        latest.stage_key_hash(*hashed, False)
    latest.insert_staged_keys(0, len(hashes))
    return latest.read_keep_flags(header)


def test_each_of_96_bits_tells_two_keys_apart() -> None:
    for hashed in [*((1 << bit, 0) for bit in range(64)), *((0, 1 << bit) for bit in range(32, 64))]:
        assert fill(OffsetMap(BASE, 2), [hashed, (0, 0), hashed]) == b"\0\1\1"


@given(st.lists(st.binary(max_size=1), min_size=1))
def test_a_full_map_knows_the_last_record_of_each_key(keys: list[bytes]) -> None:
    latest = OffsetMap(BASE, len(set(keys)))
    hashes = [latest.hash.hash_short_key(key) for key in keys]
    is_last = bytes(key not in keys[index + 1 :] for index, key in enumerate(keys))
    assert fill(latest, hashes) in (is_last, None)
    assert bytes(not latest.has_newer_record(*hashed, place) for place, hashed in enumerate(hashes, BASE)) == is_last
    assert latest.room == 0 and not latest.has_newer_record(*latest.hash.hash_short_key(b"other"), 0)

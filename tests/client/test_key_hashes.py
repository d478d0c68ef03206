"""A key has Kafka's partition, with and without the library that hashes it."""

from __future__ import annotations

import random
import sys
from typing import Any

import pytest
from kafka.partitioner.default import murmur2

from logeion.client import partitioner


@pytest.mark.parametrize("library", [True, False])
def test_each_kind_of_key_has_kafkas_partition(library: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if not library:
        monkeypatch.setitem(sys.modules, "murmurhash2", None)
        monkeypatch.setattr(partitioner, "_hash", partitioner._load_fastest_murmur2())
    kinds: list[Any] = [bytes, bytearray, memoryview, type("Key", (bytes,), {})]
    for size in (*range(70), 10_001):
        for key in (random.Random(size).randbytes(size), b"\xff" * size, bytes(size)):
            assert {partitioner.by_murmur2(kind(key), 997) for kind in kinds} == {(murmur2(key) & 0x7FFFFFFF) % 997}

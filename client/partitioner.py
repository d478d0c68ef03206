"""Partitioners, which choose a record's partition as Kafka's Java client does. Pure but for chance."""

from __future__ import annotations

import contextlib
import random
import struct
import zlib
from collections.abc import Callable
from functools import lru_cache

Partitioner = Callable[[bytes, int], int]

_SEED = 0x9747B28C
_M = 0x5BD1E995
_MASK = 0xFFFFFFFF


@lru_cache(maxsize=65536)
def _murmur2_in_python(data: bytes, seed: int) -> int:
    size = len(data)
    value = seed ^ size
    words = size >> 2
    for word in struct.unpack_from(f"<{words}I", data):
        word = word * _M & _MASK
        word ^= word >> 24
        value = (value * _M & _MASK) ^ (word * _M & _MASK)
    rest = data[words << 2 :]
    if rest:
        value = (value ^ int.from_bytes(rest, "little")) * _M & _MASK
    value ^= value >> 13
    value = value * _M & _MASK
    return value ^ value >> 15


def _load_fastest_murmur2() -> Callable[[bytes, int], int]:
    """setup.cfg asks for the library only on common platforms, because it needs Rust where it has no wheel."""
    with contextlib.suppress(Exception):
        from murmurhash2 import murmurhash2

        return murmurhash2
    return _murmur2_in_python


_hash = _load_fastest_murmur2()


def murmur2(data: bytes) -> int:
    """The 32-bit hash of Kafka's default partitioner (MurmurHash 2 with its seed), unsigned.

    >>> murmur2(b"user-1234567890ab")
    752553288
    """
    return _hash(bytes(data), _SEED)


def by_murmur2(key: bytes, partitions: int) -> int:
    """A key's partition in Java clients and kafka-python: the hash without its sign, modulo the partitions."""
    return (_hash(key if type(key) is bytes else bytes(key), _SEED) & 0x7FFFFFFF) % partitions


def partition_by_crc32(key: bytes, partitions: int) -> int:
    """A key's partition in librdkafka by default ("consistent_random"). Only empty keys are random there."""
    return zlib.crc32(key) % partitions


class Sticky:
    """The partition for records without a key: one partition until its batch is closed, then the next (KIP-480).

    The first partition is random, so that many producers do not all begin at partition 0. The others follow in turn,
    which spreads records as evenly as a random choice.
    """

    def __init__(self, begin: Callable[[int], int] = random.randrange) -> None:
        self._begin = begin
        self.current: dict[str, int] = {}  # by topic

    def current_partition(self, topic: str, partitions: int) -> int:
        """The partition for the next record without a key."""
        current = self.current.get(topic)
        if current is None or current >= partitions:
            current = self.current[topic] = self._begin(partitions)
        return current

    def on_batch_closed(
        self, topic: str, partition: int, partitions: int, usable: Callable[[int], bool] = lambda _: True
    ) -> None:
        """Moves on after this partition's batch was closed: to the next ``usable`` partition, or just to the next."""
        if self.current.get(topic) != partition:
            return
        others = [(partition + step) % partitions for step in range(1, partitions)]
        if others:
            self.current[topic] = next(filter(usable, others), others[0])

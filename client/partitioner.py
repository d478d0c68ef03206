"""Partitioners, which choose a record's partition as Kafka's Java client does. Pure but for chance."""

from __future__ import annotations

import random
import zlib
from collections.abc import Callable

# Its wheels use Python's stable ABI, so a new Python needs no new release.
from murmurhash2 import murmurhash2

Partitioner = Callable[[bytes, int], int]

_SEED = 0x9747B28C


def murmur2(data: bytes) -> int:
    """The 32-bit hash of Kafka's default partitioner (MurmurHash 2 with its seed), unsigned.

    >>> murmur2(b"user-1234567890ab")
    752553288
    """
    return murmurhash2(bytes(data), _SEED)


def by_murmur2(key: bytes, partitions: int) -> int:
    """A key's partition in Java clients and kafka-python: the hash without its sign, modulo the partitions."""
    return (murmurhash2(key if type(key) is bytes else bytes(key), _SEED) & 0x7FFFFFFF) % partitions


def by_crc32(key: bytes, partitions: int) -> int:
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

    def partition(self, topic: str, partitions: int) -> int:
        """The partition for the next record without a key."""
        current = self.current.get(topic)
        if current is None or current >= partitions:
            current = self.current[topic] = self._begin(partitions)
        return current

    def batch_closed(
        self, topic: str, partition: int, partitions: int, usable: Callable[[int], bool] = lambda _: True
    ) -> None:
        """Moves on after this partition's batch was closed: to the next ``usable`` partition, or just to the next."""
        if self.current.get(topic) != partition:
            return
        others = [(partition + step) % partitions for step in range(1, partitions)]
        if others:
            self.current[topic] = next(filter(usable, others), others[0])

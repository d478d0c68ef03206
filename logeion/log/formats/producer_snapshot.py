"""What a log remembers of each producer, and its bytes in Kafka's ``.snapshot`` files. Pure.

This module is not compiled: a thread may decode a large snapshot, and the garbage collector skips these structs.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple, final

import fastcrc

from logeion.wire.errors import MalformedError
from logeion.wire.integers import int32_at
from logeion.wire.native import mypyc_attr

# Kafka clients have at most five batches in flight, so a retry is one of the last five.
REMEMBERED: Final = 5
MAX_SEQUENCE: Final = 2**31 - 1

_HEAD = struct.Struct(">hIi")
_ENTRY = struct.Struct(">qhiqiqiq")
_CRC_FROM = 6
_BATCH: Final = struct.Struct(">iiqq")
_BATCH_BYTES: Final = 24
_pack_batch: Final[Callable[[int, int, int, int], bytes]] = _BATCH.pack


class ProducerBatch(NamedTuple):
    """One appended batch: its sequences and offsets, both inclusive."""

    first_sequence: int
    last_sequence: int
    first_offset: int
    last_offset: int


@mypyc_attr(acyclic=True, free_list_len=1)
@final
@dataclass(init=False, slots=True)
class Producer:
    """One producer: its epoch, its last batches (oldest first) and when it last appended (milliseconds).

    ``recent`` has the batches as ``with_batch`` packs them: an object for each would be a cache miss in each append. It
    is empty after a marker that began the epoch. ``coordinator_epoch`` is that of the last marker,
    ``transaction_start`` the first offset of the open transaction; both are -1 if there is none. Never change a field.
    """

    epoch: int
    recent: bytes
    last_append_ms: int
    coordinator_epoch: int
    transaction_start: int

    def __init__(
        self, epoch: int, recent: bytes, last_append_ms: int, coordinator_epoch: int = -1, transaction_start: int = -1
    ) -> None:
        self.epoch = epoch
        self.recent = recent
        self.last_append_ms = last_append_ms
        self.coordinator_epoch = coordinator_epoch
        self.transaction_start = transaction_start

    @property
    def batches(self) -> list[ProducerBatch]:
        return [ProducerBatch(*fields) for fields in _BATCH.iter_unpack(self.recent)]

    @property
    def last_sequence(self) -> int:
        """That of the newest batch; -1 without one."""
        return int32_at(self.recent, len(self.recent) - _BATCH_BYTES + 4) if self.recent else -1


def with_batch(recent: bytes, first_sequence: int, first_offset: int, delta: int) -> bytes:
    """``Producer.recent`` with a further batch, whose last offset lies ``delta`` behind its first."""
    batch = _pack_batch(first_sequence, (first_sequence + delta) & MAX_SEQUENCE, first_offset, first_offset + delta)
    return (recent if len(recent) < REMEMBERED * _BATCH_BYTES else recent[_BATCH_BYTES:]) + batch


# A snapshot has this in place of the batches of a producer that has none.
_NO_BATCH: Final = _BATCH.pack(-1, -1, -1, -1)


def encode(producers: dict[int, Producer]) -> bytes:
    """Kafka's snapshot, version 1.

    Kafka keeps only the last batch of a producer. Logeion writes one entry for each remembered batch, oldest first.
    Kafka can read this too: of several entries for one producer it keeps the last.
    """
    entries = bytearray()
    count = 0
    for producer_id, state in producers.items():
        for _, last_sequence, first_offset, last_offset in _BATCH.iter_unpack(state.recent or _NO_BATCH):
            entries += _ENTRY.pack(
                producer_id,
                state.epoch,
                last_sequence,
                last_offset,
                last_offset - first_offset,
                state.last_append_ms,
                state.coordinator_epoch,
                state.transaction_start,
            )
            count += 1
    body = count.to_bytes(4, "big") + entries
    return _HEAD.pack(1, fastcrc.crc32.iscsi(body), count) + entries


def check(data: bytes) -> None:
    """Raises ``MalformedError`` if length, version or CRC of a snapshot file are wrong."""
    if len(data) < _HEAD.size:
        raise MalformedError(f"a producer snapshot has at least {_HEAD.size} bytes, not {len(data)}")
    version, crc, count = _HEAD.unpack_from(data)
    if version != 1 or count < 0 or len(data) != _HEAD.size + count * _ENTRY.size:
        raise MalformedError(f"a producer snapshot of version {version} with {count} entries in {len(data)} bytes")
    if fastcrc.crc32.iscsi(memoryview(data)[_CRC_FROM:]) != crc:
        raise MalformedError("the CRC of the producer snapshot is wrong")


def decode(data: bytes) -> dict[int, Producer]:
    """The states of a snapshot file. Raises like ``check``."""
    check(data)
    producers: dict[int, Producer] = {}
    for row in _ENTRY.iter_unpack(memoryview(data)[_HEAD.size :]):
        producer_id, epoch, last_sequence, last_offset, delta, timestamp, coordinator_epoch, start = row
        before = producers.pop(producer_id, None)
        earlier = before.recent if before is not None and before.epoch == epoch else b""
        first_sequence = (last_sequence - delta) & MAX_SEQUENCE
        recent = with_batch(earlier, first_sequence, last_offset - delta, delta) if last_offset >= 0 else b""
        producers[producer_id] = Producer(epoch, recent, timestamp, coordinator_epoch, start)
    return producers

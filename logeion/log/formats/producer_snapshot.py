"""What a log remembers of each producer, and its bytes in Kafka's ``.snapshot`` files. Pure.

This module is not compiled: a thread may decode a large snapshot, and the garbage collector skips these structs.
"""

from __future__ import annotations

import struct
from typing import Final

import fastcrc
import msgspec

from logeion.wire.errors import MalformedError

# Kafka clients have at most five batches in flight, so a retry is one of the last five.
REMEMBERED: Final = 5
MAX_SEQUENCE: Final = 2**31 - 1

_HEAD = struct.Struct(">hIi")
_ENTRY = struct.Struct(">qhiqiqiq")
_CRC_FROM = 6


class ProducerBatch(msgspec.Struct, frozen=True, gc=False):
    """One appended batch: its sequences and offsets, both inclusive."""

    first_sequence: int
    last_sequence: int
    first_offset: int
    last_offset: int


class Producer(msgspec.Struct, frozen=True, gc=False):
    """One producer: its epoch, its last batches (oldest first) and when it last appended (milliseconds).

    ``batches`` is empty after a marker that began the epoch. ``coordinator_epoch`` is that of the last marker,
    ``transaction_start`` the first offset of the open transaction; both are -1 if there is none.
    """

    epoch: int
    batches: tuple[ProducerBatch, ...]
    last_append_ms: int
    coordinator_epoch: int = -1
    transaction_start: int = -1


# A snapshot has this in place of the batches of a producer that has none.
_NO_BATCH = ProducerBatch(-1, -1, -1, -1)


def encode(producers: dict[int, Producer]) -> bytes:
    """Kafka's snapshot, version 1.

    Kafka keeps only the last batch of a producer. Logeion writes one entry for each remembered batch, oldest first.
    Kafka can read this too: of several entries for one producer it keeps the last.
    """
    entries = bytearray()
    count = 0
    for producer_id, state in producers.items():
        for batch in state.batches or (_NO_BATCH,):
            entries += _ENTRY.pack(
                producer_id,
                state.epoch,
                batch.last_sequence,
                batch.last_offset,
                batch.last_offset - batch.first_offset,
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
        batch = ProducerBatch((last_sequence - delta) & MAX_SEQUENCE, last_sequence, last_offset - delta, last_offset)
        before = producers.pop(producer_id, None)
        earlier = before.batches if before is not None and before.epoch == epoch else ()
        batches = (*earlier, batch)[-REMEMBERED:] if last_offset >= 0 else ()
        producers[producer_id] = Producer(epoch, batches, timestamp, coordinator_epoch, start)
    return producers

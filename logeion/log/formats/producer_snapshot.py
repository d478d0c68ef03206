"""The state of a log's producers in Kafka's ``.snapshot`` files. Pure.

This module is not compiled: a thread may decode a large snapshot, and a compiled loop would stop all other threads.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from typing import Final

import fastcrc

from logeion.wire.errors import MalformedError

from .producer import BATCH, MAX_SEQUENCE, Producer, append_recent_batch

_HEAD = struct.Struct(">hIi")
_ENTRY = struct.Struct(">qhiqiqiq")
_CRC_FROM = 6
# The producers in one piece of a snapshot. Each takes 1 to 5 µs.
PIECE_PRODUCERS = 500

# A snapshot has this in place of the batches of a producer that has none.
_NO_BATCH: Final = BATCH.pack(-1, -1, -1, -1)


def encode(producers: dict[int, Producer]) -> bytes:
    """Kafka's snapshot, version 1.

    Kafka keeps only the last batch of a producer. Logeion writes one entry for each remembered batch, oldest first.
    Kafka can read this too: of several entries for one producer it keeps the last.
    """
    entries = _encode_entries(producers.items())
    count = len(entries) // _ENTRY.size
    return _HEAD.pack(1, fastcrc.crc32.iscsi(count.to_bytes(4, "big") + entries), count) + entries


def encode_in_chunks(ids: list[int], states: list[Producer]) -> Iterator[tuple[int, bytes]]:
    """``encode`` in short steps. Each gives a position in the file and the bytes there, which may be none."""
    steps = [slice(first, first + PIECE_PRODUCERS) for first in range(0, len(ids), PIECE_PRODUCERS)]
    count = 0
    for step in steps:
        count += sum(len(state.recent or _NO_BATCH) for state in states[step]) // BATCH.size
        yield 0, b""
    position, crc = _HEAD.size, fastcrc.crc32.iscsi(count.to_bytes(4, "big"))
    for step in steps:
        entries = _encode_entries(zip(ids[step], states[step], strict=True))
        yield position, entries
        position, crc = position + len(entries), fastcrc.crc32.iscsi(entries, crc)
    yield 0, _HEAD.pack(1, crc, count)


def _encode_entries(producers: Iterable[tuple[int, Producer]]) -> bytes:
    entries = bytearray()
    for producer_id, state in producers:
        for _, last_sequence, first_offset, last_offset in BATCH.iter_unpack(state.recent or _NO_BATCH):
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
    return bytes(entries)


def check_integrity(data: bytes) -> None:
    """Raises ``MalformedError`` if length, version or CRC of a snapshot file are wrong."""
    if len(data) < _HEAD.size:
        raise MalformedError(f"a producer snapshot has at least {_HEAD.size} bytes, not {len(data)}")
    version, crc, count = _HEAD.unpack_from(data)
    if version != 1 or count < 0 or len(data) != _HEAD.size + count * _ENTRY.size:
        raise MalformedError(f"a producer snapshot of version {version} with {count} entries in {len(data)} bytes")
    if fastcrc.crc32.iscsi(memoryview(data)[_CRC_FROM:]) != crc:
        raise MalformedError("the CRC of the producer snapshot is wrong")


def looks_torn(data: bytes) -> bool:
    """Whether a file that fails ``check_integrity`` is too short or partly zeros, as after a power cut."""
    if len(data) < _HEAD.size or len(data) < _HEAD.size + _HEAD.unpack_from(data)[2] * _ENTRY.size:
        return True
    return not any(data[:_CRC_FROM]) or not data[-1] or bytes(_ENTRY.size) in data


def decode(data: bytes) -> dict[int, Producer]:
    """The states of a snapshot file. Raises like ``check_integrity``."""
    check_integrity(data)
    producers: dict[int, Producer] = {}
    for row in _ENTRY.iter_unpack(memoryview(data)[_HEAD.size :]):
        producer_id, epoch, last_sequence, last_offset, delta, timestamp, coordinator_epoch, start = row
        before = producers.pop(producer_id, None)
        earlier = before.recent if before is not None and before.epoch == epoch else b""
        first_sequence = (last_sequence - delta) & MAX_SEQUENCE
        recent = append_recent_batch(earlier, first_sequence, last_offset - delta, delta) if last_offset >= 0 else b""
        producers[producer_id] = Producer(epoch, recent, timestamp, coordinator_epoch, start)
    return producers

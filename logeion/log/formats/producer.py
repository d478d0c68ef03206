"""What a log remembers of one producer. Pure."""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple, final

from logeion.wire.integers import int32_at
from logeion.wire.native import mypyc_attr

# Kafka clients have at most five batches in flight, so a retry is one of the last five.
REMEMBERED: Final = 5
MAX_SEQUENCE: Final = 2**31 - 1

# The fields of a ``ProducerBatch``.
BATCH: Final = struct.Struct(">iiqq")
_BATCH_BYTES: Final = 24
_pack_batch: Final[Callable[[int, int, int, int], bytes]] = BATCH.pack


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

    ``recent`` has the batches as ``append_recent_batch`` packs them: an object for each would be a cache miss in each
    append. It is empty after a marker that began the epoch. ``coordinator_epoch`` is that of the last marker,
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
        return [ProducerBatch(*fields) for fields in BATCH.iter_unpack(self.recent)]

    @property
    def last_sequence(self) -> int:
        """That of the newest batch; -1 without one."""
        return int32_at(self.recent, len(self.recent) - _BATCH_BYTES + 4) if self.recent else -1


def append_recent_batch(recent: bytes, first_sequence: int, first_offset: int, delta: int) -> bytes:
    """``Producer.recent`` with a further batch, whose last offset lies ``delta`` behind its first."""
    batch = _pack_batch(first_sequence, (first_sequence + delta) & MAX_SEQUENCE, first_offset, first_offset + delta)
    return (recent if len(recent) < REMEMBERED * _BATCH_BYTES else recent[_BATCH_BYTES:]) + batch

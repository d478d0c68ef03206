"""The buffer of a transactional producer. Pure.

The rules of ``accumulator`` hold, with these changes:

- Records are accepted only while a transaction is open.
- Only the coordinator gives out epochs. So a batch never gets a second sequence, and a gap fails the transaction.
- The first batch that fails also fails the transaction, and with it all batches that are not in flight.
- A partition has one batch in flight until its first acknowledgement. A broker may accept any sequence from an unknown
  producer, so the second batch could overtake a refused first one.
- In transaction version 1 a partition sends nothing until the coordinator has added the partition.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from logeion.wire.batch import TRANSACTIONAL
from logeion.wire.errors import LogeionError, OutOfOrderSequenceNumberError

from .accumulator import Accumulator, OutgoingBatch, Slot, _Queue
from .transaction_state import TransactionState


class TransactionAccumulator(Accumulator):
    """An accumulator whose batches belong to the transaction in ``state``."""

    def __init__(self, state: TransactionState, **options: Any) -> None:
        super().__init__(**options)
        self.state: TransactionState = state
        self._known: set[Slot] = set()  # the partitions that have acknowledged a batch

    def append(self, *record: Any, **options: Any) -> tuple[OutgoingBatch, int, bool]:
        """Adds a record to the open transaction. Raises TransactionError, BufferFullError."""
        self.state.check_can_send()
        return super().append(*record, **options)

    def partitions_to_add(self) -> list[Slot]:
        """The partitions whose batches wait for AddPartitionsToTxn."""
        if self.state.version > 1:
            return []
        added = self.state.added
        return [slot for slot, queue in self._active.items() if (queue.open or queue.waiting) and slot not in added]

    def take_next_batch(self, slot: Slot, now: float, node: int = -1, room: float = math.inf) -> OutgoingBatch | None:
        """The partition's next batch, marked as transactional."""
        batch = super().take_next_batch(slot, now, node, room)
        if batch is not None and batch.encoded is not None:
            batch.encoded.attributes |= TRANSACTIONAL
            self.state.started = True
        return batch

    def expire_batches(
        self, now: float, why: Callable[[Slot], LogeionError | None] = lambda _: None
    ) -> list[OutgoingBatch]:
        """Fails the batches that are too old, and the waiting batches of a failed transaction. Returns both."""
        expired = super().expire_batches(now, why)
        if self.state.failure is not None:
            expired += self._batches_to_fail()
            self.fail_unsent_batches(self.state.failure)
        return expired

    def next_wakeup_time(self, now: float) -> float | None:
        """When a batch next becomes ready or expires; None: never."""
        return now if self._batches_to_fail() else super().next_wakeup_time(now)

    def _batches_to_fail(self) -> list[OutgoingBatch]:
        return [] if self.state.failure is None else [batch for batch in self.pending_batches() if not batch.in_flight]

    def _can_assign_sequence(self, queue: _Queue, batch: OutgoingBatch) -> bool:
        state, slot = self.state, (batch.topic, batch.partition)
        if state.failure is not None or (queue.flying and slot not in self._known):
            return False
        if queue.numbered and queue.identity != self._identity:
            return False  # an expired batch of an aborted transaction is still in flight
        return state.version > 1 or slot in state.added

    def _handle_sequence_error(self, queue: _Queue, batch: OutgoingBatch, error: LogeionError) -> bool | None:
        return queue.has_earlier_batch(batch) if isinstance(error, OutOfOrderSequenceNumberError) else None

    def _complete_batch(self, batch: OutgoingBatch) -> None:
        if batch.error is None:
            self._known.add((batch.topic, batch.partition))
        else:
            batch.error = self.state.record_failure(batch.error)
        super()._complete_batch(batch)

"""Which batches may open a transaction in a partition, and which markers may end one. Pure.

A batch that opens a transaction after its marker would stay open for ever, or join the producer's next transaction. So
the coordinator must confirm the transaction first, and no marker may come between that request and the append
(KIP-890). ``logeion.log.transactions.producers`` has the rules for epochs and sequences.
"""

from __future__ import annotations

from typing import NamedTuple

from logeion.log.transactions.producers import ProducerStates
from logeion.wire.batch import BatchHeader
from logeion.wire.errors import (
    InvalidProducerEpochError,
    InvalidRequestError,
    InvalidTxnStateError,
    KafkaError,
    NotEnoughReplicasError,
    OutOfOrderSequenceNumberError,
)

from ..messages import ProducerEntry, WriteMarker

# From this transaction version on, each marker has the producer's next epoch.
EPOCH_EACH = 2
EPOCH_MAX = 2**15 - 1
# The maximum number of new producers whose first sequences are remembered.
NEW_MAX = 1_000


class _Written(NamedTuple):
    offset: int
    marker: WriteMarker


class Transactions:
    """The rules of one leader, whose epoch begins at offset ``epoch_start``."""

    __slots__ = ("_epoch_start", "_first", "_last", "_producers")

    def __init__(self, producers: ProducerStates, epoch_start: int) -> None:
        self._producers = producers
        self._epoch_start = epoch_start
        # The last marker of each producer in this leader epoch.
        self._last: dict[int, _Written] = {}
        # The lowest sequence of each producer that the log did not know, by producer id and epoch.
        self._first: dict[tuple[int, int], int] = {}

    # Batches

    def track_first_sequence(self, header: BatchHeader) -> None:
        """A producer's transactional batch has arrived. The log lets a new producer begin at any sequence, but a later
        batch must not pass this one if it is refused: the producer may split it and send it again."""
        producer = (header.producer_id, header.producer_epoch)
        if header.producer_id in self._producers:
            self._first.pop(producer, None)
        elif header.base_sequence >= 0:
            self._first[producer] = min(header.base_sequence, self._first.get(producer, header.base_sequence))
            if len(self._first) > NEW_MAX:
                del self._first[next(iter(self._first))]

    def would_open_transaction(self, header: BatchHeader) -> bool:
        """Whether this transactional batch needs verification. A duplicate or a fenced batch does not."""
        known = self._producers.get(header.producer_id)
        if known is None or known.epoch != header.producer_epoch:
            return known is None or known.epoch < header.producer_epoch
        if known.transaction_start >= 0:
            return False
        sequences = (header.base_sequence, header.last_sequence)
        return all((batch.first_sequence, batch.last_sequence) != sequences for batch in known.batches)

    def has_ended_since(self, header: BatchHeader, offset: int) -> bool:
        """Whether a marker from ``offset`` on has ended a transaction of this batch's producer epoch, and kept that
        epoch."""
        last = self._last.get(header.producer_id)
        if last is None or last.offset < offset:
            return False
        return last.marker.producer_epoch == header.producer_epoch and last.marker.transaction_version < EPOCH_EACH

    def append_rejection_error(self, header: BatchHeader, enlisted_at: int, from_zero: bool) -> KafkaError | None:
        """The error for a transactional batch that must not be appended; see ``Append``."""
        # A group's batch has no sequence. If the group has held it, the next transaction may be open already.
        late = header.base_sequence < 0 <= enlisted_at and self.has_ended_since(header, enlisted_at)
        if not late and not self.would_open_transaction(header):
            return None
        if enlisted_at < 0 or self.has_ended_since(header, enlisted_at):
            return InvalidTxnStateError(f"producer {header.producer_id} has no ongoing transaction with this partition")
        if enlisted_at < self._epoch_start and header.producer_id in self._producers:
            return NotEnoughReplicasError("the leader changed while the transaction was verified: send the batch again")
        first = 0 if from_zero else self._first.get((header.producer_id, header.producer_epoch), header.base_sequence)
        if first < header.base_sequence and header.producer_id not in self._producers:
            return OutOfOrderSequenceNumberError(
                f"producer {header.producer_id} sent sequence {header.base_sequence}, expected {first}"
            )
        return None

    # Markers

    def check_marker(self, marker: WriteMarker) -> int | None:
        """None if the marker is to be written. For a late copy: an offset at or behind the original.

        Raises ``InvalidProducerEpochError`` for a marker of the transaction before the open one (KIP-1228), and
        ``InvalidRequestError``.
        """
        if marker.producer_id < 0 or not 0 <= marker.producer_epoch <= EPOCH_MAX:
            raise InvalidRequestError(f"no producer has id {marker.producer_id} and epoch {marker.producer_epoch}")
        last = self._last.get(marker.producer_id)
        if (
            last is not None
            and last.marker.coordinator_epoch == marker.coordinator_epoch
            and 0 <= marker.serial <= last.marker.serial
        ):
            return last.offset
        known = self._producers.get(marker.producer_id)
        is_open = known is not None and known.transaction_start >= 0 and known.epoch == marker.producer_epoch
        if is_open and marker.transaction_version >= EPOCH_EACH and marker.producer_epoch < EPOCH_MAX:
            raise InvalidProducerEpochError(
                f"the marker has epoch {marker.producer_epoch}, like the open transaction of producer "
                f"{marker.producer_id}: it must have the next epoch"
            )
        return None

    def record_marker(self, marker: WriteMarker, offset: int) -> None:
        """This marker is in the log."""
        self._first.pop((marker.producer_id, marker.producer_epoch), None)
        self._last[marker.producer_id] = _Written(offset, marker)
        if len(self._last) > 2 * len(self._producers):
            self._last = {producer: last for producer, last in self._last.items() if producer in self._producers}

    # For operators

    def list_producers(self) -> list[ProducerEntry]:
        """All producers that the log remembers."""
        return [
            ProducerEntry(
                producer_id=producer_id,
                producer_epoch=state.epoch,
                last_sequence=state.last_sequence,
                last_timestamp=state.last_append_ms,
                coordinator_epoch=state.coordinator_epoch,
                transaction_start=state.transaction_start,
            )
            for producer_id, state in self._producers.items()
        ]

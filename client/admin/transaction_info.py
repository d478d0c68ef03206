"""What coordinators and partitions say about transactions, and which transactions hang. Pure."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from ..positions import TopicPartition

OPEN_STATES = ("Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence")
STATES: tuple[str, ...] = ("Empty", *OPEN_STATES, "CompleteCommit", "CompleteAbort", "Dead")
# The longest timeout that brokers allow by default (transaction.max.timeout.ms).
HANGING_AFTER_S = 900.0
# The time that a coordinator gets to end a transaction after its timeout.
GRACE_MS = 60_000


class TransactionListing(msgspec.Struct, frozen=True):
    """One entry of the list of transactions."""

    transactional_id: str
    """The producer's transactional id."""
    state: str
    """Kafka's name of the state, such as "Ongoing" or "CompleteCommit"."""
    producer_id: int
    """The id that the brokers gave the producer."""
    coordinator: int
    """The coordinator's node id."""


class TransactionInfo(TransactionListing, frozen=True):
    """A transaction as its coordinator knows it."""

    producer_epoch: int
    """The producer's epoch; a higher one fences it."""
    timeout_ms: int
    """The producer's ``transaction_timeout_ms``."""
    started_ms: int | None
    """When the transaction began, in milliseconds since 1970."""
    partitions: list[TopicPartition]
    """The partitions that take part in it."""

    def open_ms(self, now_ms: int) -> int | None:
        """For how long the transaction has been open; None if it is not open."""
        return None if self.started_ms is None or self.state not in OPEN_STATES else max(now_ms - self.started_ms, 0)


class ProducerInfo(msgspec.Struct, frozen=True):
    """A producer as one partition knows it."""

    topic: str
    """The topic's name."""
    partition: int
    """The partition's number, from 0."""
    producer_id: int
    """The id that the brokers gave the producer."""
    producer_epoch: int
    """The producer's epoch; a higher one fences it."""
    last_sequence: int
    """The sequence number of the producer's last record."""
    last_timestamp_ms: int
    """The timestamp of the producer's last batch."""
    coordinator_epoch: int
    """The epoch of the coordinator that wrote the last marker."""
    open_from: int | None
    """The first offset of the open transaction; None without one."""

    @property
    def tp(self) -> TopicPartition:
        """The topic and the partition together."""
        return TopicPartition(self.topic, self.partition)

    def open_for(self, seconds: float, now_ms: int) -> bool:
        """Whether a transaction is open, and its last record is at least this old."""
        return self.open_from is not None and max(now_ms - self.last_timestamp_ms, 0) >= seconds * 1000


class HangingTransaction(msgspec.Struct, frozen=True):
    """A transaction that stays open in one partition."""

    producer: ProducerInfo
    """The producer, as that partition knows it."""
    transactional_id: str | None
    """The producer's transactional id; None if no coordinator has it."""

    @property
    def reason(self) -> str:
        """Why the transaction counts as hanging."""
        if self.transactional_id is None:
            return "no coordinator knows it"
        return f"the coordinator of {self.transactional_id!r} has not ended it after its timeout"

    def __str__(self) -> str:
        active = self.producer
        return (
            f"{active.topic}-{active.partition} has a hanging transaction from offset {active.open_from}: {self.reason}"
        )


def find_hanging_transactions(
    producers: Iterable[ProducerInfo], coordinated: Iterable[TransactionInfo], now_ms: int
) -> list[HangingTransaction]:
    """The open transactions of ``producers`` that are not among the ``coordinated`` ones, or are overdue there."""
    known = {
        (transaction.producer_id, tp): transaction
        for transaction in coordinated
        if transaction.state in OPEN_STATES
        for tp in transaction.partitions
    }
    found = []
    for producer in producers:
        info = known.get((producer.producer_id, producer.tp))
        if info is None:
            found.append(HangingTransaction(producer, None))
        elif (info.open_ms(now_ms) or 0) > info.timeout_ms + GRACE_MS:
            found.append(HangingTransaction(producer, info.transactional_id))
    return found

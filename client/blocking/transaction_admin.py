"""The blocking admin calls about transactions: those of ``transaction_admin``, each of which waits for its answer."""

from __future__ import annotations

from collections.abc import Iterable

from ..admin.transaction_info import (
    HANGING_AFTER_S,
    HangingTransaction,
    ProducerInfo,
    TransactionInfo,
    TransactionListing,
)
from ..admin.transactions import TransactionAdmin
from ..positions import TopicPartition
from .background import Background


class TransactionCalls:
    """The part of ``logeion.Admin`` that is about transactions."""

    _background: Background
    _transactions: TransactionAdmin

    def transactions(self, *, states: Iterable[str] = ()) -> list[TransactionListing]:
        """The transactional ids of all brokers, sorted: those in ``states``, such as "Ongoing", or all."""
        return self._background.run(self._transactions.transactions(states=states))

    def transaction(self, transactional_id: str) -> TransactionInfo:
        """The current or last transaction of this id. Raises TransactionalIdNotFoundError."""
        return self._background.run(self._transactions.transaction(transactional_id))

    def abort_transaction(self, transactional_id: str) -> None:
        """Aborts the open transaction of this id, and fences its producer. Raises TransactionalIdNotFoundError."""
        self._background.run(self._transactions.abort_transaction(transactional_id))

    def producers(self, partitions: Iterable[TopicPartition]) -> list[ProducerInfo]:
        """The producers that the leaders of these partitions remember. Raises UnknownTopicOrPartitionError."""
        return self._background.run(self._transactions.producers(partitions))

    def hanging_transactions(self, *, older_than_s: float = HANGING_AFTER_S) -> list[HangingTransaction]:
        """The open transactions that no timeout will end, and whose last record is older than ``older_than_s``."""
        return self._background.run(self._transactions.hanging_transactions(older_than_s=older_than_s))

    def abort_hanging_transaction(self, found: HangingTransaction) -> None:
        """Aborts a transaction from ``hanging_transactions``. Raises ConfigError if a coordinator still has it."""
        self._background.run(self._transactions.abort_hanging_transaction(found))

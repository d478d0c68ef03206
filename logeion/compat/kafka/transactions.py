"""The calls of kafka-python's admin client about transactions, and the types of their results."""

from __future__ import annotations

import enum
import time
from collections.abc import Callable, Collection, Iterable
from typing import Any, NamedTuple

from logeion.client.admin.admin import Admin
from logeion.client.admin.transaction_info import OPEN_STATES
from logeion.client.admin.transactions import (
    LIST_TRANSACTIONS,
    describe_producers_on_broker,
    list_transactions,
    write_abort_marker,
)
from logeion.client.arguments import with_argument_checks
from logeion.client.net.cluster import Cluster
from logeion.wire.apis import ListTransactionsRequest
from logeion.wire.errors import UnsupportedVersionError

from .structs import TopicPartition

# kafka-python adds this to the longest timeout before it calls a transaction hanging.
SLACK_MS = 300_000


class TransactionState(enum.StrEnum):
    """The state of a transactional id at its coordinator."""

    EMPTY = "Empty"
    ONGOING = "Ongoing"
    PREPARE_COMMIT = "PrepareCommit"
    PREPARE_ABORT = "PrepareAbort"
    PREPARE_EPOCH_FENCE = "PrepareEpochFence"
    COMPLETE_COMMIT = "CompleteCommit"
    COMPLETE_ABORT = "CompleteAbort"
    DEAD = "Dead"
    UNKNOWN = "Unknown"


class TransactionListing(NamedTuple):
    """One transactional id."""

    transactional_id: str
    """The producer's transactional id."""
    producer_id: int
    """The id that the brokers gave the producer."""
    state: TransactionState
    """The transaction's state at its coordinator."""


class TransactionDescription(NamedTuple):
    """A transaction as its coordinator knows it."""

    coordinator_id: int
    """The coordinator's node id."""
    state: TransactionState
    """The transaction's state at its coordinator."""
    producer_id: int
    """The id that the brokers gave the producer."""
    producer_epoch: int
    """The producer's epoch; a higher one fences it."""
    transaction_timeout_ms: int
    """The timeout that the producer has asked for."""
    transaction_start_time_ms: int
    """When the transaction began, in milliseconds since 1970."""
    topic_partitions: set[TopicPartition]
    """The partitions that take part in it."""


class ProducerState(NamedTuple):
    """A producer as one partition knows it."""

    producer_id: int
    """The id that the brokers gave the producer."""
    producer_epoch: int
    """The producer's epoch; a higher one fences it."""
    last_sequence: int
    """The sequence number of the producer's last record."""
    last_timestamp: int
    """The timestamp of the producer's last batch."""
    coordinator_epoch: int
    """The epoch of the coordinator that wrote the last marker."""
    current_transaction_start_offset: int
    """The first offset of the open transaction; -1 without one."""


class PartitionProducerState(NamedTuple):
    """The producers of one partition."""

    active_producers: list[ProducerState]
    """The producers that the partition remembers."""


class AbortTransactionSpec(NamedTuple):
    """The transaction that ``abort_transaction`` aborts in one partition."""

    topic_partition: TopicPartition
    """The partition that gets the abort marker."""
    producer_id: int
    """The id that the brokers gave the producer."""
    producer_epoch: int
    """The producer's epoch; a higher one fences it."""
    coordinator_epoch: int = -1
    """The epoch of the coordinator that wrote the last marker."""


class TransactionCalls:
    """The part of ``KafkaAdminClient`` that is about transactions."""

    _admin: Admin
    _cluster: Cluster
    _run: Callable[..., Any]

    @with_argument_checks
    def list_transactions(
        self,
        broker_ids: Collection[int] | None = None,
        producer_id_filters: Iterable[int] | None = None,
        state_filters: Iterable[str] | None = None,
        duration_filter_ms: int | None = None,
        transactional_id_pattern: str | None = None,
    ) -> dict[int, list[TransactionListing]]:
        """The transactional ids that pass all filters, by their coordinator's node id."""
        needed = 2 if transactional_id_pattern is not None else int(duration_filter_ms is not None)
        if self._run(self._cluster.any_connection()).negotiated_version(LIST_TRANSACTIONS) < needed:
            raise UnsupportedVersionError(f"these filters need a broker with version {needed} of ListTransactions")
        request = ListTransactionsRequest(
            state_filters=[str(state) for state in state_filters or ()],
            producer_id_filters=list(producer_id_filters or ()),
            duration_filter=-1 if duration_filter_ms is None else duration_filter_ms,
            transactional_id_pattern=transactional_id_pattern,
        )
        found = self._run(list_transactions(self._cluster, request))
        return {
            node: [
                TransactionListing(
                    transaction.transactional_id, transaction.producer_id, TransactionState(transaction.state)
                )
                for transaction in found
                if transaction.coordinator == node
            ]
            for node in (self._cluster.metadata.brokers if broker_ids is None else broker_ids)
        }

    @with_argument_checks
    def describe_transactions(self, transactional_ids: Iterable[str]) -> dict[str, TransactionDescription]:
        """The transaction of each id. Raises TransactionalIdNotFoundError."""
        found = [self._run(self._admin.transaction(name)) for name in transactional_ids]
        return {
            transaction.transactional_id: TransactionDescription(
                transaction.coordinator,
                TransactionState(transaction.state),
                transaction.producer_id,
                transaction.producer_epoch,
                transaction.timeout_ms,
                -1 if transaction.started_ms is None else transaction.started_ms,
                set(transaction.partitions),
            )
            for transaction in found
        }

    def describe_producers(
        self, partitions: Iterable[TopicPartition], broker_id: int | None = None
    ) -> dict[TopicPartition, PartitionProducerState]:
        """The producers of each partition, as its leader or broker ``broker_id`` knows them."""
        found = {TopicPartition(*tp): PartitionProducerState([]) for tp in partitions}
        if broker_id is None:
            known = self._run(self._admin.producers(found))
        else:
            known = self._run(describe_producers_on_broker(self._cluster, broker_id, found))
        for producer in known:
            last, start = (
                (producer.last_sequence, producer.last_timestamp_ms),
                -1 if producer.open_from is None else producer.open_from,
            )
            state = ProducerState(
                producer.producer_id, producer.producer_epoch, *last, producer.coordinator_epoch, start
            )
            found[producer.tp].active_producers.append(state)
        return found

    def abort_transaction(self, spec: AbortTransactionSpec) -> None:
        """Writes an abort marker into one partition, without the coordinator."""
        self._run(write_abort_marker(self._cluster, *spec))

    def find_hanging_transactions(
        self, broker_ids: Collection[int] | None = None, max_transaction_timeout_ms: int = 900_000
    ) -> list[dict[str, Any]]:
        """The transactions that coordinators have had open for five minutes more than the longest timeout."""
        lists = self.list_transactions(broker_ids, state_filters=OPEN_STATES).values()
        found = self.describe_transactions(
            sorted(transaction.transactional_id for some in lists for transaction in some)
        )
        now_ms = time.time_ns() // 1_000_000
        return [
            {
                "transactional_id": name,
                "producer_id": transaction.producer_id,
                "producer_epoch": transaction.producer_epoch,
                "state": transaction.state.value,
                "age_ms": now_ms - transaction.transaction_start_time_ms,
                "coordinator_id": transaction.coordinator_id,
                "topic_partitions": sorted(transaction.topic_partitions),
            }
            for name, transaction in found.items()
            if transaction.state in OPEN_STATES
            and 0 <= transaction.transaction_start_time_ms <= now_ms - max_transaction_timeout_ms - SLACK_MS
        ]

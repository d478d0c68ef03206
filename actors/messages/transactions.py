"""Messages about transactions: from a Gateway to a TransactionCoordinator, and from both to a Partition."""

from __future__ import annotations

import msgspec

from .base import Message

# A topic's name and the number of a partition. Kafka's records of transactions have no topic ids.
NamedPartition = tuple[str, int]


class InitProducer(Message, frozen=True, kw_only=True):
    """Gateway to TransactionCoordinator: fence the earlier producers of this id. The answer is ProducerGranted.

    A producer that recovers from an error names its present id and epoch (KIP-360). ``spare_id`` is an unused producer
    id, for a new transactional id and for a producer whose epochs are used up.
    """

    transactional_id: str
    timeout_ms: int
    spare_id: int
    producer_id: int = -1
    producer_epoch: int = -1


class ProducerGranted(Message, frozen=True, kw_only=True):
    """TransactionCoordinator to Gateway: the id and epoch of the producer's next transaction."""

    producer_id: int
    producer_epoch: int


class Enlist(Message, frozen=True, kw_only=True):
    """Gateway of any host to TransactionCoordinator: add these partitions to the producer's transaction.

    Without ``add`` the coordinator only verifies that the transaction has the partitions. ``transaction_version`` is 2
    for a producer that takes a new epoch for each transaction (KIP-890). ``applied`` says how far the gateway has read
    the metadata log.

    ``marked_by`` is the highest coordinator epoch of the producer's markers in these partitions, if the gateway knows
    it. A coordinator with a lower epoch has been replaced, and may have missed the transaction's end.
    """

    transactional_id: str
    producer_id: int
    producer_epoch: int
    partitions: list[NamedPartition]
    add: bool = True
    transaction_version: int = 0
    applied: int = 0
    marked_by: int | None = None


class Enlisted(Message, frozen=True, kw_only=True):
    """TransactionCoordinator to Gateway: all partitions but the ``missing`` ones will get the transaction's marker."""

    missing: list[NamedPartition] = []


class EndTransaction(Message, frozen=True, kw_only=True):
    """Gateway to TransactionCoordinator: commit or abort. ProducerGranted answers once the decision is durable.

    ``spare_id`` is an unused producer id, if this transaction has the producer's last epoch.
    """

    transactional_id: str
    producer_id: int
    producer_epoch: int
    commit: bool
    transaction_version: int = 0
    spare_id: int = -1


class ListTransactions(Message, frozen=True, kw_only=True):
    """Gateway to TransactionCoordinator: describe the id ``only``, or list a page of the ids that follow ``after``.

    With ``ongoing`` the list has only the ids whose transaction is open.
    """

    only: str | None = None
    after: str = ""
    ongoing: bool = False


class TransactionEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One transactional id. ``state`` is Kafka's name. A page of a list has no ``partitions``."""

    transactional_id: str
    producer_id: int
    producer_epoch: int
    state: str
    timeout_ms: int
    started_ms: int
    partitions: list[NamedPartition] = []


class TransactionsListed(Message, frozen=True, kw_only=True):
    """TransactionCoordinator to Gateway: transactional ids in their order. With ``more``, a further page follows."""

    entries: list[TransactionEntry]
    more: bool = False


class WriteMarker(Message, frozen=True, kw_only=True):
    """TransactionCoordinator or Gateway to Partition: end this producer's transaction. The answer is Appended.

    ``epoch`` is the partition's leader epoch. The pair of ``coordinator_epoch`` and ``serial`` rises with each decision
    about a producer. So the leader knows a late copy of a marker, which must not end the producer's next transaction.
    An operator's marker has the serial -1.
    """

    epoch: int
    producer_id: int
    producer_epoch: int
    commit: bool
    coordinator_epoch: int
    timeout_ms: int
    transaction_version: int = 0
    serial: int = -1


class ListProducers(Message, frozen=True, kw_only=True):
    """Gateway to Partition: list the producers that the log remembers (DescribeProducers, KIP-664)."""

    epoch: int


class ProducerEntry(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One producer of a partition. ``transaction_start`` is the first offset of its open transaction, or -1."""

    producer_id: int
    producer_epoch: int
    last_sequence: int = -1
    last_timestamp: int = -1
    coordinator_epoch: int = -1
    transaction_start: int = -1


class ProducersListed(Message, frozen=True, kw_only=True):
    """Partition to Gateway: the producers that the log remembers."""

    producers: list[ProducerEntry]


AnyTransactionMessage = (
    InitProducer
    | ProducerGranted
    | Enlist
    | Enlisted
    | EndTransaction
    | ListTransactions
    | TransactionsListed
    | WriteMarker
    | ListProducers
    | ProducersListed
)

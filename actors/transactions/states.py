"""The state of one transactional id, and Kafka's transitions between the states. Pure.

    Empty, CompleteCommit, CompleteAbort --enlist--> Ongoing --end--> PrepareCommit --markers--> CompleteCommit
                                                             --end, fence--> PrepareAbort --markers--> CompleteAbort

Each function returns the next state or raises Kafka's error. A request that changes nothing returns the same object.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from logeion.wire import errors

from ..messages import EndTransaction, Enlist, InitProducer, NamedPartition
from ..metadata.features import EPOCH_PER_TRANSACTION
from ..rules.producer_ids import LOWEST_ID
from ..rules.transactions_topic import LAST_EPOCH, STATE_NAMES

EMPTY, ONGOING, PREPARE_COMMIT, PREPARE_ABORT, COMPLETE_COMMIT, COMPLETE_ABORT = range(6)
PREPARED = (PREPARE_COMMIT, PREPARE_ABORT)
COMMITTED = (PREPARE_COMMIT, COMPLETE_COMMIT)

Request = InitProducer | Enlist | EndTransaction


class Transaction(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """One transactional id: its producer, and its present or last transaction.

    ``previous_epoch`` is the epoch that the same producer had before, until the producer uses the new one. A request
    with that epoch comes from a producer that has missed an answer. ``previous_id`` and ``next_id`` are the producer's
    ids before and after its epochs were used up. ``version`` is the transaction.version that the producer speaks.
    """

    producer_id: int
    epoch: int
    timeout_ms: int
    state: int = EMPTY
    partitions: frozenset[NamedPartition] = frozenset()
    started_ms: int = -1
    updated_ms: int = -1
    previous_id: int = -1
    previous_epoch: int = -1
    next_id: int = -1
    version: int = 0

    @property
    def next_id_and_epoch(self) -> tuple[int, int]:
        """The producer id and epoch of the next transaction."""
        return (self.producer_id, self.epoch) if self.next_id < 0 else (self.next_id, 0)

    def knows_producer_id(self, producer_id: int) -> bool:
        """Whether a producer with this id is the present one or a fenced one, and no stranger."""
        renumbered = 0 <= producer_id == self.previous_id < LOWEST_ID <= self.producer_id
        return renumbered or producer_id in (self.producer_id, self.next_id_and_epoch[0])

    def has_current_epoch(self, request: Request) -> bool:
        """Whether the request has the newest producer id and epoch."""
        return (
            request.producer_id,
            request.producer_epoch,
        ) == self.next_id_and_epoch and request.producer_epoch <= LAST_EPOCH

    def has_previous_epoch(self, request: Request) -> bool:
        """Whether the request comes from the present producer, which has not heard of its new epoch."""
        producer_id = self.producer_id if self.epoch else self.previous_id
        return request.producer_id == producer_id and request.producer_epoch == self.previous_epoch >= 0


def require_current_producer(known: Transaction | None, request: Request) -> Transaction:
    """The id's state, if the request comes from the id's present producer."""
    if known is not None and known.has_current_epoch(request):
        return known
    if known is None or not known.knows_producer_id(request.producer_id):
        raise errors.InvalidProducerIdMappingError(
            f"producer {request.producer_id} does not have this transactional id"
        )
    raise _producer_fenced_error(known, request)


def _producer_fenced_error(known: Transaction, request: Request) -> errors.ProducerFencedError:
    return errors.ProducerFencedError(
        f"producer {request.producer_id} has epoch {request.producer_epoch}, "
        f"but the transactional id belongs to producer {known.producer_id} with epoch {known.epoch}"
    )


def check_init_producer_id(known: Transaction, request: InitProducer) -> None:
    """A new producer may take the id. An old producer may take a new epoch unless it is fenced (KIP-360)."""
    if request.producer_id >= 0 and not known.has_current_epoch(request) and not known.has_previous_epoch(request):
        raise _producer_fenced_error(known, request)


def init_producer_epoch(known: Transaction | None, request: InitProducer, now_ms: int) -> Transaction:
    """The id with a new epoch. ``known`` has no unfinished transaction."""
    producer_id, epoch, previous_id = request.spare_id, 0, request.producer_id
    if known is not None:
        next_epoch = known.epoch if known.has_previous_epoch(request) else known.epoch + 1
        if known.next_id_and_epoch[0] < LOWEST_ID <= request.spare_id:
            # An earlier release gave out that id, and a mirror's source may have given it out too.
            previous_id = known.next_id_and_epoch[0] if request.producer_id < 0 else request.producer_id
        elif next_epoch <= LAST_EPOCH:
            producer_id, epoch, previous_id = known.producer_id, next_epoch, known.previous_id
    return Transaction(
        producer_id=producer_id,
        epoch=epoch,
        timeout_ms=request.timeout_ms,
        updated_ms=now_ms,
        previous_id=previous_id,
        previous_epoch=request.producer_epoch,
    )


def add_partitions(known: Transaction, request: Enlist, now_ms: int) -> Transaction:
    """The transaction with these partitions. The first partitions begin the transaction."""
    if known.state == ONGOING and known.partitions.issuperset(request.partitions):
        return known
    return replace(
        known,
        state=ONGOING,
        partitions=known.partitions.union(request.partitions),
        started_ms=known.started_ms if known.state == ONGOING else now_ms,
        updated_ms=now_ms,
        previous_epoch=-1,
        version=request.transaction_version,
    )


def prepare_commit_or_abort(known: Transaction | None, request: EndTransaction, now_ms: int) -> Transaction:
    """The transaction with its producer's decision."""
    bumps = request.transaction_version >= EPOCH_PER_TRANSACTION
    if bumps and known is not None and known.state != EMPTY and known.has_previous_epoch(request):
        _check_repeated_end_txn(known, request)
        # A time-out may have taken the epoch that no producer gets.
        return (
            known
            if known.epoch <= LAST_EPOCH
            else complete_transaction(replace(known, next_id=request.spare_id), now_ms)
        )
    known = require_current_producer(known, request)
    if known.state != ONGOING:
        if not bumps:
            _check_repeated_end_txn(known, request)
            return known
        if known.state in PREPARED:
            raise errors.ConcurrentTransactionsError("the previous transaction is still ending")
        if request.commit:
            raise errors.InvalidTxnStateError("there is no transaction to commit")
        # The producer cannot know whether a failed Produce has begun a transaction. The new epoch fences that Produce.
        known = replace(known, started_ms=now_ms)
    state = PREPARE_COMMIT if request.commit else PREPARE_ABORT
    decided = replace(known, state=state, updated_ms=now_ms, version=request.transaction_version)
    if not bumps:
        return decided
    next_id = request.spare_id if known.epoch == LAST_EPOCH else -1
    return replace(decided, epoch=known.epoch + 1, previous_epoch=known.epoch, next_id=next_id)


def _check_repeated_end_txn(known: Transaction, request: EndTransaction) -> None:
    """Raise unless the last transaction has ended as this request asks."""
    if known.state == EMPTY or request.commit != (known.state in COMMITTED):
        wish = "commit" if request.commit else "abort"
        raise errors.InvalidTxnStateError(f"a transaction in the state {STATE_NAMES[known.state]} cannot {wish}")
    if known.state in PREPARED:
        raise errors.ConcurrentTransactionsError("another request is ending this transaction")


def abort_and_fence(known: Transaction, now_ms: int, *, may_return: bool) -> Transaction:
    """The ongoing transaction, aborted by the coordinator. The markers have a new epoch, which stops late batches.

    The producer ``may_return`` unless another producer takes its place.
    """
    previous_epoch = known.epoch if may_return else -1
    return replace(known, state=PREPARE_ABORT, epoch=known.epoch + 1, previous_epoch=previous_epoch, updated_ms=now_ms)


def complete_transaction(known: Transaction, now_ms: int) -> Transaction:
    """The transaction after all its markers are committed."""
    state = COMPLETE_COMMIT if known.state in COMMITTED else COMPLETE_ABORT
    done = replace(known, state=state, partitions=frozenset(), updated_ms=now_ms)
    if known.next_id < 0:
        return done
    return replace(done, producer_id=known.next_id, epoch=0, previous_id=known.producer_id, next_id=-1)

"""The state of a producer's transaction: which call is allowed when, and what an error means. Pure."""

from __future__ import annotations

import enum
from weakref import WeakSet

from logeion.wire.errors import (
    ClusterAuthorizationFailedError,
    ConfigError,
    InvalidProducerEpochError,
    InvalidProducerIdMappingError,
    InvalidTxnStateError,
    KafkaError,
    LogeionError,
    ProducerFencedError,
    TransactionAbortableError,
    TransactionalIdAuthorizationFailedError,
    UnsupportedVersionError,
)

from ..errors import (
    ClientError,
    TransactionError,
    TransactionFailedError,
    TransactionFatalError,
    TransactionPendingError,
    TransactionStateError,
    said,
)
from ..net.retries import retry_advice

# An abort does not help after these errors. INVALID_PRODUCER_EPOCH from a partition is not among them: only the
# coordinator knows whether the transaction has timed out or the producer is fenced. Nor is
# INVALID_PRODUCER_ID_MAPPING: the abort finds out whether the id has expired or belongs to another producer.
FATAL = (
    ClusterAuthorizationFailedError,
    ProducerFencedError,
    TransactionalIdAuthorizationFailedError,
    UnsupportedVersionError,
)
FENCED = "close this producer; check that no other producer has its transactional_id, or raise transaction_timeout_ms"
EXPIRED = (
    "close this producer, and create a new one; a transactional id expires when it has had no transaction for the "
    "broker's transactional.id.expiration.ms"
)


def check_transaction_settings(transactional_id: object, timeout_ms: float, max_version: int, idempotent: bool) -> None:
    """Raises ConfigError for settings with which a producer cannot write transactions."""
    if not isinstance(transactional_id, str) or not transactional_id:
        raise ConfigError(f"transactional_id={transactional_id!r}: must be a str that is not empty")
    if not 1 <= timeout_ms < 1 << 31:
        raise ConfigError(f"transaction_timeout_ms={timeout_ms}: must be from 1 to 2^31 - 1")
    if max_version not in (1, 2):
        raise ConfigError(f"max_transaction_version={max_version}: must be 1 or 2")
    if not idempotent:
        raise ConfigError("transactional_id needs acks='all' and enable_idempotence=True: leave both out")


class Phase(enum.Enum):
    """The steps of a transaction. A value is the reason and the hint for refusing a call in that phase."""

    IDLE = "no transaction is open", "use `with producer.transaction():`, or call begin_transaction() first"
    OPEN = "a transaction is open", "commit or abort it first; transactions at the same time need a producer each"
    FLUSHING = "the transaction is ending", "finish commit_transaction() or abort_transaction() first"
    COMMITTING = "the transaction may be committed already", "call commit_transaction() again to get the result"
    ABORTING = "the transaction is being aborted", "begin a new transaction"


class TransactionState:
    """What a transactional producer knows about its current transaction."""

    def __init__(self, transactional_id: str) -> None:
        self.transactional_id: str = transactional_id
        self.phase: Phase = Phase.IDLE
        self.number: int = 0  # counts the transactions
        self.version: int = 1  # 2 is KIP-890: brokers add the partitions, and each transaction has its own epoch
        self.needs_epoch: bool = True  # InitProducerId must come before the next transaction
        self.started: bool = False  # a request was sent, so the coordinator may know this transaction
        self.added: set[tuple[str, int]] = set()  # version 1: the partitions that the coordinator has confirmed
        self.failure: TransactionError | None = None
        self.known: WeakSet[BaseException] = WeakSet()  # the failures that the program has got, or has asked for

    def require_phase(self, call: str, *phases: Phase) -> None:
        """Raises TransactionFatalError after a fatal error, and TransactionStateError in any other phase."""
        if isinstance(self.failure, TransactionFatalError):
            self.raise_if_failed()
        if self.phase not in phases:
            reason, hint = self.phase.value
            raise TransactionStateError(f"producer {self.transactional_id!r} cannot {call}: {reason}", hint)

    def check_can_send(self, number: int | None = None) -> None:
        """Raises a TransactionError unless a record can join the transaction. ``number``: only that transaction."""
        if self.phase is not Phase.OPEN or self.failure is not None:
            self.require_phase("send", Phase.OPEN)
            self.raise_if_failed()
        if number is not None and number != self.number:
            raise TransactionStateError("the record's transaction has ended", "await each send inside its transaction")

    def raise_if_failed(self) -> None:
        """Raises the error that keeps the transaction from being committed, if there is one."""
        if self.failure is not None:
            self.known.add(self.failure)
            raise self.failure.with_traceback(None)

    def begin(self) -> None:
        """Opens the next transaction."""
        self.phase = Phase.OPEN
        self.number += 1

    def end(self) -> None:
        """Notes that the transaction is committed or aborted."""
        self.phase, self.started = Phase.IDLE, False
        self.added.clear()
        if not isinstance(self.failure, TransactionFatalError):
            self.failure = None

    def record_failure(self, cause: BaseException) -> TransactionError:
        """Notes that a part of the transaction has failed. Returns the first such error, or a fatal one."""
        if isinstance(cause, FATAL):
            return self._record_fatal_error(cause)
        if self.failure is None:
            hint = "abort the transaction (`with` does that), and repeat its work in a new one"
            self.failure = self._make_error(TransactionFailedError, "the transaction has failed", cause, hint)
        return self.failure

    def mark_aborted_by_user(self) -> None:
        """Notes that the program aborts the transaction. It need not be told that the unsent records fail."""
        if self.failure is None and self.phase is not Phase.IDLE:
            self.known.add(self.record_failure(ClientError("the program has aborted it")))

    def on_request_failed(self, call: str, cause: LogeionError) -> TransactionError:
        """The error of ``call``, whose InitProducerId or EndTxn has ended with ``cause``."""
        if retry_advice(cause).retry:
            return self._make_error(
                TransactionPendingError, f"{call}() has no result yet", cause, f"call {call}() again"
            )
        if self.phase is Phase.COMMITTING and isinstance(cause, InvalidTxnStateError | TransactionAbortableError):
            self.phase = Phase.FLUSHING  # surely not committed, so an abort is allowed again
            return self.record_failure(cause)
        return self._record_fatal_error(cause)

    def _record_fatal_error(self, cause: BaseException) -> TransactionError:
        hint = "close this producer, and create a new one"
        if isinstance(cause, ProducerFencedError | InvalidProducerEpochError):
            hint = FENCED
        elif isinstance(cause, InvalidProducerIdMappingError):
            hint = EXPIRED
        elif isinstance(cause, KafkaError) and cause.hint:
            hint = f"close this producer; {cause.hint}"
        self.failure = self._make_error(TransactionFatalError, "no more transactions are possible", cause, hint)
        return self.failure

    def _make_error(self, kind: type[TransactionError], what: str, cause: BaseException, hint: str) -> TransactionError:
        error = kind(f"producer {self.transactional_id!r}: {what}: {said(cause)}", hint)
        error.__cause__ = cause
        return error

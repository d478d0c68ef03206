"""kafka-python's errors. The errors that a broker answers are this client's own classes, under both names.

``KafkaError`` is the base of all of them, so ``except KafkaError`` catches the errors of both libraries. Every error
class of ``logeion.errors`` can be imported from here, too.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from logeion.client.errors import (
    BufferFullError,
    CallbackWaitError,
    ClientError,
    ClosedError,
    ConnectError,
    DeadlineError,
    TransactionError,
    TransactionPendingError,
    TransactionStateError,
    said,
)
from logeion.wire import errors as _wire
from logeion.wire.errors import ConfigError, LogeionError
from logeion.wire.errors import for_code as for_code

KafkaError = LogeionError
BrokerResponseError = _wire.KafkaError
KafkaConfigurationError = ConfigError
KafkaConnectionError = NoBrokersAvailable = NodeNotReadyError = ConnectError

# The errors that have another name in this client.
NotLeaderForPartitionError = _wire.NotLeaderOrFollowerError
MessageSizeTooLargeError = _wire.MessageTooLargeError
InvalidReplicationAssignmentError = _wire.InvalidReplicaAssignmentError
InvalidConfigurationError = _wire.InvalidConfigError
UnknownError = _wire.UnknownServerError
CorruptRecordError = CorruptRecordException = _wire.CorruptMessageError
CommitFailedError = _wire.IllegalGenerationError
NoOffsetForPartitionError = _wire.OffsetOutOfRangeError
UnsupportedCodecError = _wire.UnsupportedCompressionTypeError


class NoError(LogeionError):
    """Stands for success in results that hold a class of errors. It is never raised."""


class KafkaTimeoutError(ClientError):
    """The operation did not finish in time."""


class IllegalStateError(ClientError):
    """The call is not possible now: after ``close``, or before ``subscribe`` or ``assign``, for example."""


class IllegalArgumentError(ClientError):
    """An argument has an invalid value."""


def __getattr__(name: str) -> type[Exception]:
    found = getattr(_wire, name, None)
    if isinstance(found, type) and issubclass(found, LogeionError):
        return found
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


@contextlib.contextmanager
def translated() -> Iterator[None]:
    """Internal: turns this client's errors into those that kafka-python raises."""
    try:
        yield
    except (DeadlineError, BufferFullError, TimeoutError, TransactionPendingError) as error:
        raise KafkaTimeoutError(said(error), getattr(error, "hint", "")) from error
    except (CallbackWaitError, ClosedError, TransactionStateError) as error:
        raise IllegalStateError(said(error), error.hint) from error
    except TransactionError as error:
        # Programs catch the broker's own error, such as ProducerFencedError.
        if isinstance(error.__cause__, BrokerResponseError):
            raise error.__cause__ from None
        raise

"""The client's own errors. Errors that a broker answers are ``logeion.errors.KafkaError``.

LogeionError
└─ ClientError              has a hint: what the user can do
   ├─ ConnectError          no connection could be made: the address, where it is known from, the system's error
   ├─ ConnectionLostError   the connection ended with requests unanswered
   ├─ DeadlineError         no answer in time
   ├─ BufferFullError       a producer's buffer has no room
   ├─ ClosedError           used after close
   ├─ CallbackWaitError     a callback on the client's own thread would wait for that thread
   ├─ RegistryError         the schema registry refuses a request
   │  └─ RegistryUnavailableError  the schema registry gives no answer
   ├─ GapError              records were deleted before a scan has read them
   ├─ LockLostError         a job of a queue may run again
   ├─ RejectError           raised by a handler: its record becomes a dead letter at once
   ├─ RetryLaterError       raised by a handler: its record is retried after a delay, and uses no attempt
   └─ TransactionError
      ├─ TransactionFailedError    abort, and repeat the work in a new transaction
      ├─ TransactionPendingError   retry the same call
      ├─ TransactionFatalError     give up: close the producer
      └─ TransactionStateError     the call is not allowed now
"""

from __future__ import annotations

import math
from datetime import timedelta

from logeion.wire.errors import ConfigError, KafkaError, LogeionError, for_code


class ArgumentError(ConfigError, TypeError):
    """An argument or a setting has the wrong type. The message names it. It is a TypeError too."""


class HandlerNotRunError(ArgumentError):
    """Internal: a call of the handler does not do the handler's work. No retry would."""


class ClientError(LogeionError):
    """The base class of the client's own errors. ``hint`` says what the user can do; ``str`` includes it."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint

    def __str__(self) -> str:
        return f"{self.message} (try: {self.hint})" if self.hint else self.message


class ConnectError(ClientError):
    """No connection to ``address``, which was learned from ``learned_from`` (bootstrap or metadata)."""

    def __init__(self, address: str, learned_from: str, cause: str, hint: str) -> None:
        super().__init__(f"cannot connect to {address} (known from {learned_from}): {cause}", hint)
        self.address = address
        self.learned_from = learned_from
        self.cause = cause


class ConnectionLostError(ClientError):
    """The connection ended before the answer to this request; the broker may have carried out the request."""


class DeadlineError(ClientError):
    """A request or a whole call had no result in time."""


class OpenTransactionError(DeadlineError):
    """Internal: a transaction that was open at the start of a read to the end has not ended in time."""


class BufferFullError(ClientError):
    """The producer's buffer (``buffer_memory``) is full of unacknowledged records."""


class ClosedError(ClientError):
    """The client, producer or consumer was already closed."""


class CallbackWaitError(ClientError):
    """A callback on the client's own thread has made a call that would wait for that thread. The client stays open."""


class RegistryError(ClientError):
    """The schema registry refuses a request. ``status`` is HTTP's and ``code`` the registry's; 0 if there is none."""

    def __init__(self, message: str, hint: str = "", status: int = 0, code: int = 0) -> None:
        super().__init__(message, hint)
        self.status = status
        self.code = code


class RegistryUnavailableError(RegistryError):
    """The schema registry cannot be reached, or cannot answer now. The same call may succeed later."""


class GapError(ClientError):
    """Retention or an administrator has deleted records of a scan before the scan has read them."""


class LockLostError(ClientError):
    """The broker has not confirmed the outcome of a queue's job, and the job's lock is gone. The job may run again."""


class RejectError(ClientError):
    """Raise this in a handler to give its record up without a retry. The dead letter has the message.

    That works in a group's ``run``, in ``run_consumer``, and in a processor with any ``on_error``. For a queue's job it
    means ``job.reject``. It is an ordinary error in a consumer's loop, and in a ``run`` without a group or with
    ``safe=False``.
    """

    def __init__(self, message: str = "", hint: str = "") -> None:
        super().__init__(str(message), hint)


class RetryLaterError(ClientError):
    """Raise this in a handler to get its record again later, as after a 429, or while a provider is known to be down.

    ``after`` is the delay, in seconds or as a timedelta. The call uses no attempt, so the record never becomes a dead
    letter this way. In a group, later records of the same key wait, and other keys go on.
    """

    def __init__(self, message: str = "", *, after: float | timedelta = 5.0) -> None:
        seconds = after.total_seconds() if isinstance(after, timedelta) else after
        if not isinstance(seconds, int | float) or not math.isfinite(seconds):
            raise ArgumentError(f"RetryLaterError(after={after!r}): must be a number of seconds, or a timedelta")
        super().__init__(str(message))
        self.after: float = max(float(seconds), 0.0)  # a time that has just passed means "now"


class TransactionError(ClientError):
    """The base class of the errors of transactions. The subclass says what to do, ``__cause__`` what has happened."""


class TransactionFailedError(TransactionError):
    """Abort: the transaction cannot be committed. The producer can repeat the work in a new transaction."""


class TransactionPendingError(TransactionError):
    """Retry the same call: the call had no result within ``max_block_ms``, and may still take effect."""


class TransactionFatalError(TransactionError):
    """Give up: close the producer and its consumers. A commit that raises this error may have taken effect."""


class TransactionStateError(TransactionError):
    """The call is not allowed now, such as a ``send`` outside a transaction. Nothing has changed."""


def said(error: BaseException) -> str:
    """Internal: the error's message without its hint, for use inside another error that has its own hint."""
    return error.message if isinstance(error, ClientError) else str(error)


def error_from_code(code: int, what: str, text: str | None = None) -> KafkaError:
    """The error for a broker's code. It names what was asked for, and the cause: the broker's ``text``, if any."""
    kind = for_code(code)
    return kind(f"{what}: {text or (kind.__doc__ or '').strip()}")

"""The base classes of all errors; ``errors`` shows the whole tree."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, ClassVar


class Portable(Exception):
    """An exception that can be pickled and copied even if its class has its own ``__init__``."""

    def __reduce__(self) -> tuple[Any, ...]:
        # Python would call the class with ``args``, which is only the message; some __init__ need more arguments.
        return _again, (type(self), self.args), self.__dict__


def _again(kind: type[Portable], args: tuple[Any, ...]) -> Portable:
    return kind.__new__(kind, *args)


class LogeionError(Portable):
    """The base class of all errors that Logeion raises on purpose."""


class KafkaError(LogeionError):
    """An error of Kafka's protocol. Each error code has a subclass."""

    code: ClassVar[int] = -1
    """The error's number in the protocol."""
    name: ClassVar[str] = "UNKNOWN_SERVER_ERROR"
    """Kafka's constant for the error."""
    retriable: ClassVar[bool] = False
    """Whether the same request may succeed later."""
    refreshes_metadata: ClassVar[bool] = False
    """Whether a retry needs fresh metadata."""
    hint: ClassVar[str] = ""
    """What the user can do."""
    records: tuple[tuple[int, str], ...] = ()
    """The bad records of a refused batch: each one's index, and the reason."""

    def __init_subclass__(
        cls, *, code: int | None = None, retriable: bool = False, refreshes_metadata: bool = False, name: str = ""
    ) -> None:
        super().__init_subclass__()
        if code is None:
            return
        cls.code = code
        cls.name = name or re.sub(r"(?<!^)(?=[A-Z])", "_", cls.__name__.removesuffix("Error")).upper()
        cls.retriable = retriable
        cls.refreshes_metadata = refreshes_metadata
        ERRORS[code] = cls

    def __str__(self) -> str:
        return super().__str__() or (self.__doc__ or "").strip()


# The classes by their code; complete once ``errors`` is imported.
ERRORS: dict[int, type[KafkaError]] = {}
"""The class of each error code."""


def for_code(code: int) -> type[KafkaError]:
    """The class of an error code; UnknownServerError for an unknown code, as in Kafka.

    Raises ValueError for 0, which is no error.
    """
    if code == 0:
        raise ValueError("code 0 means that there was no error")
    return ERRORS.get(code, ERRORS[-1])


class WireError(LogeionError):
    """Bytes that break Kafka's protocol, or a message that cannot be encoded."""


class TruncatedError(WireError):
    """A length or a count reaches beyond the end of the frame."""


class MalformedError(WireError):
    """A value that the protocol does not allow here, or bytes left over after the message."""


class UnknownApiError(WireError):
    """An API key that is not in the table."""


class UnknownVersionError(WireError):
    """A version of an API that is not supported."""


class EncodeError(WireError):
    """A message that does not fit its schema: a number out of range, or null where null is not allowed."""


class DecompressionError(WireError):
    """Compressed bytes that are not valid for their codec."""


class OversizedError(WireError):
    """Compressed bytes that decompress to more than the limit."""


class ConfigError(LogeionError):
    """A setting that cannot be used; the message names the setting and says what is allowed."""


class StorageError(LogeionError):
    """A file that cannot be read or written."""

    def __init__(self, message: str, path: Path | str = "") -> None:
        super().__init__(message)
        self.path: Path = Path(path)

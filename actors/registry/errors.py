"""The errors of Confluent's REST API. The first three digits of a code are the HTTP status. Pure."""

from __future__ import annotations

from enum import IntEnum

from logeion.wire.errors import LogeionError


class Code(IntEnum):
    """The values of ``error_code``."""

    BAD_REQUEST = 400
    NO_ROUTE = 404
    NO_METHOD = 405
    SLOW_REQUEST = 408
    NOT_JSON = 415
    NO_LOGIN = 40101
    NO_RIGHT = 40301
    NO_SUBJECT = 40401
    NO_VERSION = 40402
    NO_SCHEMA = 40403
    SUBJECT_DELETED = 40404
    SUBJECT_NOT_DELETED = 40405
    VERSION_DELETED = 40406
    VERSION_NOT_DELETED = 40407
    NO_CONFIG = 40408
    NO_MODE = 40409
    INCOMPATIBLE = 40901
    BAD_SCHEMA = 42201
    BAD_VERSION = 42202
    BAD_LEVEL = 42203
    BAD_MODE = 42204
    NOT_PERMITTED = 42205
    REFERENCED = 42206
    BAD_SUBJECT = 42208
    TOO_LARGE = 42209
    STORE = 50001
    TIMED_OUT = 50002
    NO_WRITER = 50004
    # What a schema was compared with has changed since. The asking node compares again, so no client sees this code.
    OUTDATED = 40999


class RegistryError(LogeionError):
    """A refusal, with a message for the client."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code

    @property
    def status(self) -> int:
        return int(str(self.code.value)[:3])

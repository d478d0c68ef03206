"""The errors of Confluent's REST API. The first three digits of a code are the HTTP status. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum

from logeion.schemas.errors import shorten_text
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


_PERMANENT = "Set permanent=true to delete permanently"
# How a message begins in the REST API. Programs match these words of Confluent's, so they keep their spelling.
# NOT_PERMITTED has a phrase for each cause, which stands where it is raised.
_PHRASES = {
    Code.BAD_REQUEST: "Bad Request",
    Code.NO_METHOD: "HTTP 405 Method Not Allowed",
    Code.SLOW_REQUEST: "HTTP 408 Request Timeout",
    Code.NOT_JSON: "HTTP 415 Unsupported Media Type",
    Code.NO_LOGIN: "Unauthorized",
    Code.NO_RIGHT: "User is denied operation",
    Code.NO_SUBJECT: "Subject '{subject}' not found.",
    Code.NO_VERSION: "Version {version} not found.",
    Code.NO_SCHEMA: "Schema {identity}not found",
    Code.SUBJECT_DELETED: "Subject '{subject}' was soft deleted." + _PERMANENT,
    Code.SUBJECT_NOT_DELETED: "Subject '{subject}' was not deleted first before being permanently deleted",
    Code.VERSION_DELETED: "Subject '{subject}' Version {version} was soft deleted." + _PERMANENT,
    Code.VERSION_NOT_DELETED: (
        "Subject '{subject}' Version {version} was not deleted first before being permanently deleted"
    ),
    Code.NO_CONFIG: "Subject '{subject}' does not have subject-level compatibility configured",
    Code.NO_MODE: "Subject '{subject}' does not have subject-level mode configured",
    Code.INCOMPATIBLE: 'Schema being registered is incompatible with an earlier schema for subject "{subject}"',
    Code.BAD_SCHEMA: "Invalid schema",
    Code.BAD_VERSION: "The specified version '{version}' is not a valid version id.",
    Code.BAD_LEVEL: "Invalid compatibility level.",
    Code.BAD_MODE: "Invalid mode.",
    Code.REFERENCED: "One or more references exist to the schema",
    Code.BAD_SUBJECT: "The specified subject '{subject}' is not a valid.",
    Code.TOO_LARGE: "Schema is too large",
    Code.STORE: "Error in the backend data store",
    Code.TIMED_OUT: "Operation timed out",
    Code.NO_WRITER: "Leader not known.",
}


class RegistryError(LogeionError):
    """A refusal, with a message for the client. The REST API sends a ``verbatim`` message without a phrase."""

    def __init__(self, code: Code, message: str, *, verbatim: bool = False) -> None:
        super().__init__(message)
        self.code = code
        self.verbatim = verbatim

    @property
    def http_status(self) -> int:
        return int(str(self.code.value)[:3])

    def format_message(self, names: Mapping[str, str]) -> str:
        """The message for the REST API. ``names`` are the variable segments of the request's path."""
        if self.verbatim or self.code not in _PHRASES:
            return str(self)
        identity = shorten_text(names.get("id") or names.get("guid", ""))
        subject, version = shorten_text(names.get("subject", ""), 1_000), shorten_text(names.get("version", ""))
        phrase = _PHRASES[self.code].format(subject=subject, version=version, identity=identity and f"{identity} ")
        if self.http_status == 404:  # these phrases say all, and tests compare them in full
            return phrase
        return f"{phrase} ({self})" if phrase.endswith(".") else f"{phrase}: {self}"

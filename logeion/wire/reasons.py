"""Why a worker has released or rejected a job. Pure."""

from __future__ import annotations

import re
from typing import NamedTuple

EXCEPTION_BYTES_MAX, TEXT_BYTES_MAX = 200, 1_024
# The maximum number of reasons that a broker takes of one request.
REQUEST_REASONS_MAX = 1_000

# Control characters, line breaks, changes of the writing direction, and surrogates.
_NO_TEXT = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]+")
_CLASS_NAME = re.compile(r"[\w.]*")
_CUT = "..."


class Reason(NamedTuple):
    """The name of an ``exception``'s class, and a ``text`` that may hold the record's data. Each may be empty."""

    exception: str = ""
    text: str = ""


def make_bounded_reason(exception: str, text: str) -> Reason:
    """A reason within the limits. The exception is cut where it stops being a name."""
    name = _CLASS_NAME.match(to_printable_line(exception, EXCEPTION_BYTES_MAX))
    return Reason(name[0] if name else "", to_printable_line(text))


def to_printable_line(text: str, bytes_max: int = TEXT_BYTES_MAX) -> str:
    """The text as one line that is safe to print, in at most ``bytes_max`` bytes of UTF-8."""
    line = _NO_TEXT.sub(" ", text[:bytes_max]).strip()
    data = line.encode()
    if max(len(text), len(data)) <= bytes_max:
        return line
    return data[: bytes_max - len(_CUT)].decode(errors="ignore") + _CUT

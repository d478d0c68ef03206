"""Logs the failures of handlers briefly: one traceback for each kind of error, and a count of the others."""

from __future__ import annotations

import logging
import math
import threading
import traceback

from .. import clock
from ..address_secrets import remove_address_secrets
from ..topics import DecodeError

# At most this many entries are logged in a period. A count of the other failures follows it.
ENTRIES_MAX, PERIOD_S = 10, 60.0
# A kind of error gets its next traceback after this long.
TRACEBACK_EVERY_S = 3600.0
TEXT_MAX = 200
log: logging.Logger = logging.getLogger("logeion.client")


def describe_error(error: BaseException) -> str:
    """The error's class and the start of its text, in one line."""
    text = traceback.format_exception_only(error)[0].strip()  # it survives a ``__str__`` that raises
    return repr(remove_address_secrets(text)[:TEXT_MAX])[1:-1]


class FailureLog:
    """``what`` names the failures in the count, such as "calls of the handler have failed"."""

    def __init__(self, level: int, what: str) -> None:
        self._level, self._what = level, what
        self._traced: dict[object, float] = {}  # by kind of error
        self._period_began = -math.inf
        self._logged = self._left_out = 0
        self._last = ""
        self._lock = threading.Lock()  # a blocking queue adds in the program's thread

    def add(self, text: str, error: BaseException, *, is_repeat: bool = False) -> None:
        """Logs the text with the error, or counts it. A repeat is only counted, unless its error is of a new kind."""
        with self._lock:
            self._add(text, error, is_repeat)

    def _add(self, text: str, error: BaseException, is_repeat: bool) -> None:
        now = clock.now()
        self._flush(now)
        # All frames count: different bugs may end in the same line of a library.
        kind = type(error), frozenset((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))
        is_new = now - self._traced.get(kind, -math.inf) >= TRACEBACK_EVERY_S
        if self._logged >= ENTRIES_MAX * (1 + is_new) or (is_repeat and not is_new):
            self._left_out += 1
            self._last = f"{text}: {describe_error(error)}"
            return
        self._logged += 1
        if is_new:
            self._traced = {other: at for other, at in self._traced.items() if now - at < TRACEBACK_EVERY_S}
            self._traced[kind] = now
        # A DecodeError is the fault of a record, which its text names. Its traceback would show the codec's frames.
        is_traced = is_new and not isinstance(error, DecodeError)
        log.log(self._level, "%s: %s", text, describe_error(error), exc_info=error if is_traced else None)

    def flush(self, now: float = math.inf) -> None:
        """Logs the count if the period is over. Without ``now``, it is, and the call waits for another thread's."""
        if self._lock.acquire(blocking=now == math.inf):  # the holder may wait for the caller's event loop
            try:
                self._flush(now)
            finally:
                self._lock.release()

    def _flush(self, now: float) -> None:
        if now - self._period_began < PERIOD_S:
            return
        if self._left_out:
            log.log(self._level, "%d more %s. The last: %s", self._left_out, self._what, self._last)
        self._period_began, self._logged, self._left_out = min(now, clock.now()), 0, 0

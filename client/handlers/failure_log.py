"""Logs the failures of handlers briefly: one traceback for each kind of error, and a count of the others."""

from __future__ import annotations

import atexit
import logging
import math
import threading
import traceback
import weakref

from .. import clock
from ..address_secrets import remove_address_secrets
from ..topics import DecodeError

# At most this many entries are logged in a period, or the larger number while errors are of new kinds. A count of the
# other failures follows the period.
ENTRIES_MAX, NEW_ENTRIES_MAX, PERIOD_S = 10, 100, 60.0
# A kind of error gets its next traceback after this long, or once this many newer kinds have displaced it.
TRACEBACK_EVERY_S, KINDS_MAX = 3600.0, 2_000
# Python's tracebacks show this many members of an ExceptionGroup.
GROUP_WIDTH = 15
TEXT_MAX = 200
log: logging.Logger = logging.getLogger("logeion.client")


def describe_error(error: BaseException) -> str:
    """The error's class and the start of its text, in one line."""
    text = traceback.format_exception_only(error)[0].strip()  # it survives a ``__str__`` that raises
    if isinstance(error, DecodeError):  # its hint is for a loop that the error has ended
        text = f"{type(error).__name__}: {error.message}"
    return repr(remove_address_secrets(text)[:TEXT_MAX])[1:-1]


def _find_kinds(error: BaseException) -> tuple[set[int], list[BaseException]]:
    """The kinds of the errors that this one's traceback shows, and the members of groups that it leaves out.

    A kind is a hash of a class's name and of all its frames: different bugs may end in the same line of a library.
    """
    kinds, left_out, seen, todo = set(), list[BaseException](), set(), [error]
    while todo:
        if id(part := todo.pop()) in seen:
            continue
        seen.add(id(part))
        lines = frozenset((frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(part.__traceback__))
        kinds.add(hash((type(part).__module__, type(part).__qualname__, lines)))
        if (cause := part.__cause__ if part.__suppress_context__ else part.__context__) is not None:
            todo.append(cause)
        if isinstance(part, BaseExceptionGroup):
            todo += part.exceptions[:GROUP_WIDTH]
            left_out += part.exceptions[GROUP_WIDTH:]
    return kinds, left_out


class FailureLog:
    """``what`` names the failures in the count, such as "calls of the handler have failed"."""

    def __init__(self, level: int, what: str) -> None:
        self._level, self._what = level, what
        self._advised: set[str] = set()
        self._traced: dict[int, float] = {}  # by kind of error, the oldest first
        self._period_began = -math.inf
        self._logged = self._left_out = 0
        self._last: tuple[str, str | DecodeError] = "", ""
        self._lock = threading.Lock()  # a blocking queue adds in the program's thread
        _logs.add(self)

    def add(self, text: str, error: BaseException, *, is_repeat: bool = False, advice: str = "") -> None:
        """Logs the text with the error, or counts it. A repeat is only counted, unless its error is of a new kind.

        Each ``advice`` is logged once, after the first failure that brings it.
        """
        with self._lock:
            self._add(text, error, is_repeat)
            if advice and advice not in self._advised:
                self._advised.add(advice)
                log.warning("%s", advice)

    def _add(self, text: str, error: BaseException, is_repeat: bool) -> None:
        now = clock.now()
        self._flush(now)
        kinds, members = _find_kinds(error)
        if self._admit_new_kinds(kinds, now):
            self._log_entry(text, error, is_new=True)
        elif self._logged < ENTRIES_MAX and not is_repeat:
            self._log_entry(text, error, is_new=False)
        else:
            self._left_out += 1
            # These errors come by the thousand, and hold no frames of a handler. So only the last one is described.
            self._last = text, error if isinstance(error, DecodeError) else describe_error(error)
        for member in members:
            if self._admit_new_kinds(_find_kinds(member)[0], now):
                self._log_entry(f"{text}, also by", member, is_new=True)

    def _admit_new_kinds(self, kinds: set[int], now: float) -> bool:
        """Whether one of these kinds is new, and the period has room for its traceback. Then they count as traced."""
        new = [kind for kind in kinds if now - self._traced.get(kind, -math.inf) >= TRACEBACK_EVERY_S]
        if not new or self._logged >= NEW_ENTRIES_MAX:
            return False
        for kind in kinds:
            self._traced.pop(kind, None)
            self._traced[kind] = now
        while len(self._traced) > KINDS_MAX:
            del self._traced[next(iter(self._traced))]
        return True

    def _log_entry(self, text: str, error: BaseException, *, is_new: bool) -> None:
        self._logged += 1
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
            (text, error), self._last = self._last, ("", "")
            last = f"{text}: {error if isinstance(error, str) else describe_error(error)}"
            log.log(self._level, "%d more %s. The last: %s", self._left_out, self._what, last)
        self._period_began, self._logged, self._left_out = min(now, clock.now()), 0, 0


_logs: weakref.WeakSet[FailureLog] = weakref.WeakSet()


@atexit.register
def _flush_at_exit() -> None:
    """A ``run`` in a daemon thread never returns. That thread may hold a lock for ever, so this waits for none."""
    for failures in list(_logs):
        failures.flush(clock.now() + 2 * PERIOD_S)

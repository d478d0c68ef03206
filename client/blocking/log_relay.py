"""Takes the log records of the client's own thread to another thread, which calls the handlers.

A handler may send a record and wait for the result while it holds its lock. The client's thread must not wait for that
lock, and could not wait for its own result.
"""

from __future__ import annotations

import contextvars
import logging
import threading
import traceback
from collections import deque
from collections.abc import Callable
from functools import partial

# The loggers that code of Logeion or of Python writes to on the client's thread.
LOGGERS = (
    "logeion.client",
    "logeion.otel",
    "logeion.schemas.protobuf.schema",
    "logeion.streams",
    "asyncio",
    "concurrent.futures",
    "py.warnings",
)
# The most records that wait for slow handlers. Further ones are only counted.
WAITING_MAX = 1000
# How long a call of the client waits, at its end, until the handlers have the records so far.
CATCH_UP_S = 0.5


class LogRelay:
    """The records that wait for their handlers. Its thread runs only while there are some."""

    def __init__(self) -> None:
        self._waiting: deque[Callable[[], object]] = deque()
        self._busy = threading.Lock()  # held by the thread that calls the handlers; nobody waits for it
        self._handling: int | None = None  # that thread
        self._slow = False
        self._dropped = 0

    def put(self, record: logging.LogRecord) -> None:
        """Has the record handled in another thread. Never waits for a handler."""
        if len(self._waiting) >= WAITING_MAX:
            self._dropped += 1
            return
        self._waiting.append(partial(contextvars.copy_context().run, _call_log_handlers, record))
        self._ensure_thread()

    def wait_until_handled(self, limit_s: float | None = None) -> None:
        """Waits until the records so far are handled, so that a call's warnings come before what follows the call.

        The caller may hold a handler's lock. So without ``limit_s`` the wait is short, and is not repeated in vain.
        """
        if not (self._waiting or self._busy.locked()) or self._handling == threading.get_ident():
            return
        if self._slow and limit_s is None:
            return
        handled = threading.Lock()
        handled.acquire()
        self._waiting.append(handled.release)
        if not self._ensure_thread():
            self._handle_queued_records()
        self._slow = not handled.acquire(timeout=CATCH_UP_S if limit_s is None else limit_s)

    def _ensure_thread(self) -> bool:
        if not self._busy.locked():
            try:
                threading.Thread(target=self._handle_queued_records, name="logeion-log", daemon=True).start()
            except (
                RuntimeError
            ):  # no thread can be started at the interpreter's exit; ``wait_until_handled`` does the work then
                return False
        return True

    def _handle_queued_records(self) -> None:
        while self._waiting and self._busy.acquire(blocking=False):
            self._handling = threading.get_ident()
            try:
                while self._waiting:
                    self._waiting.popleft()()
                if dropped := self._dropped:
                    self._dropped -= dropped
                    text = f"{dropped} log records of the client were dropped: the log's handlers are too slow"
                    _call_log_handlers(logging.LogRecord(LOGGERS[0], logging.WARNING, __file__, 0, text, (), None))
            finally:
                self._handling, self._slow = None, False
                self._busy.release()


def _call_log_handlers(record: logging.LogRecord) -> None:
    try:
        logging.getLogger(record.name).handle(record)
    except Exception:  # from the program's handler
        traceback.print_exc()
        if logging.lastResort is not None:
            logging.lastResort.handle(record)

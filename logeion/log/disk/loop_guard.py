"""Reports a sync in an event loop that serves clients (docs/design/storage.md#where-an-fsync-runs).

It also reports the use of a log that a disk job has (docs/design/storage.md#disk-jobs).

A report is a warning in the node's log. It fails any test that has started the node.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Callable
from threading import get_ident

log: logging.Logger = logging.getLogger(__name__)


WARNING = "a sync has blocked the event loop"
RACE_WARNING = "a log was used beside its disk job"
_PLEASE_REPORT = "please report this: see 'Report a bug' in CONTRIBUTING.md"

# The threads that must not sync, and those that are within ``call_with_sync_allowed``.
_watched: set[int] = set()
_exempt: list[int] = []


def forbid_sync_in_thread() -> None:
    """The calling thread must not sync from now on."""
    _watched.add(get_ident())


def warn_if_sync_forbidden() -> None:
    """The calling thread is about to sync. Only the first such sync is reported."""
    if get_ident() in _watched and not is_sync_allowed_in_thread():
        _watched.discard(get_ident())
        log.warning("%s in %s; no data is at risk, but %s", WARNING, _format_call_stack(), _PLEASE_REPORT)


def call_with_sync_allowed[T](call: Callable[[], T]) -> T:
    """The result of a call that may sync in the loop. The design page must list each caller, with its reason."""
    thread = get_ident()
    _exempt.append(thread)
    try:
        return call()
    finally:
        _exempt.remove(thread)


def is_sync_allowed_in_thread() -> bool:
    """Whether the calling thread is within ``call_with_sync_allowed``."""
    return get_ident() in _exempt


def report_concurrent_log_use(directory: str) -> None:
    """The caller uses this log, although a disk job has it. Tests replace this function by one that raises."""
    log.warning("%s: %s in %s; %s", RACE_WARNING, directory, _format_call_stack(), _PLEASE_REPORT)


def _format_call_stack() -> str:
    return " > ".join(frame.name for frame in traceback.extract_stack(limit=17)[:-1])

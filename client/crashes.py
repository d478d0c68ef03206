"""Tells ``logeion run`` that the reader of a group has crashed, while other threads or tasks keep its process alive.

A reader is the thread or asyncio task that takes a group's records. It has crashed if it ends by an exception. That
counts as a hang, until the process has another reader of the group. Without a runner this module does nothing.
"""

from __future__ import annotations

import asyncio
import functools
import os
import sys
import threading
import time
from types import TracebackType
from typing import Any
from weakref import WeakKeyDictionary

from . import instance
from .forks import stand_still_in_child_of

# The time that a process has to end by itself, or to replace the reader. Its exit may flush for 10 s.
GRACE_S = 15.0
LOOK_S = 1.0

Reader = threading.Thread | asyncio.Task[Any]
_groups: WeakKeyDictionary[Reader, set[str]] = WeakKeyDictionary()
# The groups of which a reader has had an exception, since the last one began to read.
_failed: set[str] = set()
# By pid, because a forked child may inherit a held lock.
_install_locks: dict[int, threading.Lock] = {}


def register_reader(group: str | None, task: asyncio.Task[Any] | None = None) -> None:
    """Notes that this task, or else the calling thread, reads ``group``."""
    if group is None or instance.name() is None:
        return
    _clear_earlier_crash_report(os.getpid(), group)
    reader = task or threading.current_thread()
    if task is not None and task not in _groups:
        task.add_done_callback(_on_task_done)
    _groups.setdefault(reader, set()).add(group)
    _failed.discard(group)


def on_exception_raised(error: object) -> None:
    """Notes an exception that may yet be caught. That counts only in the main thread, whose exit code no hook sees."""
    if threading.current_thread() is threading.main_thread():
        _on_thread_failed(error)


def _on_thread_failed(error: object) -> None:
    """Ctrl-C and an exit with 0 are no failure."""
    if isinstance(error, Exception) or (isinstance(error, SystemExit) and error.code):
        _failed.update(_groups.get(threading.current_thread(), ()))


def _on_task_done(task: asyncio.Task[Any]) -> None:
    # Only a failed task has a stack now. ``exception`` would keep asyncio from logging one that nobody retrieves.
    if task.get_stack(limit=1):
        _failed.update(_groups.get(task, ()))


def _crash_report_for(group: str) -> instance.Progress:
    return instance.Progress(f"the reader of group {group} has crashed", GRACE_S)


@functools.lru_cache(maxsize=1024)
def _clear_earlier_crash_report(pid: int, group: str) -> None:
    """Withdraws the report of another process of this instance: the program may have replaced a crashed child."""
    # A cache alone lets a second thread in while the first call runs.
    with _install_locks.setdefault(pid, threading.Lock()):
        _install_crash_hooks(pid)
    _crash_report_for(group).close()


@functools.cache
def _install_crash_hooks(pid: int) -> None:
    """Once in each process: a forked child has none of its parent's readers."""
    _groups.clear()
    _failed.clear()
    of_main, of_thread = sys.excepthook, threading.excepthook

    def main_excepthook(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
        on_exception_raised(error)
        # The main thread looks alive while Python waits for a pool, or under gevent for any thread.
        if error is getattr(sys, "last_exc", None):  # else the program has called the hook, and goes on
            _groups.pop(threading.main_thread(), None)
        of_main(kind, error, traceback)

    def thread_excepthook(ended: threading.ExceptHookArgs) -> None:
        _on_thread_failed(ended.exc_value)
        of_thread(ended)

    sys.excepthook, threading.excepthook = main_excepthook, thread_excepthook
    threading.Thread(target=_watch_for_crashes, args=(pid,), name="logeion-crashes", daemon=True).start()


def _is_alive(reader: Reader) -> bool:
    """gevent replaces the class of threads, and ``is_alive`` raises an error for a greenlet that has ended."""
    if isinstance(reader, asyncio.Future):
        return not reader.done()
    return reader in threading.enumerate() and reader.is_alive()


def _groups_without_reader() -> set[str]:
    """The groups that have no reader after an exception."""
    groups = set(_failed)
    for reference in _groups.keyrefs():
        reader = reference()
        if reader is not None and _is_alive(reader):
            groups -= _groups[reader]
    return groups


def _watch_for_crashes(pid: int) -> None:
    """Reports a group at the second look: most processes end by themselves right after a crash."""
    seen: set[str] = set()
    reported: dict[str, instance.Progress] = {}
    while True:
        time.sleep(LOOK_S)
        stand_still_in_child_of(pid)
        unread = _groups_without_reader()
        for group in reported.keys() - unread:
            reported.pop(group).close()
        for group in (unread & seen) - reported.keys():
            reported[group] = _crash_report_for(group)
            reported[group].alive()
        seen = unread

"""Lets a fork wait for Logeion's imports in other threads. See docs/internals/ARCHITECTURE.md#late-imports.

A child that is forked during an import inherits the module's lock, but not the thread that would release it.
"""

from __future__ import annotations

import contextlib
import gc
import logging  # before our hook is registered: Python runs the newest hook first, and an import needs logging's lock
import os
import sys
import time
from types import FrameType

FORK_WAIT_S = 20.0
POLL_S = 0.002
EXECUTORS = "concurrent.futures.thread"
# This module imports the user's program, whose body may itself wait for a thread that forks.
USER_CODE = "logeion.cli.kit.user_code"


def register_fork_hook() -> None:
    """Called once, by the import of ``logeion``."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_before_fork)


def import_for_lookups() -> None:
    """Imports what asyncio would import to look up a name, where a fork would not wait for it.

    Call it only to connect. If ``EXECUTORS`` is imported before gevent's patches, executors deadlock up to gevent 26.7.
    """
    with contextlib.suppress(RuntimeError):  # the interpreter is exiting
        import concurrent.futures.thread  # noqa: F401
    import encodings.idna  # noqa: F401


def _before_fork() -> None:
    had_lock = hasattr(sys.modules.get(EXECUTORS), "_global_shutdown_lock")
    _wait_for_imports()
    # That module's hooks take its lock before a fork, and release it afterwards. If they were registered during the
    # wait, Python runs only the second one.
    executors = sys.modules.get(EXECUTORS)
    lock = getattr(executors, "_global_shutdown_lock", None)
    if lock is not None and not had_lock and hasattr(executors, "ThreadPoolExecutor"):
        lock.acquire(timeout=FORK_WAIT_S)


def _wait_for_imports() -> None:
    for _ in range(round(FORK_WAIT_S / POLL_S)):  # not by the clock, which a test may have frozen
        # A thread that forks is in this module. gevent's thread ids are not those of ``_current_frames``.
        if not any(_is_importing(frame) for frame in _list_top_frames() if frame.f_globals is not globals()):
            return
        time.sleep(POLL_S)
    logging.getLogger("logeion.client").warning(
        "this process forks while another thread still imports a module for Logeion, so the child may hang when it "
        "needs that module: fork before you start threads"
    )


def _list_top_frames() -> list[FrameType]:
    """Before Python 3.11.8, a garbage collection inside ``_current_frames`` can deadlock the whole process."""
    if must_pause := sys.version_info < (3, 11, 8) and gc.isenabled():
        gc.disable()
    try:
        return list(sys._current_frames().values())
    finally:
        if must_pause:
            gc.enable()


def _is_importing(frame: FrameType | None) -> bool:
    """Whether this stack runs the body of one of our modules, or an import that our code has begun."""
    calls_importlib = False
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        package = module.partition(".")[0]
        if package == "logeion" and module != USER_CODE and (calls_importlib or frame.f_code.co_name == "<module>"):
            return True
        calls_importlib = package == "importlib"
        frame = frame.f_back
    return False

"""Lets a fork wait for Logeion's imports in other threads. See docs/internals/ARCHITECTURE.md#late-imports.

A child that is forked during an import inherits the module's lock, but not the thread that would release it.
"""

from __future__ import annotations

import contextlib
import logging
import os
import sys
import time
from types import FrameType

FORK_WAIT_S = 20.0
POLL_S = 0.002


def register_fork_hook() -> None:
    """Called once, by the import of ``logeion``."""
    # ``logging`` and this module take a lock before each fork, and an import may need it. Python runs the newest hook
    # first, so theirs must be registered before ours.
    with contextlib.suppress(RuntimeError):  # the interpreter is exiting
        import concurrent.futures.thread  # noqa: F401
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_wait_for_imports)


def _wait_for_imports() -> None:
    for _ in range(round(FORK_WAIT_S / POLL_S)):  # not by the clock, which a test may have frozen
        if not _is_other_thread_importing():
            return
        time.sleep(POLL_S)
    logging.getLogger("logeion.client").warning(
        "this process forks while another thread still imports a module for Logeion, so the child may hang when it "
        "needs that module: fork before you start threads"
    )


def _is_other_thread_importing() -> bool:
    # A thread that forks is in this module. gevent's thread ids are not those of ``_current_frames``.
    return any(_is_importing(frame) for frame in sys._current_frames().values() if frame.f_globals is not globals())


def _is_importing(frame: FrameType | None) -> bool:
    """Whether this stack runs the body of one of our modules, or an import that our code has begun."""
    calls_importlib = False
    while frame is not None:
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package == "logeion" and (calls_importlib or frame.f_code.co_name == "<module>"):
            return True
        calls_importlib = package == "importlib"
        frame = frame.f_back
    return False

"""Makes a process die of SIGTERM once it has cleaned up, without a wait for its ordinary threads.

The reasons are in docs/design/supervision.md#the-end-of-the-process.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import io
import os
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any, NoReturn

# For a process that the signal cannot kill: process 1 of a container.
EXIT_CODE = 128 + signal.SIGTERM
# How long the pools of ``concurrent.futures`` get to end their workers.
POOLS_S = 1.0
# Python has no public hook between the main thread's end and the wait for the other threads.
_threading: Any = threading
_dying: set[int] = set()


def die_now() -> NoReturn:
    """Ends the process by SIGTERM, without clean-up. Any thread may call it."""
    try:
        if threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        else:
            import ctypes

            ctypes.CDLL(None).signal(int(signal.SIGTERM), None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        signal.raise_signal(signal.SIGTERM)
    finally:
        os._exit(EXIT_CODE)


def die_after_main_thread(wait: Callable[[], object]) -> None:
    """Once the main thread has ended, it calls ``wait`` and the exit handlers, and the process dies of SIGTERM.

    Raises RuntimeError if the main thread has ended already.
    """
    _dying.add(os.getpid())

    def on_main_thread_ended() -> None:
        if os.getpid() in _dying:  # only once, and not in a forked child
            _dying.clear()
            wait()
            _end_process()

    _threading._register_atexit(on_main_thread_ended)


def _end_process() -> None:
    _shut_down_pools()
    is_alone = all(thread.daemon or thread is threading.main_thread() for thread in threading.enumerate())
    if is_alone and not _is_child_of_multiprocessing() and _die_after_interpreter():
        return
    try:
        atexit._run_exitfuncs()  # a worker of multiprocessing has only its own
        _flush_files()
    finally:
        die_now()


def _shut_down_pools() -> None:
    """Calls the hooks by which Python waits for pools. Each has a thread, because a pool may run a server."""
    threads = [threading.Thread(target=hook, daemon=True) for hook in _threading._threading_atexits]
    _threading._threading_atexits.clear()
    with contextlib.suppress(RuntimeError):  # no thread can be started
        for thread in reversed(threads):
            thread.start()
            thread.join(POOLS_S)


def _is_child_of_multiprocessing() -> bool:
    process = sys.modules.get("multiprocessing.process")
    return process is not None and process.parent_process() is not None


def _die_after_interpreter() -> bool:
    """Has the C library raise the signal after Python's usual end. Returns whether that is possible."""
    try:
        import ctypes

        libc = ctypes.CDLL(None)
        register = libc["__cxa_atexit"]
        steps = [(libc["fflush"], 0), (libc["raise"], int(signal.SIGTERM)), (libc["_exit"], EXIT_CODE)]
    except ImportError, OSError, AttributeError:
        return False
    return not any(register(function, ctypes.c_void_p(argument), None) for function, argument in reversed(steps))


def _flush_files() -> None:
    """Also the files that the program has left open: their content may belong to committed records."""
    kinds = io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom
    for file in (sys.stdout, sys.stderr, *(found for found in gc.get_objects() if issubclass(type(found), kinds))):
        with contextlib.suppress(OSError, ValueError, AttributeError):  # closed, or no real file
            if not isinstance(file, kinds) or file.writable():
                file.flush()

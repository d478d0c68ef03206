"""A benchmark that gets SIGTERM leaves no process and no temporary folder. bench/__init__.py arranges that for all.

The signal raises SystemExit, so each `with` ends what it has started. That can miss a process that was just starting,
or wait for a thread that goes on. So what is left at the exit, or after GRACE_S, is killed and deleted.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from functools import partial

from tests.harness.actors import Processes, lives

GRACE_S = KILLED_S = 10.0
STATUS = 128 + signal.SIGTERM


def descendants() -> set[tuple[int, int]]:
    """The pid and the start time of each process below this one."""
    processes = Processes()
    return {(pid, processes.started(pid)) for pid in processes.below(os.getpid()) - {os.getpid()}}


def send(processes: set[tuple[int, int]], number: int) -> None:
    for pid, started in processes:
        with contextlib.suppress(ProcessLookupError):
            if lives(pid, started):
                os.kill(pid, number)


def remove_the_rest(earlier: set[tuple[int, int]]) -> None:
    """Does not return. ``earlier`` are the descendants at the signal, some of which may be orphans by now."""
    found: set[tuple[int, int]] = set()
    # They are suspended first, because a Supervisor would replace a killed child.
    while fresh := (earlier | descendants()) - found:
        send(fresh, signal.SIGSTOP)
        found |= fresh
    send(found, signal.SIGKILL)
    deadline = time.monotonic() + KILLED_S
    while any(lives(*process) for process in found) and time.monotonic() < deadline:
        time.sleep(0.01)
    for folder in gc.get_objects():
        if type(folder) is tempfile.TemporaryDirectory:
            shutil.rmtree(folder.name, ignore_errors=True)
    with contextlib.suppress(OSError, ValueError):
        sys.stdout.flush()
    os._exit(STATUS)


def terminated(*_: object) -> None:
    # A second signal must not interrupt the clean-up. SIG_IGN would pass on to new processes.
    signal.signal(signal.SIGTERM, lambda *_: None)
    finish = partial(remove_the_rest, descendants())
    atexit.register(finish)
    timer = threading.Timer(GRACE_S, finish)
    timer.daemon = True
    timer.start()
    sys.exit(STATUS)


def clean_up_at_sigterm() -> None:
    signal.signal(signal.SIGTERM, terminated)
    # A forked child owns none of the folders.
    os.register_at_fork(after_in_child=partial(signal.signal, signal.SIGTERM, signal.SIG_DFL))

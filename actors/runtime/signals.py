"""Faults of processes. ``logeion chaos``, the fixtures and the chaos tests inject them by these functions."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterable

from logeion.host import pids_with_descendants


def send_signal(pids: Iterable[int], number: int) -> None:
    """Send the signal to each process that is still there, and that this user may signal."""
    for pid in pids:
        # A pid of 0 or less would mean a whole group of processes.
        if pid > 0:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.kill(pid, number)


def freeze_process_tree(root: int) -> list[int]:
    """Suspend this process and all below it, also those that are forked meanwhile. The caller itself runs on."""
    frozen: list[int] = []
    while fresh := [pid for pid in pids_with_descendants([root]) if pid not in frozen and pid != os.getpid()]:
        send_signal(fresh, signal.SIGSTOP)
        frozen += fresh
    return frozen

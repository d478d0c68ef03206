"""The processes below this one: how to collect those that have ended, and how to end them all."""

from __future__ import annotations

import contextlib
import os
import signal
import time

from logeion.host import child_pids, has_live_descendants, pids_with_descendants

from ..signals import send_signal

END_S = 5.0


def reap_children() -> list[tuple[int, int]]:
    """Collect the children that have ended, orphans of the tree too: pid and exit code, -N for a signal."""
    ended = []
    with contextlib.suppress(ChildProcessError):
        while (found := os.waitpid(-1, os.WNOHANG))[0]:
            ended.append((found[0], os.waitstatus_to_exitcode(found[1])))
    return ended


def kill_descendants() -> None:
    """SIGKILL for every process below this one, however deep, and wait for them."""
    deadline = time.monotonic() + END_S
    while True:
        send_signal(pids_with_descendants(child_pids(os.getpid())), signal.SIGKILL)
        reap_children()
        if not has_live_descendants() or time.monotonic() > deadline:
            return
        time.sleep(0.002)

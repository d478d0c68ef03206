"""The journal of systemd as standard output or standard error: a connection, which ends if the journal does."""

from __future__ import annotations

import contextlib
import os
import select
import socket
import time

PLACE = "/run/systemd/journal/stdout"
# How often to try a journal that is not there.
AGAIN_S = 1.0
# The greeting that systemd sends: our name, no unit (the journal finds the unit by the process), the default priority,
# that a line may have its own priority, and that lines are not forwarded.
GREETING = b"logeion\n\n6\n1\n0\n0\n0\n"


class Journal:
    """A descriptor that leads to the journal, and is connected again when needed."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._retry_at = 0.0

    @staticmethod
    def from_descriptor(descriptor: int) -> Journal | None:
        """The journal behind this descriptor; None if the descriptor leads elsewhere."""
        with contextlib.suppress(OSError):
            found = os.fstat(descriptor)
            if os.environ.get("JOURNAL_STREAM") == f"{found.st_dev}:{found.st_ino}":
                return Journal(descriptor)
        return None

    def reconnect_if_closed(self) -> None:
        """Reconnect if the journal has closed the connection, at most once in ``AGAIN_S``."""
        poll = select.poll()
        poll.register(self._descriptor, 0)
        if not poll.poll(0) or time.monotonic() < self._retry_at:
            return
        self._retry_at = time.monotonic() + AGAIN_S
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as fresh:
            # A journal that is about to start must not block this process.
            fresh.setblocking(False)
            fresh.connect(PLACE)
            fresh.send(GREETING)
            fresh.setblocking(True)
            os.dup2(fresh.fileno(), self._descriptor)

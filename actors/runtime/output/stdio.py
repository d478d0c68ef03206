"""Standard output and standard error of a node, which must not end or hang because of the program that reads them.

``logeion up | tee log`` goes on when ``tee`` is killed; a pipe may be left unread, a terminal held by Ctrl-S, the disk
of a log file full, and both streams closed from the start. So nothing here waits for long, and nothing raises: a line
that cannot be written is dropped, and the next line that gets through says how many are missing.

The descriptors belong to other processes, too (the shell, its other jobs): they are never made non-blocking themselves.
"""

from __future__ import annotations

import contextlib
import io
import os
import select
import socket
import stat
import sys
import time
from collections.abc import Callable

from logeion.host import write_nonblocking

from .journald import Journal

# How long a write waits for a reader that has taken every line so far. After a dropped line, writes do not wait.
PATIENCE_S = 0.1
# The bytes that a pipe takes in one piece, even if other processes write to it.
PIECE = select.PIPE_BUF


class Outlet(io.RawIOBase):
    """One output stream. ``write`` always reports success, even for a line that is dropped."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        # Lines that were dropped since the last one that got through, and whether that one was truncated.
        self._missing = 0
        self._torn = False
        # Makes the note about dropped lines, which goes before the next line that gets through.
        self.note: Callable[[int], str] = format_dropped_notice
        self._journal = Journal.from_descriptor(descriptor)
        os.register_at_fork(after_in_child=self._reset_after_fork)

    def _reset_after_fork(self) -> None:
        """Reset the count in a forked child: the parent reports its own dropped lines."""
        self._missing = 0

    def fileno(self) -> int:
        """The descriptor."""
        return self._descriptor

    def isatty(self) -> bool:
        """Whether the descriptor is a terminal."""
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        """Always True."""
        return True

    def write(self, data: object) -> int:
        """Write as much as the reader takes now. Returns the full length of ``data``."""
        text = bytes(data)  # type: ignore[call-overload]
        if self._journal is not None:
            self._journal.reconnect_if_closed()
        note = b"\n" if self._torn else b""
        if self._missing:
            note += f"{self.note(self._missing)}\n".encode(errors="backslashreplace")
        whole = note + text
        written = write_with_timeout(self._descriptor, whole, 0.0 if self._missing else PATIENCE_S)
        if written == len(whole):
            self._missing, self._torn = 0, False
        else:
            self._torn = self._torn or written > 0
            self._missing += max(1, text.count(b"\n"))
        return len(text)


def format_dropped_notice(count: int) -> str:
    """The note that stands in the place of dropped lines."""
    return f"{count} {'line is' if count == 1 else 'lines are'} missing here: the output could not be written"


def write_with_timeout(descriptor: int, data: bytes, patience_s: float) -> int:
    """Write for at most ``patience_s``, and return the number of bytes written. Never raises ``OSError``."""
    written = 0
    deadline = time.monotonic() + patience_s
    with contextlib.suppress(OSError):
        while True:
            with contextlib.suppress(BlockingIOError):
                written += _write_nonblocking(descriptor, data[written:])
            left = deadline - time.monotonic()
            if written == len(data) or left <= 0 or not select.select([], [descriptor], [], left)[1]:
                break
    return written


def _write_nonblocking(descriptor: int, data: bytes) -> int:
    """One write that does not wait. Raises ``OSError``."""
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISSOCK(mode):
        # For example the journal of systemd.
        with socket.socket(fileno=os.dup(descriptor)) as sock:
            return sock.send(data, socket.MSG_DONTWAIT)
    if not stat.S_ISFIFO(mode) and not os.isatty(descriptor):
        return os.write(descriptor, data)
    return write_nonblocking(descriptor, data, PIECE)


def install_nonblocking_stdio() -> None:
    """Send standard output and standard error through outlets, in this process and in its forks.

    A closed descriptor 0, 1 or 2 becomes the null device. Otherwise our next file would get that number, and log lines
    would be written into the file.
    """
    while (null := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(null, True)
    os.close(null)
    for name, descriptor in (("stdout", 1), ("stderr", 2)):
        old = getattr(sys, name)
        with contextlib.suppress(OSError, ValueError, AttributeError):
            old.flush()
        encoding = getattr(old, "encoding", None) or "utf-8"
        outlet = Outlet(descriptor)
        # A name that the terminal's encoding lacks is shown by its code points.
        setattr(sys, name, io.TextIOWrapper(outlet, encoding, "backslashreplace", line_buffering=True))

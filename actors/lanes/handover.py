"""How an accepted connection gets from the Node of this host to the actor it is meant for: by SCM_RIGHTS.

Beside its lane socket ``<name>.sock`` every process that listens has a datagram socket ``<name>.in``. A datagram is one
descriptor, the name of the actor that it is for (several can share the socket), and the few bytes that the actor writes
into it first. Only our own user may send there.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable
from pathlib import Path

from logeion.host import enable_descriptor_passing, receive_descriptors, send_descriptor, short_socket_path

log: logging.Logger = logging.getLogger(__name__)

WELCOME_MAX = 1024
# A datagram should carry one descriptor. Up to this many are received, so that surplus descriptors can be closed.
_FDS_MAX = 16


def bind_unix_socket(sock: socket.socket, path: Path, *, backlog: int = 0) -> int:
    """Bind the socket, listen if there is a backlog, and return the inode. A stale socket at the path is replaced.

    The socket is bound under another name and then renamed, so that a dialler that finds the path can also connect.
    """
    fresh = path.with_name(f"{path.name}.new")
    fresh.unlink(missing_ok=True)
    with short_socket_path(fresh) as name:
        sock.bind(name)
    if backlog:
        sock.listen(backlog)
    fresh.rename(path)
    return path.stat().st_ino


def unlink_own_unix_socket(path: Path, inode: int) -> None:
    """Remove what ``bind_unix_socket`` made; a successor's socket stays."""
    with contextlib.suppress(FileNotFoundError):
        if path.stat().st_ino == inode:
            path.unlink()


class Inbox:
    """The receiving end. ``on_socket`` is called with a connection, the name of the actor that it is for, and the bytes
    to write first."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, path: Path, on_socket: Callable[[socket.socket, str, bytes], None]
    ) -> None:
        self._loop = loop
        self._path = path
        self._on_socket = on_socket
        self._sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._sock.setblocking(False)
        enable_descriptor_passing(self._sock)
        self._inode = bind_unix_socket(self._sock, path)
        loop.add_reader(self._sock.fileno(), self._receive_socket)

    def _receive_socket(self) -> None:
        try:
            data, descriptors, valid = receive_descriptors(self._sock, WELCOME_MAX, _FDS_MAX)
        except BlockingIOError, InterruptedError:
            return
        if not valid or len(descriptors) != 1:
            log.warning("hand-over dropped path=%s valid=%s descriptors=%d", self._path, valid, len(descriptors))
            for descriptor in descriptors:
                os.close(descriptor)
            return
        try:
            sock = socket.socket(fileno=descriptors[0])
        except OSError as error:
            log.warning("hand-over dropped path=%s: %s", self._path, error)
            os.close(descriptors[0])
            return
        sock.setblocking(False)
        target, _, welcome = data.partition(b"\0")
        self._on_socket(sock, target.decode(errors="replace"), welcome)

    def close(self) -> None:
        """Stop receiving. The kernel closes the connections that still wait."""
        self._loop.remove_reader(self._sock.fileno())
        self._sock.close()
        unlink_own_unix_socket(self._path, self._inode)


def connect_inbox(path: Path) -> socket.socket:
    """A socket for ``send_socket``; raises ``OSError`` when no process receives at this path."""
    with contextlib.suppress(OSError):
        # An actor in a worker has only a link, which names the worker's lane socket.
        path = path.with_name(os.readlink(path.with_suffix(".sock"))).with_suffix(".in")
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    sock.setblocking(False)
    try:
        with short_socket_path(path) as name:
            sock.connect(name)
    except OSError:
        sock.close()
        raise
    return sock


def send_socket(inbox: socket.socket, connection: socket.socket, target: str, welcome: bytes) -> None:
    """Give the connection to the actor of this name; the caller must still close its own descriptor.

    Raises ``BlockingIOError`` while the receiver's queue is full, ``OSError`` if the receiver is gone.
    """
    data = target.encode() + b"\0" + welcome
    assert len(data) <= WELCOME_MAX
    send_descriptor(inbox, connection.fileno(), data)

"""The two sockets at which a process accepts connections: those of this host, and those that Node hands over."""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path

from logeion.host import peer_is_same_user

from .cluster_tls import MARK, ClusterTls
from .handover import Inbox, bind_unix_socket, unlink_own_unix_socket
from .new_connection import NewConnection

log: logging.Logger = logging.getLogger(__name__)

# The most connections accepted in one turn of the loop, so that many new ones do not hold up the existing ones.
ACCEPTS = 64
# The pause before new connections are accepted again after an error, such as too many open files.
REST_S = 1.0


def start_accepting_tcp(
    loop: asyncio.AbstractEventLoop,
    listener: socket.socket,
    on_connection: Callable[[socket.socket, tuple[str, int]], None],
    most: int = ACCEPTS,
) -> None:
    """Pass on each new connection with its peer's address, at most ``most`` in one turn of the loop."""

    def accept_pending_connections() -> None:
        for _ in range(most):
            try:
                sock, peer = listener.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                log.error("cannot accept connections for %s s: %s", REST_S, error.strerror)
                loop.remove_reader(listener.fileno())
                loop.call_later(REST_S, start_accepting_tcp, loop, listener, on_connection, most)
                return
            on_connection(sock, (str(peer[0]), int(peer[1])))

    if listener.fileno() >= 0:
        loop.add_reader(listener.fileno(), accept_pending_connections)


class Acceptor:
    """``<name>.sock`` and ``<name>.in``. Stale sockets there are replaced."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        path: Path,
        on_connection: Callable[[socket.socket, str], None],
        expects: Callable[[str], bool] = lambda target: True,
        tls: ClusterTls | None = None,
    ) -> None:
        """``on_connection`` gets each connection, and for one that was handed over the name of the actor that it is
        for; ``expects`` says whether that actor is here."""
        self._loop = loop
        self._path = path
        self._on_connection = on_connection
        self._expects = expects
        self._tls = tls
        self._securing: set[asyncio.Task[None]] = set()
        self._sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._sock.setblocking(False)
        self._inode = bind_unix_socket(self._sock, path, backlog=1024)
        self._inbox = Inbox(loop, path.with_suffix(".in"), self._on_socket_handed_over)
        loop.add_reader(self._sock.fileno(), self._accept_connection)

    def _accept_connection(self) -> None:
        try:
            sock, _ = self._sock.accept()
        except BlockingIOError, ConnectionAbortedError:
            return
        if not peer_is_same_user(sock):
            log.warning("lane refused path=%s: the peer is another user", self._path)
            sock.close()
            return
        self._on_connection(sock, "")

    def _on_socket_handed_over(self, sock: socket.socket, target: str, welcome: bytes) -> None:
        """Take a connection from another host. The dialler waits for ``welcome``."""
        if self._tls is None or not target.startswith(MARK):
            self._confirm_and_accept(sock, target, welcome)
            return
        connection = NewConnection(self._loop, sock)
        task = self._loop.create_task(self._tls.accept_second_session(connection))
        self._securing.add(task)
        task.add_done_callback(partial(self._on_tls_handshake_done, connection, target.removeprefix(MARK), welcome))

    def _on_tls_handshake_done(
        self, connection: NewConnection, target: str, welcome: bytes, task: asyncio.Task[None]
    ) -> None:
        self._securing.discard(task)
        if task.cancelled():
            connection.close()
        elif task.exception() is not None:
            log.warning("lane of another host lost in its TLS handshake path=%s: %r", self._path, task.exception())
            connection.close()
        else:
            self._confirm_and_accept(connection.sock, target, welcome)

    def _confirm_and_accept(self, sock: socket.socket, target: str, welcome: bytes) -> None:
        if not self._expects(target):
            log.info("lane of another host refused path=%s: there is no %s", self._path, target)
            sock.close()
            return
        try:
            sock.send(welcome)
        except OSError as error:
            log.info("lane of another host lost path=%s: %s", self._path, error.strerror)
            sock.close()
            return
        self._on_connection(sock, target)

    def close(self) -> None:
        """Accept nothing more."""
        self._loop.remove_reader(self._sock.fileno())
        self._sock.close()
        unlink_own_unix_socket(self._path, self._inode)
        self._inbox.close()
        for task in self._securing:
            task.cancel()

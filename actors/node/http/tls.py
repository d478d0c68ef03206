"""Accepts the admin HTTP's connections when it has TLS.

asyncio calculates a handshake in Node's loop and takes 256 KB for it. uvicorn would begin any number of handshakes at
once, which could hold up Node's heartbeats. Here their rate and their number have limits.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable

from ...component import Component

PAUSE_S, BACKLOG = 0.01, 128
HANDSHAKES_MAX, HANDSHAKE_S = 64, 10.0


class HttpsAcceptor(Component):
    """Gives each connection a ``protocol``."""

    def __init__(
        self, sockets: list[socket.socket], context: ssl.SSLContext, protocol: Callable[[], asyncio.Protocol]
    ) -> None:
        super().__init__(asyncio.get_running_loop())
        self._sockets, self._context, self._protocol = sockets, context, protocol
        for bound in sockets:
            # A longer queue would keep a new client waiting for seconds behind silent connections.
            bound.listen(BACKLOG)
            self._resume_accepting(bound)

    def _resume_accepting(self, bound: socket.socket) -> None:
        if bound.fileno() >= 0:
            self.loop.add_reader(bound, self._accept_connection, bound)

    def _accept_connection(self, bound: socket.socket) -> None:
        self.loop.remove_reader(bound)
        self.start_timer(PAUSE_S, self._resume_accepting, bound)
        try:
            sock, _ = bound.accept()
        except OSError:
            return
        # The oldest handshake is the first, and gives way at the limit.
        handshakes = [task for task in self.tasks if not task.cancelling()]
        if len(handshakes) >= HANDSHAKES_MAX:
            handshakes[0].cancel()
        self.spawn(self._run_handshake(sock))

    async def _run_handshake(self, sock: socket.socket) -> None:
        with contextlib.suppress(OSError):
            await self.loop.connect_accepted_socket(
                self._protocol, sock, ssl=self._context, ssl_handshake_timeout=HANDSHAKE_S
            )

    def close(self) -> None:
        """End the handshakes. The caller closes the listening sockets right afterwards."""
        for bound in self._sockets:
            self.loop.remove_reader(bound)
        self.cancel_tasks()

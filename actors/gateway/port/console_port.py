"""The Gateway's socket for the consoles of all nodes. A console sends Kafka's requests there in its user's name.

A connection begins with a ``ConsoleClient`` and its length. The Gateway believes that message, because only the node's
own operating system user and the other nodes of the cluster reach this socket.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable

import msgspec

from ... import messages as m
from ...component import Component
from ...lanes.acceptor import Acceptor
from ...lanes.lane import socket_path
from ...lanes.new_connection import NewConnection
from ...runtime.cluster.cluster_view import ClusterView

GREETING_MAX, GREETING_S = 8_192, 5.0


class ConsolePort(Component):
    """Passes each connection to ``on_client``, once its user is known."""

    def __init__(self, cluster: ClusterView, on_client: Callable[[socket.socket, m.ConsoleClient], None]) -> None:
        super().__init__(cluster.loop)
        self._on_client = on_client
        path = socket_path(cluster.data_dir / "run", m.CONSOLE)
        self._acceptor = Acceptor(cluster.loop, path, self._on_connection, tls=cluster.system.cluster_tls())

    def _on_connection(self, sock: socket.socket, target: str) -> None:
        self.spawn(self._read_client_identity(NewConnection(self.loop, sock)))

    async def _read_client_identity(self, connection: NewConnection) -> None:
        try:
            async with asyncio.timeout(GREETING_S):
                size = int.from_bytes(await connection.read(4))
                client = msgspec.msgpack.decode(await connection.read(min(size, GREETING_MAX)), type=m.ConsoleClient)
        except OSError, msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            connection.close()
        else:
            self._on_client(connection.sock, client)

    def close(self) -> None:
        """Accept nothing more."""
        self._acceptor.close()
        self.cancel_tasks()

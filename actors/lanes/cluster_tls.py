"""TLS between hosts.

A TLS session cannot move to another process, so a connection has two, one after the other. The first ends at Node. It
carries the messages of ``handshake``, and only a dialler with a certificate of the cluster gets through it. Node then
hands the bare socket to the actor's process, where the second session begins. There the process repeats Node's answer,
which names the actor and both nonces: so the dialler knows that both sessions belong together.
"""

from __future__ import annotations

import asyncio
import hmac
from concurrent.futures import Executor

from ..settings.config import Config
from .handshake import HandshakeError, derive_generation_key
from .new_connection import NewConnection
from .tls import cluster_ssl_context

# Inside TLS the certificates are the proof, and the handshake uses this key in place of the cluster's secret.
NO_SECRET = b"proved by TLS"
# Stands before the actor's name in a hand-over if the connection needs its second session.
MARK = "tls:"
# With ``cluster.tls_optional``: a dialler that is silent for this time waits for the greeting, and uses the secret.
SILENT_S = 0.05
SECOND_S = 5.0


class ClusterTls:
    """The steps of TLS at the three parties. The methods raise ``OSError``."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self.optional: bool = config.cluster.tls_optional
        self.key: bytes = derive_generation_key(NO_SECRET, config.cluster.generation)

    @classmethod
    def from_config(cls, config: Config) -> ClusterTls | None:
        """None for a node without a certificate of the cluster."""
        return cls(config) if config.cluster.cert_file else None

    async def accept_first_session(self, connection: NewConnection, thread: Executor) -> bool:
        """Node: the first session. False for a dialler that may use the secret instead.

        Raises ``EOFError`` if the dialler leaves before its first byte.
        """
        try:
            async with asyncio.timeout(SILENT_S if self.optional else None):
                if not await connection.peek():
                    raise EOFError
        except TimeoutError:
            if self.optional:
                return False
            raise
        await connection.run_tls_handshake(cluster_ssl_context(self._config, dials=False), thread=thread)
        return True

    async def accept_second_session(self, connection: NewConnection) -> None:
        """The actor's process: the second session."""
        async with asyncio.timeout(SECOND_S):
            await connection.run_tls_handshake(cluster_ssl_context(self._config, dials=False))

    async def dial_first_session(self, connection: NewConnection, host: str) -> None:
        """The dialler: the first session."""
        await connection.run_tls_handshake(cluster_ssl_context(self._config, dials=True), host=host)

    async def dial_second_session(self, connection: NewConnection, host: str, answer: bytes) -> None:
        """The dialler: the second session, after this answer of Node. Also raises ``HandshakeError``."""
        connection.drop_tls_layer()
        await self.dial_first_session(connection, host)
        if not hmac.compare_digest(await connection.read(len(answer)), answer):
            raise HandshakeError("the second TLS session belongs to another connection")

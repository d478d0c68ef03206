"""Closes the connections whose password has changed or is deleted. See docs/design/security.md#tls-and-sasl."""

from __future__ import annotations

import logging
from collections import Counter
from functools import partial

from ...component import Component
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding, start_time_slicing
from .connection import Connection
from .passwords import Passwords
from .sasl_session import SaslSession

log: logging.Logger = logging.getLogger(__name__)

# How often the users file is looked at.
FILE_S = 1.0
# How long a connection stays that has changed its own user. Each SCRAM mechanism needs a request of its own.
OWN_CHANGE_S = 10.0
_REASON = "the password has changed or is deleted"


class Revocation(Component):
    """The connections of one Gateway that have logged in with a password."""

    def __init__(self, cluster: ClusterView, passwords: Passwords) -> None:
        super().__init__(cluster.loop)
        self._cluster, self._passwords = cluster, passwords
        self._sessions: dict[Connection, SaslSession] = {}
        self.spawn(self._watch_passwords())

    def add_connection(self, connection: Connection, session: SaslSession) -> None:
        """Watch this connection. Its password may have changed during the handshake already."""
        if session.is_revoked():
            connection.close(_REASON)
        elif session.account is not None:
            self._sessions[connection] = session

    def remove_connection(self, connection: Connection) -> None:
        """Forget a closed connection."""
        self._sessions.pop(connection, None)

    def _read_security_version(self) -> tuple[object, int]:
        security = self._cluster.image.security
        return security, security.version

    def _has_security_changed(self, version: tuple[object, int]) -> bool:
        return self._read_security_version() != version

    async def _watch_passwords(self) -> None:
        seen_version = seen_users = None
        while True:
            version, users = self._read_security_version(), self._passwords.read_file_users()
            # An equal file may have had another line meanwhile, with which a client has logged in.
            if version != seen_version or users is not seen_users:
                seen_version, seen_users = version, users
                await self._close_revoked_connections()
            await self._cluster.wait_until(partial(self._has_security_changed, version), FILE_S)

    async def _close_revoked_connections(self) -> None:
        start_time_slicing()
        closed: Counter[str] = Counter()
        async for connection, session in iter_yielding(list(self._sessions.items())):
            if connection in self._sessions and session.is_revoked():
                self.remove_connection(connection)
                closed[session.user] += 1
                if connection.changes_own_user:
                    self.start_timer(OWN_CHANGE_S, partial(connection.close, _REASON))
                else:
                    connection.close(_REASON)
        for user, count in closed.items():
            log.info("closing %d connections of user %r: %s", count, user[:80], _REASON)

"""The Kafka ports: sockets on every address of every listener, and the limits on the number of connections."""

from __future__ import annotations

import logging
import socket
from functools import partial
from typing import TYPE_CHECKING

from logeion.admin_api import refusals

from ...component import Component
from ...lanes.acceptor import ACCEPTS, start_accepting_tcp
from ...messages import ConsoleClient
from ...runtime.cluster.permissions import EVERYTHING
from ...runtime.output.log_limit import LogLimit
from ...settings.addresses import format_address
from ...settings.listeners import ANONYMOUS, Listener
from ...settings.resources import normalize_ip, parse_per_ip_limits
from ..core.open_files import open_file_budget
from .connection import UNKNOWN_VERSION, Clients, Connection
from .node_limits import CONNECTIONS

if TYPE_CHECKING:
    from .authentication import Applicant, Authentication

log: logging.Logger = logging.getLogger(__name__)

# The most connections accepted in one turn at a listener with handshakes, whose connections cost more.
SECURED_ACCEPTS = 4
OVERRIDES = "max.connections.per.ip.overrides"


class Port(Component):
    """Accepts connections, counts them, and ends the idle ones."""

    def __init__(self, clients: Clients, sockets: list[socket.socket]) -> None:
        super().__init__(clients.cluster.loop)
        self._clients = clients
        self._cluster = cluster = clients.cluster
        self._limits = cluster.config.limits
        self._sockets = sockets
        self._node = clients.limits
        self.connections: set[Connection] = set()
        clients.librdkafka.start(self.connections)
        # The clients' sockets in this process, also those that wait for a claim or are in their handshakes.
        self._held = 0
        self._refuses_until = 0.0
        self._log_limit = LogLimit(cluster.loop.time)
        self._authentication: Authentication | None = None
        if cluster.config.listeners.any_uses_tls_or_sasl:
            from . import authentication

            self._authentication = authentication.Authentication(
                clients, self._on_client_authenticated, self._release_address_slot
            )
        for sock in sockets:
            listener = cluster.config.listeners.listener_at_port(sock.getsockname()[1])
            most = ACCEPTS if listener.protocol == "PLAINTEXT" else SECURED_ACCEPTS
            start_accepting_tcp(self.loop, sock, partial(self._claim_connection_slot, listener), most)
        self._idle_s = self._limits.idle_ms / 1000
        if self._idle_s:
            self._sweeping = self.start_timer(self._idle_s / 4, self._close_idle_connections)

    @property
    def addresses(self) -> list[str]:
        """Where clients can connect to the first listener, as ``host:port``."""
        listeners, bound = self._cluster.config.listeners, [sock.getsockname()[:2] for sock in self._sockets]
        return [format_address(host, port) for host, port in bound if listeners.listener_at_port(port) is listeners]

    def refuse_connections_for(self, seconds: float, reason: str) -> None:
        """End every connection, and close new ones for this time."""
        self._refuses_until = self.loop.time() + seconds
        for connection in list(self.connections):
            connection.close(reason)

    def _claim_connection_slot(self, listener: Listener, sock: socket.socket, peer: tuple[str, int]) -> None:
        host = peer[0]
        most = self._node_connection_limit()[1]
        most_each = self._address_connection_limit(host)[1]
        if self._node.node_wide_count(CONNECTIONS) >= most or self._node.node_wide_count(host) >= most_each:
            self._reject_over_limit(sock, host)
        elif (
            self.loop.time() < self._refuses_until
            or self._lacks_file_descriptors()
            or self._exceeds_connection_rate(host)
        ):
            sock.close()
        else:
            self._held += 1
            # During its handshakes a client counts only for its address.
            limits = {host: most_each, CONNECTIONS: most} if listener.protocol == "PLAINTEXT" else {host: most_each}
            self._node.claim_slot(limits, partial(self._open_connection_if_granted, listener, sock, peer))

    def _reject_over_limit(self, sock: socket.socket, host: str) -> None:
        counts = self._node.node_wide_count(CONNECTIONS), self._node.node_wide_count(host)
        if self._log_limit.should_log(host, "too many"):
            log.warning("connection from %s refused: %d connections are open, %d from this address", host, *counts)
        self._report_connection_limit(host)
        sock.close()

    def _report_connection_limit(self, host: str) -> None:
        """Report the limit with less room. The claims of other Gateways may have taken the rest."""
        of_node, of_address = self._node_connection_limit(), self._address_connection_limit(host)
        node_is_fuller = of_node[1] - self._node.node_wide_count(CONNECTIONS) <= of_address[
            1
        ] - self._node.node_wide_count(host)
        setting, most = of_node if node_is_fuller else of_address
        self._cluster.limit_reports.report_refusal(
            setting, f"the limit is {most:,}, so a connection from {host} was refused"
        )

    def _lacks_file_descriptors(self) -> bool:
        """Whether a further connection would take a file that logs and connected clients may need."""
        # The limit is read each time, because ``prlimit`` changes it while the process runs.
        shares = open_file_budget()
        if self._held < shares.connections:
            return False
        cause = f"{shares.limit:,} files allow a gateway {shares.connections:,} connections"
        self._cluster.limit_reports.report_refusal("the limit on open files (LimitNOFILE, ulimit -n)", cause)
        if self._log_limit.should_log("", "open files"):
            log.warning(
                "new connections are refused: this gateway has %d, the most that its limit of %d open files allows; "
                "raise the hard limit (LimitNOFILE in systemd, --ulimit in Docker), and restart the node",
                self._held,
                shares.limit,
            )
        return True

    def _open_connection_if_granted(
        self, listener: Listener, sock: socket.socket, peer: tuple[str, int], granted: bool
    ) -> None:
        if not granted:
            self._held -= 1
            self._reject_over_limit(sock, peer[0])
        elif listener.protocol == "PLAINTEXT":
            self.connections.add(Connection(self._clients, sock, peer, self._on_connection_closed))
        else:
            assert self._authentication is not None
            self._authentication.start_handshakes(listener, sock, peer)

    def _on_client_authenticated(self, client: Applicant) -> None:
        most = self._node_connection_limit()[1]
        self._node.claim_slot({CONNECTIONS: most}, partial(self._open_secured_connection, client))

    def _open_secured_connection(self, client: Applicant, granted: bool) -> None:
        if not granted:
            client.complaint = "max.connections was reached during its handshake"
            self._report_connection_limit(client.peer[0])
            client.connection.close()
            self._release_address_slot(client)
            return
        sock = client.connection.sock
        session = client.sasl if client.sasl is not None and client.sasl.has_expiry else None
        connection = Connection(self._clients, sock, client.peer, self._on_connection_closed, client.principal, session)
        connection.is_librdkafka, connection.discards_brokers = client.is_librdkafka, client.discards_brokers
        self.connections.add(connection)
        if client.sasl is not None and self._authentication is not None:
            self._authentication.revocation.add_connection(connection, client.sasl)

    def serve_console_connection(self, sock: socket.socket, client: ConsoleClient) -> None:
        """Serve a console's connection as one that its user has made to the first listener."""
        local, peer = self._sockets[0].getsockname()[:2], (client.host, 0)
        connection = Connection(
            self._clients, sock, peer, self._on_connection_closed, client.principal or ANONYMOUS, local=local
        )
        if client.principal is None:
            connection.rights = EVERYTHING
        self._held += 1
        self._node.adjust_count(client.host, 1)
        self._node.adjust_count(CONNECTIONS, 1)
        self.connections.add(connection)

    def _exceeds_connection_rate(self, host: str) -> bool:
        """Count a new connection, and say whether its address is above the quota connection_creation_rate."""
        if self._node.buckets.try_admit_connection(self._cluster.image.security.quotas, host, self.loop.time()):
            return False
        self._cluster.limit_reports.report_refusal("connection_creation_rate", f"{host} is above this quota")
        if self._log_limit.should_log(host, "too fast"):
            log.warning("connections from %s are refused: the address is above its connection_creation_rate", host)
        return True

    def _node_connection_limit(self) -> tuple[str, int]:
        return self._effective_limit("max.connections", "limits.connections", self._limits.connections)

    def _address_connection_limit(self, host: str) -> tuple[str, int]:
        overrides = self._cluster.image.dynamic_broker_config(OVERRIDES)
        if overrides and (most := parse_per_ip_limits(overrides).get(normalize_ip(host))) is not None:
            return OVERRIDES, most
        default = self._limits.connections_per_address
        return self._effective_limit("max.connections.per.ip", "limits.connections_per_address", default)

    def _effective_limit(self, key: str, setting: str, default: int) -> tuple[str, int]:
        """The name and value of the limit that was set while brokers ran, otherwise of the node's setting."""
        value = self._cluster.image.dynamic_broker_config(key)
        return (key, int(value)) if value else (setting, default)

    def _on_connection_closed(self, connection: Connection) -> None:
        self.connections.discard(connection)
        if self._authentication is not None:
            self._authentication.revocation.remove_connection(connection)
        self._node.adjust_count(CONNECTIONS, -1)
        self._release_address_slot(connection)

    def _release_address_slot(self, connection: Connection | Applicant) -> None:
        host = connection.peer[0]
        if connection.complaint:
            self._record_complaint(connection)
        self._held -= 1
        self._node.adjust_count(host, -1)

    def _record_complaint(self, connection: Connection | Applicant) -> None:
        complaint, session = connection.complaint, connection.sasl
        if self._log_limit.should_log(connection.peer[0], complaint):
            log.warning("a client at %s was refused: %s", format_address(*connection.peer), complaint)
        cause, user = complaint.partition(":")[0], ""
        if session is not None and (session.failure or session.bad_token):
            kind, user = refusals.LOGIN, session.claimed
        elif cause == UNKNOWN_VERSION:
            kind, cause = refusals.VERSION, complaint.partition(": ")[2]
        else:
            kind = refusals.CONNECTION
        self._clients.refused.record_refusal(connection, kind, cause, complaint, user)

    def _close_idle_connections(self) -> None:
        self._sweeping = self.start_timer(self._idle_s / 4, self._close_idle_connections)
        oldest = self.loop.time() - self._idle_s
        for connection in [connection for connection in self.connections if connection.idle_since < oldest]:
            connection.close(f"idle for {self._idle_s:.0f} s")

    def close(self) -> None:
        """Stop listening and end every connection."""
        for sock in self._sockets:
            self.loop.remove_reader(sock.fileno())
            sock.close()
        if self._authentication is not None:
            self._authentication.close()
        for connection in list(self.connections):
            connection.close("the gateway stops")
        if self._idle_s:
            self._sweeping.cancel()

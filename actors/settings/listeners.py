"""The settings of the Kafka listeners, of their TLS and of their SASL. Pure.

No setting holds a secret. A setting names the file that holds it, so all settings can be shown and logged.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from .section import INT_MAX, Milliseconds, Port, Section

SecurityProtocol = Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
Mechanism = Literal["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"]
ClientAuth = Literal["none", "requested", "required"]

# The principal of a client that has shown neither a certificate nor SASL credentials.
ANONYMOUS = "User:ANONYMOUS"


class Listener(Section, frozen=True, kw_only=True):
    """One Kafka port. A client is told the addresses that the other nodes have for the listener of the same name."""

    # Empty: the listener is called as its protocol.
    name: Annotated[str, Meta(max_length=64, pattern=r"^[A-Za-z0-9_-]*$")] = ""
    protocol: SecurityProtocol = "PLAINTEXT"
    bind: list[str] = msgspec.field(default_factory=lambda: ["127.0.0.1", "::1"])
    # 0: any free port.
    port: Port = 9092
    # HOST[:PORT]; empty: the address that each client connected to.
    advertise: str = ""
    # Kafka's ssl.client.auth: whether clients show a certificate of ``tls.ca_file``.
    client_auth: ClientAuth = "none"
    # These three replace the settings of [tls] and [sasl] for this listener.
    cert_file: str = ""
    key_file: str = ""
    mechanisms: list[Mechanism] = []

    @property
    def label(self) -> str:
        """The name by which the nodes know this listener, in capitals as in Kafka."""
        return self.name.upper() or self.protocol

    @property
    def uses_tls(self) -> bool:
        """Whether connections are encrypted."""
        return self.protocol.endswith("SSL")

    @property
    def uses_sasl(self) -> bool:
        """Whether clients authenticate themselves with SASL."""
        return self.protocol.startswith("SASL")


class ListenersSection(Listener, frozen=True, kw_only=True):
    """The first listener, and in ``more`` the other listeners. Each listener has a port of its own."""

    more: list[Listener] = []

    def all(self) -> list[Listener]:
        """The first listener and the others."""
        return [self, *self.more]

    @property
    def secured(self) -> bool:
        """Whether any listener has TLS or SASL."""
        return any(listener.protocol != "PLAINTEXT" for listener in self.all())

    @property
    def name_users_by_certificate(self) -> bool:
        """Whether any listener takes a client's user from its certificate."""
        return any(listener.client_auth != "none" and not listener.uses_sasl for listener in self.all())

    def at(self, port: int) -> Listener:
        """The listener that has accepted a connection at this port."""
        return next((listener for listener in self.more if listener.port == port), self)


class TlsSection(Section, frozen=True, kw_only=True):
    """TLS of the listeners. The files are PEM, and are read again when they change."""

    # The node's certificate, followed by those of intermediate authorities.
    cert_file: str = ""
    # Empty: the key is in ``cert_file``.
    key_file: str = ""
    # The password of every encrypted key of this node.
    key_password_file: str = ""
    # The authorities that sign the certificates of clients.
    ca_file: str = ""
    min_version: Literal["1.2", "1.3"] = "1.2"
    # Kafka's ssl.principal.mapping.rules: from the subject of a client's certificate to its user.
    principal_rules: str = "DEFAULT"


class SaslSection(Section, frozen=True, kw_only=True):
    """SASL of the listeners. PLAIN and SCRAM know the users of the metadata log and those of ``users_file``."""

    mechanisms: list[Mechanism] = msgspec.field(default_factory=lambda: ["SCRAM-SHA-256", "SCRAM-SHA-512"])
    # Lines of NAME=PASSWORD, read again when they change. The first administrator of a cluster stands here.
    users_file: str = ""
    # Kafka's connections.max.reauth.ms; 0: only the expiry of a token ends a session.
    max_reauth_ms: Milliseconds = 0
    # OAUTHBEARER: the keys that sign tokens, as a file or as an https address.
    jwks_file: str = ""
    jwks_url: str = ""
    # The authorities that sign the certificate of ``jwks_url``; empty: those of the operating system.
    jwks_ca_file: str = ""
    jwks_refresh_ms: Annotated[int, Meta(ge=100, le=INT_MAX)] = 3_600_000
    # A token must have this issuer, if one is set, and one of these audiences.
    issuer: str = ""
    audience: list[str] = []
    user_claim: str = "sub"
    clock_skew_ms: Milliseconds = 30_000

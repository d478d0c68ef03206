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

    name: Annotated[str, Meta(max_length=64, pattern=r"^[A-Za-z0-9_-]*$")] = ""
    """The listener's name, the same on all nodes. Empty: the name of its protocol."""
    protocol: SecurityProtocol = "PLAINTEXT"
    """The ``security.protocol`` that clients must use."""
    bind: list[str] = msgspec.field(default_factory=lambda: ["127.0.0.1", "::1"])
    """The addresses to listen on."""
    port: Port = 9092
    """The Kafka port; each listener needs its own. 0: any free port. ``logeion up -n 3`` takes three ports in a row."""
    advertise: str = ""
    """The ``HOST[:PORT]`` that clients are told. Empty: the address that each client connected to."""
    client_auth: ClientAuth = "none"
    """Whether clients show a certificate that ``tls.ca_file`` has signed (Kafka's ``ssl.client.auth``)."""
    cert_file: str = ""
    """Replaces ``tls.cert_file`` for this listener."""
    key_file: str = ""
    """Replaces ``tls.key_file`` for this listener."""
    mechanisms: list[Mechanism] = []
    """Replaces ``sasl.mechanisms`` for this listener."""

    @property
    def effective_name(self) -> str:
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
    """Further listeners: a table ``[[listeners.more]]`` for each, with the other keys of this section."""

    def all_listeners(self) -> list[Listener]:
        """The first listener and the others."""
        return [self, *self.more]

    @property
    def any_uses_tls_or_sasl(self) -> bool:
        """Whether any listener has TLS or SASL."""
        return any(listener.protocol != "PLAINTEXT" for listener in self.all_listeners())

    @property
    def any_needs_login(self) -> bool:
        """Whether any listener admits only clients that prove who they are."""
        return any(listener.uses_sasl or listener.client_auth == "required" for listener in self.all_listeners())

    @property
    def any_takes_user_from_cert(self) -> bool:
        """Whether any listener takes a client's user from its certificate."""
        return any(listener.client_auth != "none" and not listener.uses_sasl for listener in self.all_listeners())

    def listener_at_port(self, port: int) -> Listener:
        """The listener that has accepted a connection at this port."""
        return next((listener for listener in self.more if listener.port == port), self)


class TlsSection(Section, frozen=True, kw_only=True):
    """TLS of the listeners. The files are PEM, and are read again when they change. A node never uses Linux's kernel
    TLS."""

    cert_file: str = ""
    """The node's certificate, followed by those of intermediate CAs."""
    key_file: str = ""
    """The private key. Empty: the key is in ``cert_file``."""
    key_password_file: str = ""
    """A file with the password of every encrypted key of this node."""
    ca_file: str = ""
    """The CA certificates that sign the certificates of clients."""
    min_version: Literal["1.2", "1.3"] = "1.2"
    """The oldest TLS version that clients may use. TLS 1.2 has only ECDHE with AES-GCM or ChaCha20."""
    principal_rules: str = "DEFAULT"
    """Maps the subject of a client's certificate to its user (Kafka's ``ssl.principal.mapping.rules``). The regular
    expressions are Python's. A subject that matches no rule is refused."""


class SaslSection(Section, frozen=True, kw_only=True):
    """SASL of the listeners. PLAIN and SCRAM know the users of the metadata log and those of ``users_file``."""

    mechanisms: list[Mechanism] = msgspec.field(default_factory=lambda: ["SCRAM-SHA-256", "SCRAM-SHA-512"])
    """The SASL mechanisms that clients may use."""
    users_file: str = ""
    """A file of ``NAME=PASSWORD`` lines, read again when it changes. It holds a cluster's first administrator. A line
    that begins with ``#`` is a comment. Quotes, and a comment after a password, are part of it, and get a warning."""
    max_reauth_ms: Milliseconds = 0
    """Clients must authenticate again after this time (Kafka's ``connections.max.reauth.ms``). 0: only when their token
    expires."""
    jwks_file: str = ""
    """For OAUTHBEARER: a JWKS file with the keys that sign tokens."""
    jwks_url: str = ""
    """For OAUTHBEARER: the HTTPS address of these keys, without a query or a password. HTTP works only on loopback. The
    node follows no redirects, uses no proxy, and keeps its keys while the address fails."""
    jwks_ca_file: str = ""
    """The CA certificates for ``jwks_url``. Empty: those of the operating system."""
    jwks_refresh_ms: Annotated[int, Meta(ge=100, le=INT_MAX)] = 3_600_000
    """How often the keys are loaded again. A token with an unknown key id waits for an earlier load, at most one in
    five seconds."""
    issuer: str = ""
    """The issuer that a token must have. OAUTHBEARER needs it."""
    audience: list[str] = []
    """A token must have one of these audiences. OAUTHBEARER needs at least one."""
    user_claim: str = "sub"
    """The claim that holds the user's name."""
    clock_skew_ms: Milliseconds = 30_000
    """The tolerance for the times in a token."""

"""The rules by which nodes, clients and commands judge a peer's certificate."""

from __future__ import annotations

import socket
import ssl
from typing import Any

from .addresses import canonical


class _Context(ssl.SSLContext):
    def wrap_socket(self, sock: socket.socket, *given: Any, **named: Any) -> ssl.SSLSocket:
        # OpenSSL finds neither "host." nor "fe80::1%eth0" in any certificate.
        if host := named.get("server_hostname"):
            named["server_hostname"] = canonical(host)
        return super().wrap_socket(sock, *given, **named)


def new_context(*, dials: bool) -> ssl.SSLContext:
    """A context without authorities. As in Java, it will trust each loaded certificate, also without its root."""
    context = _Context(ssl.PROTOCOL_TLS_CLIENT if dials else ssl.PROTOCOL_TLS_SERVER)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context

"""The rules by which nodes, clients and commands judge a peer's certificate."""

from __future__ import annotations

import functools
import socket
import ssl
from typing import Any

from .addresses import canonical_host


@functools.cache
def _make_context_subclass(base: type[ssl.SSLContext]) -> type[ssl.SSLContext]:
    """gevent may replace ``ssl.SSLContext`` after this import. The setters of the old class then recurse for ever."""

    class Context(base):  # type: ignore[misc,valid-type]
        def wrap_socket(self, sock: socket.socket, *given: Any, **named: Any) -> Any:
            # OpenSSL finds neither "host." nor "fe80::1%eth0" in any certificate.
            if host := named.get("server_hostname"):
                named["server_hostname"] = canonical_host(host)
            return super().wrap_socket(sock, *given, **named)

    return Context


def new_ssl_context(*, dials: bool) -> ssl.SSLContext:
    """A context without authorities. As in Java, it will trust each loaded certificate, also without its root."""
    context = _make_context_subclass(ssl.SSLContext)(ssl.PROTOCOL_TLS_CLIENT if dials else ssl.PROTOCOL_TLS_SERVER)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context

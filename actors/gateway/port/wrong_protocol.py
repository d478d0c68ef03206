"""Clients that speak another protocol at the Kafka port: answered in that protocol, so that they stop, and named in the
log. Pure.

Kafka's frames begin with their length. The first bytes of other protocols, read as a length, are larger than allowed.
"""

from __future__ import annotations

from typing import NamedTuple

# The start of a TLS handshake record of any version, and the alert close_notify as its answer. At this alert Java's
# client stops, and librdkafka's error asks whether this is a PLAINTEXT listener. If the connection only closed, Java's
# client would try again for ever.
_TLS = b"\x16\x03"
_TLS_ALERT = bytes.fromhex("15 0303 0002 01 00")

_HTTP = (b"GET ", b"HEAD", b"POST", b"PUT ", b"OPTI", b"PRI ")
_HTTP_TEXT = b"This port speaks Kafka's protocol, not HTTP. The console has a port of its own: --admin-port.\n"
_HTTP_ANSWER = (
    b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: %d\r\n\r\n%s"
    % (len(_HTTP_TEXT), _HTTP_TEXT)
)


# The start of a PROXY protocol header, text or binary, by which a load balancer names its client. It expects no answer.
_PROXY = (b"PROX", b"\r\n\r\n")


class OtherProtocol(NamedTuple):
    """A protocol other than Kafka's: a sentence about it for the log, and an answer that its clients understand."""

    what: str
    answer: bytes


TLS = OtherProtocol(
    "the client uses TLS, which this port does not support: set the client's security.protocol to PLAINTEXT", _TLS_ALERT
)
HTTP = OtherProtocol(
    "the client uses HTTP, but this port is for Kafka clients: the console is at --admin-port", _HTTP_ANSWER
)
PROXY = OtherProtocol(
    "a load balancer sends PROXY protocol headers, which this port does not support: turn the headers off there",
    b"",
)


def detect_foreign_protocol(head: bytes) -> OtherProtocol | None:
    """The protocol of a connection that begins with these four bytes; None if it is Kafka's or unknown."""
    if head.startswith(_TLS):
        return TLS
    if head.startswith(_PROXY):
        return PROXY
    return HTTP if head.startswith(_HTTP) else None

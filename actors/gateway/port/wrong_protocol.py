"""Clients that speak another protocol at the Kafka port: answered in that protocol, so that they stop, and named in the
log. Pure.

Kafka's frames begin with their length. The first bytes of other protocols, read as a length, are larger than allowed.
"""

from __future__ import annotations

from collections.abc import Callable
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


class Stranger(NamedTuple):
    """A protocol other than Kafka's: a sentence about it for the log, and an answer that its clients understand."""

    what: str
    answer: bytes


TLS = Stranger(
    "the client uses TLS, which this port does not support: set the client's security.protocol to PLAINTEXT", _TLS_ALERT
)
HTTP = Stranger(
    "the client uses HTTP, but this port is for Kafka clients: the console is at --admin-port", _HTTP_ANSWER
)
PROXY = Stranger(
    "a load balancer sends PROXY protocol headers, which this port does not support: turn the headers off there",
    b"",
)


def recognise(head: bytes) -> Stranger | None:
    """The protocol of a connection that begins with these four bytes; None if it is Kafka's or unknown."""
    if head.startswith(_TLS):
        return TLS
    if head.startswith(_PROXY):
        return PROXY
    return HTTP if head.startswith(_HTTP) else None


class Said:
    """Limits the log to one line a minute for each host and kind of complaint: such clients try again and again.

    Complaints are of one kind if they are the same up to the first colon.
    """

    EVERY_S = 60.0
    MOST = 1000

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._at: dict[tuple[str, str], float] = {}

    def due(self, host: str, complaint: str) -> bool:
        """Whether to log this complaint now; if so, it is remembered as logged."""
        which, now = (host, complaint.partition(":")[0]), self._clock()
        if which in self._at and now - self._at[which] < self.EVERY_S:
            return False
        self._at.pop(which, None)
        if len(self._at) >= self.MOST:
            del self._at[next(iter(self._at))]
        self._at[which] = now
        return True

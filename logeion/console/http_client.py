"""One request to a node's admin HTTP, for the commands, the test fixtures and the health check. Blocking."""

from __future__ import annotations

import contextlib
import json
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import ssl

ANSWER_MAX = 64 * 1024 * 1024


class Response(NamedTuple):
    """A node's answer, with any status."""

    status: int
    reason: str
    body: bytes


def send_http_request(
    address: str,
    path: str,
    timeout_s: float,
    *,
    body: object = None,
    token: str = "",
    tls: ssl.SSLContext | None = None,
) -> Response:
    """GETs this path from ``host:port``, or POSTs ``body`` as JSON. Uses no proxy. Raises OSError."""
    import http.client  # slow to load, and ``--help`` does not need it

    headers = {"content-type": "application/json", "user-agent": "logeion"}
    headers |= {"authorization": f"Bearer {token}"} if token else {}
    method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
    try:
        connection = (
            http.client.HTTPConnection(address, timeout=timeout_s)
            if tls is None
            else http.client.HTTPSConnection(address, timeout=timeout_s, context=tls)
        )
        with contextlib.closing(connection):
            connection.request(method, path, data, headers)
            answer = connection.getresponse()
            return Response(answer.status, answer.reason, answer.read(ANSWER_MAX))
    except http.client.HTTPException as cause:
        raise OSError(str(cause)) from cause

"""One HTTP request on the event loop. Requests to a registry are rare, so each has a connection of its own."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from urllib.parse import SplitResult

import h11

from logeion.addresses import canonical_host

from .. import clock

ANSWER_BYTES_MAX = 64 * 2**20


async def request(
    url: SplitResult,
    method: str,
    path: str,
    headers: Mapping[str, str],
    body: bytes,
    tls: ssl.SSLContext | None,
    connect_timeout_s: float,
) -> tuple[int, bytes]:
    """The status and the body of the answer. Uses no proxy and follows no redirection. Raises OSError."""
    host = url.hostname or ""
    http = h11.Connection(h11.CLIENT)
    async with clock.timeout(connect_timeout_s):
        reader, writer = await asyncio.open_connection(
            host, url.port or (443 if tls else 80), ssl=tls, server_hostname=canonical_host(host) if tls else None
        )
    try:
        own = {"host": url.netloc.rpartition("@")[2], "connection": "close", "content-length": str(len(body))}
        head = h11.Request(method=method, target=url.path.rstrip("/") + path, headers=[*{**own, **headers}.items()])
        writer.write(http.send(head) + (http.send(h11.Data(body)) if body else b""))
        status, answer = 0, bytearray()
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                data = await reader.read(65536)
                if not data and not status:
                    raise ConnectionError("the connection ended without an answer")
                http.receive_data(data)
            elif isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                answer += event.data
                if len(answer) > ANSWER_BYTES_MAX:
                    raise ConnectionError(f"the answer has more than {ANSWER_BYTES_MAX} bytes")
        return status, bytes(answer)
    except h11.RemoteProtocolError as cause:
        raise ConnectionError(f"the answer is not whole, or not HTTP: {cause}") from cause
    finally:
        writer.transport.abort()

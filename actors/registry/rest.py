"""The REST API as an ASGI application: login, route, right, body, answer."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any
from urllib.parse import parse_qsl

import msgspec

from logeion.addresses import is_loopback
from logeion.admin_api.access import Guard, Need, parse_host_header
from logeion.schemas.limits import SCHEMA_BYTES_MAX

from ..node.http.connections import HttpConnection
from ..settings.config import Config
from .calls import Call
from .errors import Code, RegistryError
from .logins import Logins
from .registry import Registry
from .routes import Bare, find_route

Event = dict[str, Any]
Receive = Callable[[], Awaitable[Event]]
Send = Callable[[Event], Awaitable[None]]

CONTENT_TYPE = b"application/vnd.schemaregistry.v1+json"
# A schema is a JSON string in the body, where its quotes and line ends take two bytes each.
BODY_MAX, BODY_S = 2 * SCHEMA_BYTES_MAX + 262_144, 10.0
# An answer is sent in parts of about this size.
PART_BYTES = 65_536


class RestConnection(HttpConnection):
    """Gives the application the client's certificate."""

    def connection_made(self, transport: Any) -> None:
        tls: ssl.SSLObject | None = transport.get_extra_info("ssl_object")
        self.app_state: dict[str, Any] = {"certificate": tls and tls.getpeercert(binary_form=True)}
        super().connection_made(transport)


class Rest:
    """The application."""

    def __init__(self, config: Config, registry: Registry, logins: Logins) -> None:
        self._registry, self._logins = registry, logins
        # A page in a browser on this host could reach a registry without logins, under the page's own DNS name.
        local = all(map(is_loopback, config.registry_bind_addresses())) and not config.registry_needs_login()
        advertised = [config.registry.advertise, *(listener.advertise for listener in config.listeners.all_listeners())]
        self._guard = (
            Guard(hosts=frozenset(map(parse_host_header, filter(None, advertised + config.http.hosts))))
            if local
            else None
        )

    async def __call__(self, scope: Event, receive: Receive, send: Send) -> None:
        headers = [(b"content-type", CONTENT_TYPE), (b"x-content-type-options", b"nosniff")]
        call = Call(dict(parse_qsl(scope["query_string"].decode("latin-1"))))
        status, answer = await _status_and_body(call, self._handle_request(call, scope, receive))
        if status == 401 and self._logins.www_authenticate_header:
            headers.append((b"www-authenticate", self._logins.www_authenticate_header.encode()))
        parts = _encode_response_chunks(answer)
        part, following = next(parts), next(parts, None)
        if following is None:
            headers.append((b"content-length", b"%d" % len(part)))
        await send({"type": "http.response.start", "status": status, "headers": headers})
        while following is not None:
            await send({"type": "http.response.body", "body": part, "more_body": True})
            await asyncio.sleep(0)
            part, following = following, next(parts, None)
        await send({"type": "http.response.body", "body": part})

    async def _handle_request(self, call: Call, scope: Event, receive: Receive) -> object:
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in scope["headers"]}
        if self._guard is not None and self._guard.denial_reason(Need.READ, headers):
            host = parse_host_header(headers.get("host", ""))
            raise RegistryError(Code.NO_RIGHT, f"the host name {host!r} is not in the node's setting http.hosts")
        host = (scope["client"] or ("",))[0].removeprefix("::ffff:")
        call.rights = await self._logins.authenticate(
            headers.get("authorization", ""), scope["state"]["certificate"], host
        )
        route = find_route(scope["method"], scope["raw_path"].decode("latin-1"), call)
        route.authorize(call)
        if route.method in ("POST", "PUT"):
            call.body = await _read_body(headers, receive)
        return await route.handler(self._registry, call)


async def _status_and_body(call: Call, answer: Awaitable[object]) -> tuple[int, object]:
    try:
        return 200, await answer
    except RegistryError as error:
        return error.http_status, {"error_code": error.code.value, "message": error.format_message(call.names)}


async def _read_body(headers: Mapping[str, str], receive: Receive) -> bytes:
    # A browser sends these types to another site only with that site's consent.
    if not headers.get("content-type", "").partition(";")[0].strip().lower().endswith(("json", "/octet-stream")):
        raise RegistryError(Code.NOT_JSON, f"send the header Content-Type: {CONTENT_TYPE.decode()}")
    body, more = bytearray(), True
    try:
        async with asyncio.timeout(BODY_S):
            while more:
                event = await receive()
                if event["type"] != "http.request":
                    raise RegistryError(Code.BAD_REQUEST, "the client has left")
                body += event["body"]
                more = event["more_body"]
                if len(body) > BODY_MAX:
                    message = f"a request may have {BODY_MAX:,} bytes, and its schema {SCHEMA_BYTES_MAX:,}"
                    raise RegistryError(Code.TOO_LARGE, message)
    except TimeoutError:
        raise RegistryError(Code.SLOW_REQUEST, f"the request's body did not come within {BODY_S:.0f} s") from None
    return bytes(body)


def _encode_response_chunks(answer: object) -> Iterator[bytes]:
    """The answer's bytes. A list of schemas may be very long, and is never whole in memory."""
    if isinstance(answer, Bare):
        yield answer.text.encode()
    elif isinstance(answer, list) and answer and isinstance(answer[0], dict):
        part = bytearray()
        for place, item in enumerate(answer):
            if len(part) >= PART_BYTES:
                yield bytes(part)
                part.clear()
            part += (b"," if place else b"[") + msgspec.json.encode(item)
        yield bytes(part + b"]")
    else:
        yield msgspec.json.encode(answer)

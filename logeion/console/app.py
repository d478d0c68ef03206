"""The node's admin HTTP as an ASGI application. Every route passes the guard, and every answer has the same headers."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping
from contextlib import aclosing
from functools import partial

import msgspec
from starlette import routing
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.types import Send

from logeion.admin_api.access import Caller, Guard, Need, client_address
from logeion.admin_api.view import Metric, View
from logeion.console.time_slices import wait_for_time_slice

from .files import inline_script_hash
from .metrics import CONTENT_TYPE, render_in_chunks
from .routes import Call, HttpError, Reply, Route, Users

log: logging.Logger = logging.getLogger(__name__)

Measure = Callable[[], Awaitable[list[Metric]]]

# Text is sent in parts of this size.
SENT = 65_536
BODY_S = 10.0
TOKEN_HINT = "send the header 'Authorization: Bearer TOKEN'; a node's data directory has read.token and admin.token"

_POLICY = (
    f"default-src 'none'; script-src 'self' '{inline_script_hash()}'; style-src 'self'; "
    "img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; "
    "trusted-types 'none'"
)
_HEADERS = {
    "cache-control": "no-store",
    "content-security-policy": _POLICY,
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
    "x-frame-options": "DENY",
}


def create_app(
    view: View,
    guard: Guard | None = None,
    more: Iterable[Route] = (),
    measured: Measure | None = None,
    users: Users | None = None,
) -> Starlette:
    """The application, with the routes ``more`` and these:

    - ``/livez``: answers as long as the event loop runs.
    - ``/readyz``: 200 if clients can be served, else 503 with the reasons.
    - ``/readyz/in-sync``: 200 if the node's replicas are in sync and its voter has caught up, else the same 503.
    - ``/api/actors``: all actors of this host.
    - ``/api/cluster``: the nodes, and the partitions with problems.
    - ``/api/access``: what the request's token or login allows.
    - ``/metrics``: the metrics of this node, with the names of Kafka's JMX exporter, and those of ``measured``.
    - ``/metrics/cluster``: the metrics of the whole cluster, with the names of kafka_exporter. Each node gives the
      same.
    """
    rules = guard or Guard()
    routes = [*_build_view_routes(view, measured), *more]

    caller_of = partial(_identify_caller, rules, users)

    async def get_caller_permissions(request: Request) -> Response:
        caller = caller_of(request)
        allowed = {need.value: need in caller.needs for need in (Need.READ, Need.RECORDS, Need.WRITE)}
        return _build_response(
            {**allowed, "token": caller.token or bool(caller.user), **(users.access_info(caller) if users else {})}
        )

    async def get_readiness(request: Request) -> Response:
        return readiness_response(request, view.not_ready_reasons())

    async def get_in_sync_status(request: Request) -> Response:
        await wait_for_time_slice()
        return readiness_response(request, await view.out_of_sync_reasons())

    def readiness_response(request: Request, reasons: list[str]) -> Response:
        # The reasons name topics.
        shown = (
            [] if rules.login_token(request.headers) or rules.denial_reason(Need.MONITOR, request.headers) else reasons
        )
        return _build_response({"ready": not reasons, "node": view.node, "reasons": shown}, 503 if reasons else 200)

    async def respond_not_found(request: Request, error: Exception) -> Response:
        paths = sorted({route.path for route in served if "." not in route.path})
        return _build_response({"error": f"there is nothing at {request.scope['path']}", "try": paths}, 404)

    async def method_not_allowed(request: Request, error: Exception) -> Response:
        methods = " and ".join(route.method for route in routes if route.path == request.scope["path"]) or "GET"
        return _build_response({"error": f"{request.method} is not possible here, only {methods}"}, 405)

    served = [
        routing.Route("/api/access", get_caller_permissions),
        routing.Route("/readyz", get_readiness),
        routing.Route("/readyz/in-sync", get_in_sync_status),
    ]
    served += (_wrap_with_authorization(route, rules, caller_of) for route in routes)
    return Starlette(routes=served, exception_handlers={404: respond_not_found, 405: method_not_allowed})


def _build_view_routes(view: View, measured: Measure | None) -> list[Route]:
    async def get_liveness(call: Call) -> object:
        return {"alive": True, "node": view.node}

    async def get_actors(call: Call) -> object:
        return view.local_actors()

    async def get_cluster(call: Call) -> object:
        return view.cluster_state()

    async def get_metrics(call: Call) -> Reply:
        asked = await measured() if measured is not None else []
        await wait_for_time_slice()
        return Reply(_stream_metrics([*view.node_metrics(), *asked]), CONTENT_TYPE)

    async def get_cluster_metrics(call: Call) -> Reply:
        offsets = await view.offset_metrics()
        await wait_for_time_slice()
        return Reply(_stream_metrics([*view.cluster_metrics(), *offsets]), CONTENT_TYPE)

    return [
        Route("/livez", Need.NOTHING, get_liveness),
        Route("/api/actors", Need.MONITOR, get_actors),
        Route("/api/cluster", Need.MONITOR, get_cluster),
        Route("/metrics", Need.MONITOR, get_metrics),
        Route("/metrics/cluster", Need.MONITOR, get_cluster_metrics),
    ]


def _identify_caller(guard: Guard, users: Users | None, request: Request) -> Caller:
    headers, host = request.headers, request.client.host if request.client else ""
    login = guard.login_token(headers)
    exposure = guard.why_password_unsafe(headers, host, tls=request.scope["scheme"] == "https")
    # A login is worth as much as a password.
    user = users.user_for_login_token(login) if users and login and not exposure else ""
    # A login that has ended does not turn into a visit without a token.
    needs = [need for need in Need if (user if login else not guard.denial_reason(need, headers))]
    token = not msgspec.structs.replace(guard, private=True).denial_reason(Need.READ, headers)
    source = client_address(headers.getlist("x-forwarded-for"), host)
    return Caller(
        host=host, source=source, token=token, needs=frozenset(needs), login=login, user=user, exposure=exposure
    )


def _authorize(route: Route, guard: Guard, caller: Caller, headers: Mapping[str, str]) -> None:
    """Raises ``HttpError`` unless the caller may use the route."""
    if route.need is Need.NOTHING:
        # A browser lets no page of another site send this type without asking, and the node never agrees.
        if route.post and headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
            raise HttpError(415, "the body must be JSON", "send the header 'Content-Type: application/json'")
    elif caller.login and not caller.user:
        raise HttpError(401, caller.exposure or "the login has ended, or is that of another node", "log in again")
    elif route.need not in caller.needs:
        raise HttpError(401, guard.denial_reason(route.need, headers), TOKEN_HINT)
    elif caller.user and not route.for_users:
        raise HttpError(403, "this needs a token of the node, because no ACL permits it")


def _wrap_with_authorization(route: Route, guard: Guard, caller_of: Callable[[Request], Caller]) -> routing.Route:
    async def handle_route_request(request: Request) -> Response:
        try:
            caller = caller_of(request)
            _authorize(route, guard, caller, request.headers)
            content = await _read_body(request, route.body_max) if route.method == "POST" else b""
            await wait_for_time_slice()
            answer = await route.answer(Call(request.query_params, content, caller, "user-agent" in request.headers))
            if caller.user and isinstance(answer, Reply) and not isinstance(answer.content, bytes):
                pieces = _stream_during_login(answer.content, partial(caller_of, request))
                answer = msgspec.structs.replace(answer, content=pieces)
            return _build_response(answer)
        except HttpError as error:
            return _build_response({"error": str(error), "hint": error.hint}, error.status)

    return routing.Route(route.path, handle_route_request, methods=[route.method])


async def _stream_during_login(pieces: AsyncGenerator[bytes], identify: Callable[[], Caller]) -> AsyncGenerator[bytes]:
    """A download must not outlast its user's password."""
    async with aclosing(pieces):
        async for piece in pieces:
            if not identify().user:
                raise HttpError(401, "the login has ended")
            yield piece


async def _read_body(request: Request, most: int) -> bytes:
    content = b""
    try:
        async with asyncio.timeout(BODY_S):
            async for piece in request.stream():
                if len(content) + len(piece) > most:
                    raise HttpError(413, f"the body has more than {most} bytes")
                content += piece
    except (TimeoutError, ClientDisconnect) as error:
        raise HttpError(408, f"the body did not arrive within {BODY_S:.0f} s") from error
    return content


def _build_response(answer: object, status: int = 200) -> Response:
    reply = answer if isinstance(answer, Reply) else Reply(msgspec.json.encode(answer), status=status)
    headers = {**_HEADERS, "content-type": reply.content_type}
    if reply.status == 401:
        headers["www-authenticate"] = "Bearer"
    if isinstance(reply.content, bytes):
        return Response(reply.content, reply.status, headers)
    return _Pieces(reply.content, reply.status, headers)


class _Pieces(StreamingResponse):
    """Closes its generator also when the client leaves. After an error the client never gets the answer's end."""

    body_iterator: AsyncGenerator[bytes]

    async def stream_response(self, send: Send) -> None:
        try:
            async with aclosing(self.body_iterator):
                await super().stream_response(send)
        except HttpError as error:
            log.warning("an answer of the admin HTTP breaks off: %s", error)


async def _stream_metrics(metrics: Iterable[Metric]) -> AsyncGenerator[bytes]:
    """The page in pieces, between which Node does its other work. Ten thousand groups make 100,000 lines."""
    text = ""
    for piece in render_in_chunks(metrics):
        text += piece
        if len(text) >= SENT:
            yield text.encode()
            text = ""
            await wait_for_time_slice()
    yield text.encode()

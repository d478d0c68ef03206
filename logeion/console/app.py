"""The node's admin HTTP as an ASGI application. Every route passes the guard, and every answer has the same headers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

import msgspec
from starlette import routing
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse

from logeion.console.time_slices import next_turn

from .access import Guard, Need
from .files import inline_script
from .metrics import CONTENT_TYPE, pieces
from .routes import Call, HttpError, Reply, Route
from .view import Metric, View

Measure = Callable[[], Awaitable[list[Metric]]]

# Text is sent in parts of this size.
SENT = 65_536
BODY_MAX = 65_536
BODY_S = 10.0
TOKEN_HINT = "send the header 'Authorization: Bearer TOKEN'; the token is in admin.token in a node's data directory"

_POLICY = (
    f"default-src 'none'; script-src 'self' '{inline_script()}'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; "
    "trusted-types 'none'"
)
_HEADERS = {
    "cache-control": "no-store",
    "content-security-policy": _POLICY,
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}


def console(
    view: View, guard: Guard | None = None, more: Iterable[Route] = (), measured: Measure | None = None
) -> Starlette:
    """The application, with the routes ``more`` and these:

    - ``/livez``: answers as long as the event loop runs.
    - ``/readyz``: 200 if clients can be served, else 503 with the reasons.
    - ``/api/actors``: all actors of this host.
    - ``/api/cluster``: the nodes, and the partitions with problems.
    - ``/api/access``: what the request's token allows.
    - ``/metrics``: the metrics of this node, with the names of Kafka's JMX exporter, and those of ``measured``.
    - ``/metrics/cluster``: the metrics of the whole cluster, with the names of kafka_exporter. One node is enough to
      scrape them from.
    """
    rules = guard or Guard()
    routes = [*_routes_of(view, measured), *more]

    async def access(request: Request) -> Response:
        needs = (Need.READ, Need.RECORDS, Need.WRITE)
        allowed = {need.value: not rules.refusal(need, request.headers) for need in needs}
        valid = not msgspec.structs.replace(rules, private=True).refusal(Need.READ, request.headers)
        return _response({**allowed, "token": valid})

    async def readyz(request: Request) -> Response:
        reasons = view.unready()
        # The reasons name topics.
        shown = [] if rules.refusal(Need.MONITOR, request.headers) else reasons
        return _response({"ready": not reasons, "node": view.node, "reasons": shown}, 503 if reasons else 200)

    async def not_found(request: Request, error: Exception) -> Response:
        paths = sorted({route.path for route in served if "." not in route.path})
        return _response({"error": f"there is nothing at {request.scope['path']}", "try": paths}, 404)

    async def not_allowed(request: Request, error: Exception) -> Response:
        methods = " and ".join(_method(route) for route in routes if route.path == request.scope["path"]) or "GET"
        return _response({"error": f"{request.method} is not possible here, only {methods}"}, 405)

    served = [routing.Route("/api/access", access), routing.Route("/readyz", readyz)]
    served += (_guarded(route, rules) for route in routes)
    return Starlette(routes=served, exception_handlers={404: not_found, 405: not_allowed})


def _routes_of(view: View, measured: Measure | None) -> list[Route]:
    async def livez(call: Call) -> object:
        return {"alive": True, "node": view.node}

    async def actors(call: Call) -> object:
        return view.actors()

    async def cluster(call: Call) -> object:
        return view.cluster()

    async def metrics(call: Call) -> Reply:
        asked = await measured() if measured is not None else []
        await next_turn()
        return Reply(_in_turns([*view.metrics(), *asked]), CONTENT_TYPE)

    async def cluster_metrics(call: Call) -> Reply:
        offsets = await view.offset_metrics()
        await next_turn()
        return Reply(_in_turns([*view.cluster_metrics(), *offsets]), CONTENT_TYPE)

    return [
        Route("/livez", Need.NOTHING, livez),
        Route("/api/actors", Need.MONITOR, actors),
        Route("/api/cluster", Need.MONITOR, cluster),
        Route("/metrics", Need.MONITOR, metrics),
        Route("/metrics/cluster", Need.MONITOR, cluster_metrics),
    ]


def _method(route: Route) -> str:
    return "POST" if route.need is Need.WRITE else "GET"


def _guarded(route: Route, guard: Guard) -> routing.Route:
    async def endpoint(request: Request) -> Response:
        try:
            refusal = guard.refusal(route.need, request.headers)
            if refusal:
                raise HttpError(401, refusal, TOKEN_HINT)
            content = await _body(request) if route.need is Need.WRITE else b""
            await next_turn()
            return _response(await route.answer(Call(request.query_params, content)))
        except HttpError as error:
            return _response({"error": str(error), "hint": error.hint}, error.status)

    return routing.Route(route.path, endpoint, methods=[_method(route)])


async def _body(request: Request) -> bytes:
    content = b""
    try:
        async with asyncio.timeout(BODY_S):
            async for piece in request.stream():
                if len(content) + len(piece) > BODY_MAX:
                    raise HttpError(413, f"the body has more than {BODY_MAX} bytes")
                content += piece
    except (TimeoutError, ClientDisconnect) as error:
        raise HttpError(408, f"the body did not arrive within {BODY_S:.0f} s") from error
    return content


def _response(answer: object, status: int = 200) -> Response:
    reply = answer if isinstance(answer, Reply) else Reply(msgspec.json.encode(answer), status=status)
    headers = {**_HEADERS, "content-type": reply.content_type}
    if reply.status == 401:
        headers["www-authenticate"] = "Bearer"
    if isinstance(reply.content, bytes):
        return Response(reply.content, reply.status, headers)
    return StreamingResponse(reply.content, reply.status, headers)


async def _in_turns(metrics: Iterable[Metric]) -> AsyncIterator[bytes]:
    """The page in pieces, between which Node does its other work. Ten thousand groups make 100,000 lines."""
    text = ""
    for piece in pieces(metrics):
        text += piece
        if len(text) >= SENT:
            yield text.encode()
            text = ""
            await next_turn()
    yield text.encode()

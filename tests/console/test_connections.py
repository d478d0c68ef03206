"""Clients that neither ask nor read do not block the admin port."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from starlette.applications import Starlette
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from logeion.actors.lanes.tls import admin_http_ssl_context
from logeion.actors.node.http import connections
from logeion.actors.node.http import routes as http_routes
from logeion.actors.node.http.server import AdminPort
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import HttpSection
from tests.actors.lanes.lane_table_world import until
from tests.harness.secured import Secrets

Send = Callable[[bytes], Awaitable[asyncio.StreamReader]]
GET = b"GET /%s HTTP/1.1\r\nHost: localhost\r\n\r\n"
STALLS = {"silent": b"", "half a head": b"GET / HT", "one request": GET % b"", "reads nothing": GET % b"endless"}
pytestmark = [pytest.mark.asyncio, pytest.mark.parametrize("tls", [False, True])]


@contextlib.asynccontextmanager
async def admin_port(folder: Path, tls: bool, **limits: float) -> AsyncIterator[tuple[Send, Any, asyncio.Event]]:
    """A function that opens a connection and sends bytes; the port's state; the event that lets /slow answer."""
    files, go = Secrets(folder), asyncio.Event()

    async def slow(_: object) -> Response:
        await go.wait()
        return Response()

    async def pieces() -> AsyncIterator[bytes]:
        while True:
            yield bytes(1_000_000)
            await asyncio.sleep(0)

    async def endless(_: object) -> Response:
        return StreamingResponse(pieces())

    async def send(data: bytes) -> asyncio.StreamReader:
        reader, writer = await asyncio.open_connection("127.0.0.1", port.port, ssl=files.context() if tls else None)
        stack.callback(lambda: writer.transport.abort())
        writer.write(data)
        return reader

    app = Starlette(routes=[Route("/", Response()), Route("/slow", slow), Route("/endless", endless)])
    config = Config(http=HttpSection(cert_file=f"{folder}/node.pem", key_file=f"{folder}/node.key"))
    port = AdminPort(["127.0.0.1"], 0, admin_http_ssl_context(config) if tls else None)
    with pytest.MonkeyPatch.context() as patch, contextlib.closing(port):
        patch.setattr(http_routes, "build_application", lambda *_: app)
        for name, value in limits.items():
            patch.setattr(connections, name, value)
        await port.serve(SimpleNamespace(config=config), None)
        state = port._server.server_state
        with contextlib.ExitStack() as stack:
            yield send, state, go
        await until(lambda: not state.connections and not state.tasks)


@pytest.mark.second_tier
@pytest.mark.parametrize("stall", STALLS)
async def test_a_stalled_connection_gives_way_but_a_request_in_work_stays(
    tmp_path: Path, tls: bool, stall: str
) -> None:
    async with admin_port(tmp_path, tls, CONNECTIONS_MAX=4) as (send, state, go):
        patient = await send(GET % b"slow")
        await until(lambda: state.tasks)
        for _ in range(8):
            reader = await send(STALLS[stall])
            if STALLS[stall].endswith(b"\n"):
                assert b"200" in await reader.readline()
            await until(lambda: sum(not connection._is_waiting_for_client() for connection in state.connections) == 1)
        assert b"200" in await (await send(GET % b"")).readline() and len(state.connections) <= 4
        go.set()
        assert b"200" in await patient.readline()


@pytest.mark.second_tier
async def test_stalled_connections_end_by_themselves(tmp_path: Path, tls: bool) -> None:
    async with admin_port(tmp_path, tls, IDLE_S=0.3) as (send, state, _):
        readers = [await send(data) for data in STALLS.values()]
        with contextlib.suppress(ConnectionError):
            assert await readers[0].read() == b""
        await until(lambda: not state.connections)

"""Lets the admin HTTP answer under the path that a proxy has put before its routes."""

from __future__ import annotations

from starlette.applications import Starlette
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send


def mount_under_prefix(prefix: str, app: Starlette) -> ASGIApp:
    """The application with each route under ``prefix``, too. A proxy that cuts a prefix may leave a second slash."""
    paths = {route.path for route in app.routes if isinstance(route, Route)}
    before = f"/{prefix.strip('/')}".rstrip("/")
    meant = {before: "/"} | {start + path: path for start in (before, "/", "") for path in paths}

    async def strip_prefix_and_serve(scope: Scope, receive: Receive, send: Send) -> None:
        await app({**scope, "path": meant.get(scope["path"], scope["path"])}, receive, send)

    return strip_prefix_and_serve

"""The application of a node's admin HTTP. Node imports this module at the first connection."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.applications import Starlette

from logeion.console.access import Guard
from logeion.console.app import console
from logeion.console.routes import Route
from logeion.console.steering_routes import steering_routes

from .host_routes import host_routes

if TYPE_CHECKING:
    from .actor import NodeShell


def application(node: NodeShell, guard: Guard) -> Starlette:
    """All routes of this node, behind the guard."""
    routes: list[Route] = []
    routes += steering_routes(node.steering)
    routes += host_routes(node.config)
    return console(node, guard, routes)

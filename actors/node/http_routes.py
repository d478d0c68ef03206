"""The application of a node's admin HTTP. Node imports this module at the first connection."""

from __future__ import annotations

from typing import TYPE_CHECKING

from starlette.applications import Starlette

from logeion.console.access import Guard
from logeion.console.app import console
from logeion.console.routes import Route

if TYPE_CHECKING:
    from .actor import NodeShell


def application(node: NodeShell, guard: Guard) -> Starlette:
    """All routes of this node, behind the guard."""
    routes: list[Route] = []
    return console(node, guard, routes)

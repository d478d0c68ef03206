"""What the connections of a gateway share: the handlers, the limits of all clients together, and counters."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from ...runtime.cluster_view import ClusterView
from .load import Load
from .node_limits import NodeLimits
from .turn_end import TurnEnd

if TYPE_CHECKING:
    from .connection import Connection, Exchange

# async def handle(exchange, request) -> response body (the class that ``APIS`` names); None closes the connection. A
# KafkaError that a handler raises closes the connection too, so handlers catch it where the response has a field for
# the code.
AsyncHandler = Callable[["Exchange", Any], Awaitable[Any]]


class Direct:
    """A handler without a task: ``call(exchange, request)`` ends in ``answer(body)`` or ``drop()``, now or later."""

    def __init__(self, call: Callable[[Exchange, Any], object], in_steps: AsyncHandler) -> None:
        self.call = call
        # The same for a large request. The connection starts its next request when this has returned.
        self.in_steps = in_steps


class Clients:
    """The port's part of the gateway's state."""

    def __init__(self, cluster: ClusterView) -> None:
        self.cluster = cluster
        # By API key; ``dispatch`` makes them.
        self.handlers: dict[int, AsyncHandler | Direct] = {}
        # Is called with each connection that has closed.
        self.on_lost: Callable[[Connection], object] = lambda connection: None
        self.turn_end: TurnEnd = TurnEnd(cluster.loop)
        self.load: Load = Load()
        self.limits: NodeLimits = NodeLimits(cluster)
        # How often a connection has paused for a quota.
        self.throttled: int = 0
        self.failed_logins: dict[str, int] = {listener.label: 0 for listener in cluster.config.listeners.all()}

    def close(self) -> None:
        """Forget the work that waits for a later turn."""
        self.turn_end.close()
        self.limits.close()

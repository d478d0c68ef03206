"""The admin HTTP port. Bound at once, so that its address is known and taken; served from the first connection on.

uvicorn and starlette are imported only then: they cost a tenth of a second, which Kafka clients need not wait for, and
9 MB, which a node without HTTP clients can do without. The first connection waits in the socket's backlog.
"""

from __future__ import annotations

import asyncio
import importlib
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from ...lanes.bind import bind
from ...settings.addresses import format_address
from .tls import HttpsAcceptor

if TYPE_CHECKING:
    import uvicorn

    from logeion.admin_api.access import Guard

    from .connections import HttpConnection
    from .view import NodeView

log: logging.Logger = logging.getLogger(__name__)


class HttpPort:
    """Sockets on all ``addresses`` with one port; ``port`` 0 is any free one.

    Raises ``ConfigError`` that names the address, the ``setting`` of the port and what to do.
    """

    def __init__(
        self, addresses: list[str], port: int, tls: ssl.SSLContext | None = None, setting: str = "http.port"
    ) -> None:
        self._tls = tls
        self._acceptor: HttpsAcceptor | None = None
        self._sockets: list[socket.socket] = bind(addresses, port, setting=setting)
        self._server: uvicorn.Server | None = None

    @property
    def port(self) -> int:
        """The port that all sockets share."""
        return int(self._sockets[0].getsockname()[1])

    @property
    def addresses(self) -> list[str]:
        """``host:port`` of each socket."""
        return [format_address(*bound.getsockname()[:2]) for bound in self._sockets]

    async def start_serving(
        self, application: Callable[..., Awaitable[None]], connection: type[HttpConnection]
    ) -> None:
        """Answer requests from now on, in the running loop."""
        import uvicorn

        from .connections import CONNECTIONS_MAX, IDLE_S

        config = uvicorn.Config(
            application,
            http=connection,
            ws="none",
            loop="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            proxy_headers=False,
            server_header=False,
            date_header=False,
            limit_concurrency=CONNECTIONS_MAX + 1,
            timeout_keep_alive=IDLE_S,
        )
        config.load()
        server = self._server = uvicorn.Server(config)
        server.lifespan = config.lifespan_class(config)
        # Not serve(): its main loop wakes ten times a second for signals and dates, neither of which is wanted here.
        await server.startup(sockets=self._sockets if self._tls is None else [])
        if self._tls is not None:
            state = server.server_state
            self._acceptor = HttpsAcceptor(self._sockets, self._tls, lambda: connection(config, state, {}))

    def close(self) -> None:
        """End all connections and give the sockets back."""
        if self._acceptor is not None:
            self._acceptor.close()
        if self._server is not None:
            for server in self._server.servers:
                server.close()
            for connection in list(self._server.server_state.connections):
                connection.shutdown()
        for bound in self._sockets:
            bound.close()


class AdminPort(HttpPort):
    """The port of the admin HTTP."""

    def defer_until_first_client(self, loop: asyncio.AbstractEventLoop, serve: Callable[[], None]) -> None:
        """Call ``serve`` at the first connection."""

        def on_first_connection() -> None:
            for bound in self._sockets:
                loop.remove_reader(bound)
            serve()

        for bound in self._sockets:
            loop.add_reader(bound, on_first_connection)

    async def serve(self, node: NodeView, guard: Guard) -> None:
        """Answer requests from now on, in the running loop."""
        # A thread does the imports, so that Node's heartbeats go on.
        for module in (f"{__package__}.connections", f"{__package__}.routes"):
            await asyncio.to_thread(importlib.import_module, module)
        from logeion.console.prefix import mount_under_prefix

        from .connections import HttpConnection
        from .routes import build_application

        await self.start_serving(
            mount_under_prefix(node.config.http.prefix, build_application(node, guard)), HttpConnection
        )

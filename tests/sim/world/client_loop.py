"""Runs the product's client in a simulated process: its connections are ports, and its clock is the process's."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import warnings
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from logeion.client import clock
from logeion.client.net import cluster, connection
from logeion.client.net.backoff import Backoff
from tests.sim.world.lanes import BYTES
from tests.sim.world.virtual_loop import AsyncProcess, VirtualLoop

if TYPE_CHECKING:
    from tests.sim.world.network import Port

# For the ``constants`` of a world with such processes. The small buffer saves time, and splits the longer answers.
CLIENT_CONSTANTS = (
    (clock, "now", lambda: asyncio.get_running_loop().time()),
    (cluster, "Backoff", lambda: Backoff(lambda: 0.5)),
    (connection, "SCRATCH", 2048),
    (connection, "register_for_fork", lambda _: None),
)


class _Gone(BaseException):
    """Unwinds the coroutines of a dead process."""


class _Numbered:
    """The client iterates over sets of futures. Their order must not depend on addresses in memory."""

    def __init__(self, *arguments: Any, loop: ClientLoop, **named: Any) -> None:
        self._number = next(loop.numbers)
        super().__init__(*arguments, loop=loop, **named)

    def __hash__(self) -> int:
        return self._number


class _Future(_Numbered, asyncio.Future[Any]):
    pass


class _Task(_Numbered, asyncio.Task[Any]):
    pass


class ClientLoop(VirtualLoop):
    """Connects to addresses such as ``host-2``. The world says who listens there."""

    future_class, task_class = _Future, _Task

    def __init__(self, process: AsyncProcess) -> None:
        super().__init__(process)
        self.numbers = itertools.count()

    async def create_connection(self, factory: Callable[[], Any], host: str, port: int) -> Any:  # type: ignore[override]
        world, number, dialled = self.process.world, int(host.removeprefix("host-")), self.create_future()

        def opened(port: Port) -> None:
            if dialled.done():
                port.close()
            else:
                protocol = factory()
                dialled.set_result((_Transport(port, protocol), protocol))

        def failed() -> None:
            if not dialled.done():
                dialled.set_exception(ConnectionRefusedError(f"nobody listens on {host}"))

        world.network.dial(self.process, lambda: world.a_gateway(number), opened, failed, number)
        return await dialled

    def ended(self) -> None:
        """A coroutine that awaits in a ``finally`` cannot be closed. Nothing that it does now leaves the process."""
        before = asyncio._get_running_loop()
        asyncio._set_running_loop(self)
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", RuntimeWarning)
            while self._tasks:
                _, coroutine = self._tasks.popitem()
                with contextlib.suppress(_Gone, BaseExceptionGroup, Exception):
                    while True:
                        coroutine.throw(_Gone())
        asyncio._set_running_loop(before)


class _Transport(asyncio.Transport):
    """Each write is one whole frame: the client splits only those with large batches."""

    def __init__(self, port: Port, protocol: asyncio.BufferedProtocol) -> None:
        super().__init__()
        self._port, self._protocol = port, protocol
        port.on_message = self._arrived
        port.on_closed = lambda _: port.process.soon(protocol.connection_lost, None)
        protocol.connection_made(self)

    def _arrived(self, port: Port, request: int, message: Any, data: bytes) -> None:
        while data and port.open:
            buffer = memoryview(self._protocol.get_buffer(-1))
            size = min(len(buffer), len(data))
            buffer[:size], data = data[:size], data[size:]
            self._protocol.buffer_updated(size)

    def write(self, data: Any) -> None:
        self._port.tell(BYTES, bytes(data))

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Nothing is buffered."""

    def is_closing(self) -> bool:
        return not self._port.open

    def abort(self) -> None:
        self._port.close()

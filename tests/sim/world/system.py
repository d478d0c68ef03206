"""The system that a simulated process runs on: the product's shells get this one in place of the real one."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from logeion.actors.lanes.cluster_port import CONNECT_S
from logeion.actors.lanes.lane import Lane, LaneClosed, LaneTimeout, OnClosed, OnLane, OnMessage
from logeion.actors.lanes.multiplexer import HELLO_S
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import NodeSection
from logeion.tiering.stores import ObjectStore
from tests.sim.world.bucket import SimStore
from tests.sim.world.lanes import SimLane, SimListener, SimStream
from tests.sim.world.virtual_loop import AsyncProcess, Exited

if TYPE_CHECKING:
    from tests.sim.world.hosts import Host
    from tests.sim.world.network import Port
    from tests.sim.world.process import Process

LOOK_AGAIN_S = 0.01
# How long a handshake with another host may take.
HANDSHAKE_S = 5.0


class SimSystem(System):
    """What it has to offer is the process's own: its loop, its files, its host's clock, and the world's chance."""

    stream = SimStream  # type: ignore[assignment]

    def __init__(self, process: AsyncProcess) -> None:
        # A leader must know whether its node has several gateways.
        super().__init__(process.loop, Config(node=NodeSection(gateways=process.world.settings.gateways)))
        assert process.on is not None and process.files is not None
        self.process = process
        self.on: Host = process.on
        self.files = process.files
        self.chance = process.engine.random
        # Syncs by a thread take their time while the process goes on: more can happen meanwhile.
        self.waits_for_disk = self.chance.random() < 0.5

    def cluster_secret(self) -> bytes:
        return b""

    def now_ms(self) -> int:
        return self.on.now_ms()

    def new_id(self) -> str:
        return self.process.world.fresh_id()

    def run_as_actor(self, callback: Callable[[], None]) -> None:
        self.process.run(callback)

    def supervisor_id(self) -> str:
        return str(self.on.tree)

    def process_activity(self, pid: int) -> tuple[str, int]:
        """Whoever runs in the simulator answers; whoever does not is stopped, or waits for a CPU or a hung disk."""
        process = self.on.process_with(pid) if self.process.world.settings.starves else None
        if process is not None and not process.frozen:
            return "R" if process.starved else "S", process.ticks
        return "D" if self.on.hang_s else "T", 0

    def set_process_title(self, title: str) -> None:
        """Nobody lists the processes of a simulated host."""

    def exit(self, status: int) -> NoReturn:
        raise Exited(status)

    def create_executor(self, most: int, name: str) -> Executor:
        return SimThreads(self.process, most)

    def suspend(self) -> bool:
        self.process.suspended = True
        return True

    def resume(self, first: Callable[[], object]) -> None:
        self.process.end_suspension(first)

    def open_object_store(self) -> ObjectStore:
        return SimStore(self.process.world.bucket, self.process)  # type: ignore[attr-defined]

    # Lanes

    def listen(self, path: Path, on_lane: OnLane) -> SimListener:
        return SimListener(self.process, path, on_lane)

    async def dial(self, path: Path, *, on_message: OnMessage | None = None, on_closed: OnClosed | None = None) -> Lane:
        on, name = self.on, path.stem
        return await self._reach(lambda: on.listening(name), on.number, on_message, on_closed)

    async def dial_host(
        self,
        host: str,
        port: int,
        target: str,
        *,
        on_message: OnMessage | None = None,
        on_closed: OnClosed | None = None,
    ) -> Lane:
        there = self.process.world.host_at(host)
        if (self.process.host, there.number) in self.process.world.network.stale:
            raise OSError(f"no route to the old address of {host}")
        until = self.loop.time() + HANDSHAKE_S
        while (node := there.processes.get("node")) is not None and node.frozen:
            # Its Node has the port, and says nothing.
            if self.loop.time() >= until:
                raise LaneTimeout(f"{target} on {host}: no handshake in time")
            await asyncio.sleep(LOOK_AGAIN_S)
        return await self._reach(lambda: there.reached(target), there.number, on_message, on_closed)

    async def has_remote_process_ended(self, host: str, port: int, target: str) -> bool:
        process, there = self.process, self.process.world.host_at(host)
        network, engine = process.world.network, process.engine
        answered: asyncio.Future[bool] = self.loop.create_future()
        until = engine.time + HANDSHAKE_S

        def answer(ended: bool | Exception) -> None:
            if answered.done():
                return
            if isinstance(ended, Exception):
                answered.set_exception(ended)
            else:
                answered.set_result(ended)

        def look() -> None:
            node = there.processes.get("node")
            if engine.time >= until:
                process.run(answer, LaneTimeout(f"{target} on {host}: no handshake in time"))
            elif (process.host, there.number) in network.rejected:
                process.run(answer, ConnectionRefusedError(f"the way to host {there.number} refuses"))
            elif there.number != process.host and not network.connects(process.host, there.number):
                engine.after(0.1, look)
            elif (silent := network.closed.get((process.host, there.number))) is not None:
                error = TimeoutError() if silent else ConnectionRefusedError(f"a firewall of {host} refuses")
                process.later(CONNECT_S if silent else 0.0, answer, error)
            elif node is None or not there.serves_hosts:
                process.run(answer, ConnectionRefusedError(f"host {there.number} refuses"))
            elif node.frozen:
                engine.after(LOOK_AGAIN_S, look)
            else:
                process.run(answer, there.listening(target) is None)

        engine.after(network.delay() * 2, look)
        return await answered

    async def can_reach_host(self, host: str, port: int) -> bool:
        network, way = self.process.world.network, (self.process.host, self.process.world.host_at(host).number)
        return network.connects(*way) and not network.closed.get(way)

    async def _reach(
        self,
        find: Callable[[], Process | None],
        host: int,
        on_message: OnMessage | None,
        on_closed: OnClosed | None,
    ) -> SimLane:
        process = self.process
        opened: asyncio.Future[SimLane] = self.loop.create_future()
        # What comes right after the peer's Hello.
        early: list[tuple[Port, int, Any, bytes]] = []

        def failed() -> None:
            if not opened.done():
                opened.set_exception(ConnectionRefusedError(f"nobody listens on host {host}"))

        def greeted(port: Port, until: float) -> None:
            """Whoever is stopped lets itself be dialled, but says nothing."""
            if opened.done():
                port.close()
            elif not port.open or process.now > until:
                port.close()
                opened.set_exception(LaneClosed("no Hello"))
            elif port.other.frozen or (port.other.container.waits and port.other.on.hang_s):
                port.on_message = lambda *message: early.append(message)
                process.later(LOOK_AGAIN_S, greeted, port, until)
            else:
                lane = SimLane(process, port)
                if on_message is not None:
                    lane.on_message = on_message
                lane.on_closed = on_closed
                opened.set_result(lane)
                for message in early:
                    port.on_message(*message)

        process.world.network.dial(process, find, lambda port: greeted(port, process.now + HELLO_S), failed, host)
        return await opened


class SimThreads(Executor):
    """Up to ``most`` threads of a process. A call takes as long as a sync, and the process goes on meanwhile.

    The call runs in one step, at the end of that time or earlier. So a sync may miss what is written while it lasts.
    """

    def __init__(self, process: AsyncProcess, most: int) -> None:
        self._process = process
        self._most = most
        self._waiting: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        # What is left to do for each call that has a thread.
        self._running: dict[Future[Any], Callable[[], None]] = {}

    def submit(self, work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self._waiting.append((future, partial(work, *arguments, **named)))
        self._next()
        return future

    def _next(self) -> None:
        process, chance = self._process, self._process.engine.random
        while self._waiting and len(self._running) < self._most:
            future, work = self._waiting.popleft()
            if future.set_running_or_notify_cancel():
                self._running[future] = partial(self._work, future, work)
                seconds = process.world.disk_time(process)
                if chance.random() < 0.5 and not process.on.hang_s:
                    process.later(seconds * chance.random() ** 2, self._advance, future)
                process.later(seconds, self._finish, future)

    def _advance(self, future: Future[Any]) -> None:
        if future in self._running:
            self._running.pop(future)()

    def _finish(self, future: Future[Any]) -> None:
        while future in self._running:
            self._advance(future)
        self._next()

    def _work(self, future: Future[Any], work: Callable[[], Any]) -> None:
        engine = self._process.engine
        engine.in_thread = True
        try:
            self._running[future] = partial(future.set_result, work())
        except Exception as error:  # whatever it is: the loop hears of it
            self._running[future] = partial(future.set_exception, error)
        finally:
            engine.in_thread = False

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """What is under way comes to its end; with ``wait`` it does so now."""
        if cancel_futures:
            self._waiting.clear()
        while wait and self._running:
            self._finish(next(iter(self._running)))

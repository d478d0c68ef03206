"""Two processes in one, each with its lane table, and actors that answer."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

from logeion.actors.lanes import frames
from logeion.actors.lanes import lane as lanes
from logeion.actors.lanes.lane_table import LaneTable
from logeion.actors.lanes.stream import Frame
from logeion.actors.messages import AnyMessage, Done, Hello, Ping, Pong, StateChanged
from tests.harness import async_polling, waiting_clock


def hello(name: str) -> Hello:
    return Hello(actor=name, kind="test", node=1, pid=os.getpid())


until = partial(async_polling.until, seconds=10)


class Actor:
    """Answers Ping with Pong, echoes the size of a payload, answers Done and closes, and never answers the rest."""

    def __init__(self, name: str, lane_table: LaneTable, run_dir: Path, **how: Any) -> None:
        self.name = name
        self.path = lanes.socket_path(run_dir, name)
        self.lanes: list[lanes.Lane] = []
        self.unanswered: list[tuple[lanes.Lane, int]] = []
        self.closed: list[str] = []
        self.listener = lane_table.listen(self.path, self._on_lane, hello=hello(name), **how)

    def _on_lane(self, lane: lanes.Lane) -> None:
        self.lanes.append(lane)
        lane.on_message = self._on_message
        lane.on_closed = lambda _, reason: self.closed.append(reason)

    def _on_message(self, lane: lanes.Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if isinstance(message, Ping):
            lane.reply(request, Pong())
        elif isinstance(message, Done):
            lane.reply(request, Done(), [bytes(3_000_000)])
            lane.close("that was the last word")
        elif isinstance(message, StateChanged) and message.state == "size":
            lane.reply(request, StateChanged(state=str(len(frame.view))))
        else:
            self.unanswered.append((lane, request))


class World:
    """Two processes in one: ``near`` dials, ``far`` has actors."""

    def __init__(self, run_dir: Path) -> None:
        loop = asyncio.get_running_loop()
        self.run_dir = run_dir
        self.near = LaneTable(loop, lanes.socket_path(run_dir, "near"))
        self.far = LaneTable(loop, lanes.socket_path(run_dir, "far"))

    def actor(self, name: str, **how: Any) -> Actor:
        return Actor(name, self.far, self.run_dir, **how)

    async def dial(self, name: str, **how: Any) -> lanes.Lane:
        return await self.near.dial(lanes.socket_path(self.run_dir, name), hello=hello("near/1"), **how)

    @property
    def connections(self) -> int:
        return len(self.near._multiplexers)


SECRET = b"0123456789abcdef"

Body = Callable[[World], Awaitable[None]]


def run_by(runner: Callable[..., None]) -> Callable[[Callable[..., Awaitable[None]]], Callable[[Path], None]]:
    """Make a test of a coroutine: ``runner`` gets a new folder and the coroutine."""

    def decorate(body: Callable[..., Awaitable[None]]) -> Callable[[Path], None]:
        # Not a lambda: a mark would take that for its argument.
        def test(tmp_path: Path) -> None:
            runner(tmp_path, body)

        return test

    return decorate


def run(folder: Path, body: Body, limit_s: float = 20) -> None:
    """Run the test between two processes; neither a file nor a descriptor is left."""

    async def bounded() -> None:
        before = len(os.listdir("/proc/self/fd"))
        world = World(folder)
        try:
            await asyncio.wait_for(body(world), limit_s)
        finally:
            world.near.close()
            world.far.close()
        assert [path.name for path in folder.iterdir()] == []
        await until(lambda: len(os.listdir("/proc/self/fd")) <= before)

    before = lanes._myself
    lanes.set_process_hello(hello("plain/1"))
    try:
        waiting_clock.run(bounded(), limit_s + 20)
    finally:
        lanes._myself = before


def said(lane: int, message: Any, request: int = 0) -> bytes:
    return frames.encode_frame(lane << 32 | request, message, ())[0][0]  # type: ignore[return-value]


RAW = Hello(actor="raw", kind="test", node=1, pid=1, to="partition", process="raw.sock")

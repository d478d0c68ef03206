"""Logs that share their syncs, on a disk in memory, with an event loop and threads that go on when the test says so."""

from __future__ import annotations

import itertools
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any

from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import NodeSection
from logeion.actors.storage.shared_syncs import SharedSyncs
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.log import Log
from logeion.wire.errors import StorageError
from tests.log.disk import MemoryDisk
from tests.log.world import append, open_log


class Loop:
    """Callbacks and a clock that stands."""

    def __init__(self) -> None:
        self.now = 0.0
        self._timers: list[tuple[float, Callable[..., object], tuple[Any, ...]]] = []
        self._ready: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()

    def time(self) -> float:
        return self.now

    def call_soon(self, callback: Callable[..., object], *arguments: Any) -> None:
        self._ready.append((callback, arguments))

    call_soon_threadsafe = call_soon

    def call_at(self, when: float, callback: Callable[..., object], *arguments: Any) -> None:
        self._timers.append((when, callback, arguments))

    def pass_time(self, seconds: float) -> None:
        """Only here do timers run."""
        self.now += seconds
        timers, self._timers = self._timers, []
        for when, callback, arguments in timers:
            if when <= self.now:
                callback(*arguments)
            else:
                self.call_at(when, callback, *arguments)
        self.run()

    def run(self) -> None:
        """Until nothing is left to do."""
        while self._ready:
            callback, arguments = self._ready.popleft()
            callback(*arguments)


class Threads(Executor):
    """What they are given waits until ``work``."""

    def __init__(self) -> None:
        self.given: deque[tuple[Future[Any], Callable[[], Any]]] = deque()

    def submit(self, work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self.given.append((future, lambda: work(*arguments, **named)))
        return future

    def work(self) -> None:
        while self.given:
            future, work = self.given.popleft()
            future.set_result(work())

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self.work()


class System:
    """What the syncs need of a system."""

    waits_for_disk = True
    config = Config(node=NodeSection(workers=1))

    def __init__(self, disk: MemoryDisk) -> None:
        self.loop = Loop()
        self.files = disk
        self.pool = Threads()
        self._ids = itertools.count()

    def new_id(self) -> str:
        return f"{self.files.steps}-{next(self._ids)}"

    def create_executor(self, most: int, name: str) -> Executor:
        return self.pool


class Served:
    """One log, and what its actor was told."""

    def __init__(self, world: SyncWorld, number: int, flush: str = "ack", **changes: Any) -> None:
        self.directory = f"/data/orders-{number}"
        self.log: Log = open_log(world.disk, Path(self.directory), flush=flush, **changes)
        self.log.become_leader(self.log.leader_epoch + 1)
        self.ends: list[int] = []
        self.errors: list[StorageError] = []
        self.syncer = LogSyncer(
            self.log,
            world.system,  # type: ignore[arg-type]
            done=self.ends.append,
            fatal=self.errors.append,
            syncs=world.syncs,
        )

    def produce(self, value: bytes = b"v") -> None:
        append(self.log, value)
        self.syncer.sync(1, len(value))


class SyncWorld:
    """``busy``: some actor of the loop has work to do."""

    def __init__(self, disk: MemoryDisk | None = None) -> None:
        self.disk = disk or MemoryDisk()
        self.busy = True
        self.system = System(self.disk)
        self.syncs = SharedSyncs(self.system, others_busy=lambda: self.busy)  # type: ignore[arg-type]

    def serve(self, count: int) -> list[Served]:
        return [Served(self, number) for number in range(count)]

    def go_on(self) -> None:
        """Until loop and threads have nothing left to do."""
        self.system.loop.run()
        while self.system.pool.given:
            self.system.pool.work()
            self.system.loop.run()

    def synced(self, since: int) -> list[str]:
        """What was synced since that step of the disk."""
        return [what for what in self.disk.trace[since:] if what.startswith("sync")]

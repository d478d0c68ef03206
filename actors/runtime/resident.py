"""A resident: one actor inside a worker, with a loop, files, threads and lanes of its own.

A resident that crashes is treated as the kernel treats a process: none of its code runs any more, its lanes close at
once, and its files are closed. The files are closed only after the resident's last thread has returned: until then
their numbers must not go to another resident's files.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import partial
from typing import NoReturn

from ..lanes.lane_table import LaneTable
from ..messages.exit_codes import EXIT_CRASH
from ..run_time import DISK
from ..settings.config import Config
from .files.own_files import OwnFiles
from .loop.actor_exit import ActorExit
from .loop.actor_loop import ActorLoop
from .loop.pacer import Pacer
from .loop.shared_threads import SharedThreads
from .shell import Shell
from .specs import ActorSpec
from .system import System

log: logging.Logger = logging.getLogger(__name__)

# The exit status of a resident that was killed, as of a process after SIGKILL.
KILLED = -9
# How long a disk job, or a thread of an actor that has ended, may take, unless the process waits for a disk.
HUNG_S = 30.0


class ResidentSystem(System):
    """A resident's share of the process: files, threads and lanes, which can all be taken away."""

    def __init__(self, loop: ActorLoop, config: Config, pool: ThreadPoolExecutor, lane_table: LaneTable | None) -> None:
        super().__init__(loop, config, lane_table)
        self.files: OwnFiles = OwnFiles()
        self.files.data_dir = config.node.data_dir
        self._actor_loop = loop
        self._process = loop.process
        self._pool = pool
        self._threads: list[SharedThreads] = []

    def create_executor(self, most: int, name: str) -> Executor:
        share = SharedThreads(self._pool, most)
        self._threads.append(share)
        return share

    def suspend(self) -> bool:
        self._actor_loop.suspend(partial(self._job_is_alive, self.loop.time()))
        return True

    def _job_is_alive(self, began: float) -> bool:
        return self.loop.time() < began + HUNG_S or DISK in self.process_activity(os.getpid())[0]

    def resume(self, first: Callable[[], object]) -> None:
        self._actor_loop.end_suspension(first)

    def exit(self, status: int) -> NoReturn:
        raise ActorExit(status)

    def release_resources(self, abandon: Callable[[Callable[[], None]], None], done: Callable[[], None]) -> None:
        """Close all that the resident has open; ``done`` is called once nothing uses its files any more.

        ``abandon`` is the resident's ``Shell.drain_after_crash``.
        """
        if self.lane_table is not None:
            self.lane_table.close_actor_lanes(self.loop)
        running = 1

        def on_pending_work_done() -> None:
            nonlocal running
            running -= 1
            if not running:
                self.files.close_all()
                self.pacer.release_actor_claims(self.loop)
                done()

        for share in self._threads:
            running += not share.cancel_and_notify_when_idle(
                lambda: self._process.call_soon_threadsafe(on_pending_work_done)
            )
        abandon(on_pending_work_done)


class Resident:
    """One start of an actor in a worker.

    ``on_end`` gets the exit status once the actor's threads have returned and its files are closed. ``on_hung`` is
    called if that takes too long.
    """

    def __init__(
        self,
        spec: ActorSpec,
        shell: Callable[[ActorSpec, System], Shell],
        *,
        process: asyncio.AbstractEventLoop,
        pool: ThreadPoolExecutor,
        lane_table: LaneTable | None = None,
        pacer: Pacer,
        on_end: Callable[[Resident, int], None],
        on_hung: Callable[[Resident], None],
    ) -> None:
        self.spec = spec
        self.ending: bool = False
        self._on_end, self._on_hung = on_end, on_hung
        self._make_shell = shell
        self._shell: Shell | None = None
        self.loop: ActorLoop = ActorLoop(  # type: ignore[abstract]  # no actor uses the missing methods
            process, spec.build_hello(), on_exit=self._terminate, on_error=self._on_actor_error
        )
        self.system: ResidentSystem = ResidentSystem(self.loop, Config.decode(spec.config), pool, lane_table)
        self.system.pacer = pacer
        self.loop.call_soon(self._start_shell)

    @property
    def shell(self) -> Shell | None:
        """The actor, from its beginning until it is gone. Other code may only read it."""
        return self._shell

    @property
    def has_served(self) -> bool:
        """Whether the actor has ever served. Until then the actor has promised nothing, and may be killed."""
        return self._shell is not None and self._shell.serves

    def _start_shell(self) -> None:
        self._shell = self._make_shell(self.spec, self.system)
        self._shell.spawn(self._shell.start_and_report())

    def stop(self) -> None:
        """Let the actor finish cleanly."""
        self.loop.enter(self._stop_shell)

    def _stop_shell(self) -> None:
        if self._shell is None:
            self.system.exit(0)
        self._shell.spawn(self._shell.stop_and_exit())

    def move_to_other_worker(self) -> None:
        """See ``Shell.move_to_other_worker``."""
        if self._shell is not None:
            self.loop.enter(self._shell.move_to_other_worker)

    def kill(self) -> None:
        """End the actor at once, as SIGKILL ends a process."""
        self._terminate(KILLED)

    def _on_actor_error(self, error: BaseException) -> None:
        if self._shell is None:
            log.critical("actor ends actor=%s error=%s", self.spec.actor, error, exc_info=error)
            self.system.exit(EXIT_CRASH)
        self._shell.log_error_and_exit(error)

    def _terminate(self, status: int) -> None:
        if not self.ending:
            self.ending = True
            self.loop.end()
            self._start_hang_timer()

            def on_resources_released() -> None:
                self._hang_timer.cancel()
                self.loop.process.call_soon(self._detach)
                self._on_end(self, status)

            self.system.release_resources(
                self._shell.drain_after_crash if self._shell is not None else lambda done: done(), on_resources_released
            )

    def _start_hang_timer(self) -> None:
        self._hang_timer = self.loop.process.call_later(HUNG_S, self._on_hang_timeout)

    def _on_hang_timeout(self) -> None:
        if DISK in self.system.process_activity(os.getpid())[0]:
            self._start_hang_timer()
        else:
            self._on_hung(self)

    def _detach(self) -> None:
        self.loop.scope.detach()
        if (shell := self._shell) is not None:
            self._shell = None
            shell.break_reference_cycles()

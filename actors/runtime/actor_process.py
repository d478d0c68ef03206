"""An actor that is a process: Thespian runs in the main thread, and asyncio with all state in a second.

    Thespian (fork, signals)  -- a pipe -->  asyncio loop: Shell, lanes, timers

SIGTERM stops the actor cleanly. Every other end is a crash, which must be survived anyway.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import os
import resource
import signal
import sys
import threading
from typing import Any

from thespian.actors import ActorAddress

from logeion import host
from logeion.log.disk import loop_guard

from .. import messages as m
from ..lanes.buffers import pool
from ..lanes.cluster_tls import ClusterTls
from ..lanes.lane import set_process_hello, socket_path
from ..lanes.lane_table import LaneTable
from ..messages.exit_codes import EXIT_CRASH
from ..settings.config import Config
from .faults.debug_requests import DebugRequests
from .files import reserve
from .loop.turns import new_loop
from .output.log_format import set_up_logging
from .process.garbage import GarbageCollector
from .process.supervisor_lane import SupervisorEnd
from .process.thespian_traps import restore_fault_signals
from .process.thespian_types import Actor
from .shell import load_shell_class
from .specs import ActorSpec
from .system import System

log: logging.Logger = logging.getLogger(__name__)

SWITCH_INTERVAL_S = 0.0005
DESCRIPTORS = 4_096


def _grow_descriptor_table(any_open: int) -> None:
    """Let the table of descriptors grow now. Once the process has threads, each doubling stops it for milliseconds."""
    with contextlib.suppress(OSError):
        highest = min(DESCRIPTORS, resource.getrlimit(resource.RLIMIT_NOFILE)[0]) - 1
        os.close(fcntl.fcntl(any_open, fcntl.F_DUPFD_CLOEXEC, highest))


class ActorProcess(Actor):
    """The Thespian side of an actor that is a process. It runs the shell of the kind that its spec names."""

    @staticmethod
    def actorSystemCapabilityCheck(capabilities: object, requirements: object) -> bool:
        return True

    def __init__(self, capabilities: object = None, requirements: dict[str, bytes] | None = None) -> None:
        assert requirements is not None
        self._spec = ActorSpec.decode(requirements["spec"])
        self._signals, waker = host.open_wakeup_pipe()
        _grow_descriptor_table(self._signals)
        self._loop = new_loop()
        self._stopping = False
        restore_fault_signals()
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        # The loop reads the signal's number from the pipe. A Python handler runs only when this thread wakes, and it
        # sleeps on if the signal goes to another thread, or comes just before this one falls asleep.
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        signal.signal(signal.SIGTERM, lambda *_: None)
        self._set_process_identity()
        threading.Thread(target=self._run_event_loop, name="loop", daemon=True).start()

    def _set_process_identity(self) -> None:
        """Give the process the spec's identity: in log lines, in its title and on lanes."""
        set_up_logging(Config.decode(self._spec.config).log, self._spec.actor)
        host.set_process_title(self._spec.process_title)
        set_process_hello(self._spec.build_hello())

    def receiveMessage(self, message: Any, sender: ActorAddress) -> None:
        """Ignore Thespian's own messages. The actor gets its messages on lanes."""

    # Loop thread

    def _run_event_loop(self) -> None:
        loop = self._loop
        asyncio.set_event_loop(loop)
        loop.set_exception_handler(self._on_loop_error)
        try:
            supervisor = SupervisorEnd(loop, self._spec.run_dir, self._on_supervisor_message)
            config = Config.decode(self._spec.config)
            pool.limit = config.memory_budget().free_buffer_bytes(reserve.max_worker_count(config))
            path, tls = socket_path(self._spec.run_dir, self._spec.process_socket_name), ClusterTls.from_config(config)
            lane_table = reserve.retry_on_full_disk(config.node.data_dir, lambda: LaneTable(loop, path, tls))
            system = System(loop, config, lane_table)
            self._shell = load_shell_class(self._spec.kind)(self._spec, system, supervisor.send)
            self._shell.debug_requests = DebugRequests(self._shell)
            self._shell.spawn(self._shell.start_and_report())
            loop.add_reader(self._signals, self._on_signals)
            GarbageCollector(loop, serves_clients=self._shell.serves_clients)
            if self._shell.serves_clients:
                loop_guard.forbid_sync_in_thread()
            loop.run_forever()
        except BaseException as error:
            log.critical("actor ends actor=%s error=%s", self._spec.actor, error, exc_info=error)
        os._exit(EXIT_CRASH)

    def _on_supervisor_message(self, message: m.AnyMessage) -> None:
        self._shell.on_supervisor_message(message)

    def _on_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        error = context.get("exception") or RuntimeError(context.get("message"))
        self._shell.log_error_and_exit(error)

    def _on_signals(self) -> None:
        if signal.SIGTERM in os.read(self._signals, 4096) and not self._stopping:
            self._stopping = True
            self._shell.spawn(self._shell.stop_and_exit())

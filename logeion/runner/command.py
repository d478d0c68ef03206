"""The process of ``logeion run``: it starts the runner's tree, starts it anew if it breaks, and stops it.

It has one thread and no asyncio, because all other processes are forked from it.
"""

from __future__ import annotations

import contextlib
import gc
import logging
import os
import select
import signal
import time

from logeion import host
from logeion.actors.kinds import TREE
from logeion.actors.launch.claim import StartError, lock_data_directory
from logeion.actors.launch.command import is_ignored_sighup
from logeion.actors.launch.own_files import clear_run_dir
from logeion.actors.launch.ports import Ports
from logeion.actors.launch.root import Root
from logeion.actors.restarts import Restarts
from logeion.actors.runtime import signals
from logeion.actors.runtime.output import log_format, stdio
from logeion.actors.runtime.process import thespian_traps
from logeion.actors.runtime.process.processes import reap_children
from logeion.actors.runtime.specs import ActorSpec
from logeion.actors.settings.sections import LogSection
from logeion.actors.tree.hangs import Hangs
from logeion.console.jobs import RunnerStatus

from .plan import AGENT, Plan, try_read_json
from .supervisor import RunnerSupervisor

log: logging.Logger = logging.getLogger(__name__)

# The time without a sign of life after which the Supervisor or the Agent counts as hung.
HUNG_S = 10.0


class Runner:
    """One ``logeion run``."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._root = Root(Ports())
        self._stop_signals = 0
        self._wake, self._waker = host.open_wakeup_pipe()

    def run(self) -> None:
        """Return after a signal, or when all instances have finished. Raises ``StartError`` for any other end."""
        plan = Plan.current = self._plan
        stdio.install_nonblocking_stdio()
        Plan.output = os.dup(1)
        held = lock_data_directory(plan.folder, fresh=False)
        for descriptor in (held.tree, plan.output):
            thespian_traps.keep_open_in_children(descriptor)
        log_format.set_up_logging(LogSection(), f"{plan.name}/command")
        logging.getLogger("Thespian").setLevel(logging.WARNING)
        host.become_tree_root()
        thespian_traps.install_workarounds(plan.name)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            if not is_ignored_sighup(number):
                signal.signal(number, self._on_signal)
        signal.set_wakeup_fd(self._waker)
        log.info("runner starts host=%s instances=%d folder=%s", plan.host, plan.limits.instances, plan.folder)
        gc.freeze()
        trees = Restarts(TREE)
        while True:
            try:
                cause = self._start_supervisor() or self._wait_for_tree_exit()
            finally:
                self._root.kill_tree()
            if self._stop_signals or self._all_instances_finished():
                return
            if (pause := trees.on_actor_exit(time.monotonic())) is None:
                raise StartError(
                    f"{trees.format_give_up_reason('the tree of processes')}; last: {cause}", "see the log lines above"
                )
            log.error("tree ended, starting another cause=%s", cause)
            clear_run_dir(plan.run_dir)
            select.select([self._wake], [], [], pause)

    def _on_signal(self, *_: object) -> None:
        self._stop_signals += 1

    def _start_supervisor(self) -> str:
        folder = str(self._plan.folder)
        spec = ActorSpec(actor="supervisor", kind="supervisor", node=0, incarnation=0, data_dir=folder, config=b"")
        return self._root.start(RunnerSupervisor, spec)

    def _wait_for_tree_exit(self) -> str:
        """Wait for the tree's end, and return its cause. One signal asks the tree to end, a second ends the wait."""
        root, poll, asked = self._root, select.poll(), False
        for descriptor in (*root.watch, self._wake):
            poll.register(descriptor, select.POLLIN)
        with contextlib.closing(
            Hangs(self._plan.run_dir, root.supervisor, HUNG_S, poll, time.monotonic(), name=AGENT)
        ) as hangs:
            while self._stop_signals < 2:
                if self._stop_signals and not asked:
                    asked = True
                    log.info("runner stops; a second signal kills the instances")
                    signals.send_signal([root.supervisor], signal.SIGTERM)
                readable = {descriptor for descriptor, _ in poll.poll(hangs.ms_until_next_check(time.monotonic()))}
                with contextlib.suppress(BlockingIOError):
                    os.read(self._wake, 4096)
                reap_children()
                if cause := root.exit_reason() or hangs.check_for_hung_processes(readable, time.monotonic()):
                    return cause
        return ""

    def _all_instances_finished(self) -> bool:
        """Whether all instances have finished. Raises ``StartError`` if the others have failed."""
        status = try_read_json(self._plan.status_file, RunnerStatus)
        if status is None or (status.run, status.state) != (self._plan.run, "stopped"):
            if self._plan.finished_marker_file.exists():
                message = f"all instances have ended, but {self._plan.status_file} cannot be written"
                raise StartError(message, "free some space on that disk")
            return False
        for instance in status.instances:
            if instance.state == "failed":
                raise StartError(f"instance {instance.number}: {instance.last_error}", "see the program's output above")
        return len(status.instances) >= status.wanted

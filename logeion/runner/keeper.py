"""The Keeper: the parent of one instance. It kills the instance's processes before it exits.

It adopts the instance's orphans, so it finds also those that have left their process group. If the Keeper itself is
killed, the Supervisor does that. If both are killed at once, a guard in the instance's process group kills the group.
A daemon that has left the group survives that. On a Mac, where no process adopts orphans, a daemon always survives.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess

from logeion import host
from logeion.actors.runtime import signals
from logeion.actors.runtime.process.processes import kill_descendants, reap_children
from logeion.client import instance

from .plan import UNNOTED, Note, try_write_json
from .process import RunnerActor

# The guard reads a pipe that only the Keeper holds open.
GUARD = ("/bin/sh", "-c", "trap '' HUP INT TERM; read end; kill -s KILL 0")
# What a shell answers for a command that cannot be run.
EXIT_NOT_RUN = 127
# How often a stop looks whether the processes of the instance have ended.
LOOK_S = 0.05


class Keeper(RunnerActor):
    """SIGTERM is passed on to the instance. SIGHUP says that the Supervisor has ended, and kills the instance."""

    def set_up_in_main_thread(self) -> None:
        plan = self.plan
        self._number = number = int(self.spec.actor.partition("/")[2])
        host.signal_on_parent_exit(signal.SIGHUP)
        host.become_tree_root()
        self._guard = subprocess.Popen(GUARD, stdin=subprocess.PIPE, process_group=0)
        own = {
            instance.JOB: plan.name,
            instance.INSTANCE: plan.instance_id(number),
            instance.STATE_DIR: str(plan.state_dir(number)),
            instance.PROGRESS: str(plan.progress_pipe_path(number)),
            instance.BOOTSTRAP: plan.bootstrap,
        }
        try:
            plan.state_dir(number).mkdir(exist_ok=True)
            environment = {**plan.environment, **own}
            self._program = subprocess.Popen(
                plan.command, cwd=plan.directory, stdout=plan.output, env=environment, process_group=self._guard.pid
            )
        except OSError:
            try_write_json(plan.keeper_note_path(number), Note(self.spec.incarnation, 0, EXIT_NOT_RUN))
            raise
        try_write_json(plan.keeper_note_path(number), Note(self.spec.incarnation, self._program.pid))

    def run_main_loop(self) -> None:
        status, stopping, group_asked = None, False, False
        # A wrapper script ends at once by SIGTERM. The processes that it has started get their time all the same.
        while status is None or (stopping and self._group_has_processes()):
            select.select([self.signals], [], [], LOOK_S if stopping else None)
            received = b""
            with contextlib.suppress(BlockingIOError):
                received = os.read(self.signals, 4096)
            status = dict(reap_children()).get(self._program.pid, status)
            if signal.SIGHUP in received:
                break
            if signal.SIGTERM in received and not stopping:
                stopping = True
                if status is None:
                    self._terminate_program()
            if stopping and not group_asked and (self.plan.stops_group or status is not None):
                group_asked = True
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.killpg(self._guard.pid, signal.SIGTERM)
        kill_descendants()
        # An exit code after a SIGTERM does not say that the program's work is done.
        exit_status = -signal.SIGTERM if stopping else status
        noted = try_write_json(
            self.plan.keeper_note_path(self._number), Note(self.spec.incarnation, self._program.pid, exit_status)
        )
        if not noted and exit_status in UNNOTED:
            os._exit(UNNOTED[exit_status])

    def _terminate_program(self) -> None:
        """Sends the program SIGTERM, unless it gets that with its group."""
        with contextlib.suppress(ProcessLookupError):
            if not self.plan.stops_group or os.getpgid(self._program.pid) != self._guard.pid:
                signals.send_signal([self._program.pid], signal.SIGTERM)

    def _group_has_processes(self) -> bool:
        """Whether the instance's process group has more than the guard."""
        for pid in set(host.pids_with_descendants(host.child_pids(os.getpid()))) - {self._guard.pid}:
            with contextlib.suppress(ProcessLookupError):
                if os.getpgid(pid) == self._guard.pid:
                    return True
        return False

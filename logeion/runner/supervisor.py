"""The Supervisor of a runner. It restarts the Agent, and starts Keepers for the Agent as it starts workers for Node."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Sequence

from logeion import host
from logeion.actors.kinds import VITAL
from logeion.actors.restarts import Rule
from logeion.actors.runtime import signals
from logeion.actors.runtime.output.log_format import set_up_logging
from logeion.actors.runtime.process.processes import END_S
from logeion.actors.settings.sections import LogSection
from logeion.actors.tree.supervisor import Child, Supervisor

from .agent import FAREWELL_S, Agent
from .keeper import Keeper
from .plan import AGENT, KEEPER, Plan


class RunnerSupervisor(Supervisor):
    """The Agent stops first: it ends the instances itself, and clears up after them."""

    temporary: Sequence[str] = (KEEPER,)
    stop_order: Sequence[tuple[str, ...]] = ((AGENT,), (KEEPER,))

    def _set_up_process(self) -> dict[str, Rule]:
        plan = Plan.current
        set_up_logging(LogSection(level="warning"), f"{plan.name}/supervisor")
        host.set_process_title(plan.process_title("supervisor"))
        host.become_tree_root()
        self.stop_quiet_s: float = plan.limits.stop_s + FAREWELL_S
        return {AGENT: VITAL}

    def _actor_class_for(self, kind: str) -> type:
        return Agent if kind == AGENT else Keeper

    def _exited(self, child: Child) -> None:
        """A Keeper that was killed leaves its instance to this process. That must end before the next one starts."""
        deadline = time.monotonic() + END_S
        ours = {known.pid for known in self._children.values()}
        while (orphans := set(host.child_pids(os.getpid())) - ours) and time.monotonic() < deadline:
            signals.send_signal(host.pids_with_descendants(orphans), signal.SIGKILL)
            time.sleep(0.002)
            for pid in orphans:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(pid, os.WNOHANG)
        super()._exited(child)

"""A command's hold on its tree: it starts Thespian's admin and the Supervisor, sees their ends, and kills them all.

The command of a node and the runner of a program each have one.
"""

from __future__ import annotations

import os
import select
from typing import Any

from logeion import host
from logeion.wire.errors import ConfigError

from ..lanes.lane import socket_path
from ..runtime.process.processes import kill_descendants, reap_children
from ..runtime.process.supervisor_lane import LIFE
from ..runtime.process.thespian_traps import close_system_transport
from ..runtime.specs import ActorSpec
from .ports import Ports

THESPIAN_ADDRESS = "127.0.0.1"
CREATE_S = 5.0


class Root:
    """The two processes at the root of one tree after the other."""

    def __init__(self, ports: Ports) -> None:
        self.supervisor: int = 0
        self.admin: int = 0
        # Descriptors that become readable when one of the two ends, each with the words for that.
        self.watch: dict[int, str] = {}
        self._ports = ports
        self._system: Any = None

    def start(self, kind: type, spec: ActorSpec) -> str:
        """Start the admin, and a Supervisor of this class. Returns the cause if that failed, else an empty text."""
        from thespian.actors import ActorSystem, ActorSystemException

        from ..runtime.process import seal

        seal.install_authentication(os.urandom(32), THESPIAN_ADDRESS)
        known = set(host.child_pids(os.getpid()))
        try:
            self._system = ActorSystem(
                "multiprocTCPBase",
                {"Admin Port": self._ports.reserve_any_port(THESPIAN_ADDRESS, "--port")},
                logDefs={"version": 1},
                transientUnique=True,
            )
            supervisor = self._system.createActor(kind, targetActorRequirements={"spec": spec.encode()})
            self.supervisor = self._system.ask(supervisor, "start", CREATE_S) or 0
        except (ActorSystemException, ConfigError, OSError) as error:
            return f"Thespian did not start: {error}"
        if not self.supervisor:
            return f"the supervisor did not answer within {CREATE_S:.0f} s"
        # The command sends no more messages through Thespian: signals stop the tree.
        close_system_transport(self._system)
        self._system = None
        reap_children()
        admins = [pid for pid in host.child_pids(os.getpid()) if pid not in known]
        if len(admins) != 1:
            return f"expected one Thespian admin, found {len(admins)}"
        self.admin = admins[0]
        causes = {self.admin: "Thespian's admin ended", self.supervisor: "the supervisor ended"}
        try:
            ends = host.watch_process_exits(tuple(causes), socket_path(spec.run_dir, LIFE))
            self.watch = {descriptor: causes[pid] for descriptor, pid in ends.items()}
        except ProcessLookupError:
            return "the supervisor ended as soon as it had started"
        return ""

    def exit_reason(self) -> str:
        """Why the tree is broken: its admin or its Supervisor has ended. Empty while both run."""
        readable = select.select(list(self.watch), [], [], 0)[0]
        return self.watch[readable[0]] if readable else ""

    def kill_tree(self) -> None:
        """End every process below this one, however deep, and wait for them."""
        kill_descendants()
        for descriptor in self.watch:
            os.close(descriptor)
        self.watch.clear()
        if self._system is not None:
            close_system_transport(self._system)
            self._system = None

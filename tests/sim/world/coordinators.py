"""A Coordinator's or group index's process, and the leader that it stands on."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NoReturn

from logeion.actors import messages as m
from logeion.actors.coordinator.actor import CoordinatorShell
from logeion.actors.group_index.actor import IndexShell
from logeion.actors.runtime.companion import CompanionShell
from tests.sim.world.replicas import PartitionProcess
from tests.sim.world.shells import ShellProcess
from tests.sim.world.system import SimSystem

if TYPE_CHECKING:
    from logeion.actors.runtime.shell import Shell
    from tests.sim.world.lanes import SimLane
    from tests.sim.world.network import Port


class _Observed(CompanionShell):
    process: CoordinatorProcess

    def on_leader_lost(self, reason: str, *more: object) -> NoReturn:
        self.process.world.note(f"{self.process.name} ends: {reason}")
        super().on_leader_lost(reason, *more)


class _Coordinator(_Observed, CoordinatorShell):
    pass


class _Index(_Observed, IndexShell):
    pass


class CoordinatorProcess(ShellProcess):
    """Of one group, or of the index of all groups."""

    def make_shell(self) -> Shell:
        shell = (_Index if self.spec.kind == "index" else _Coordinator)(self.spec, SimSystem(self))
        shell.process = self
        return shell

    def began(self) -> None:
        self.world.note(f"{self.name} serves in epoch {self.spec.epoch}")

    def partition_port(self) -> Port | None:
        """Its end of the lane to its partition."""
        for port in self.ports:
            hello = port.other.hello
            if hello is not None and hello.kind == "partition":
                return port
        return None


class OffsetsLeader(PartitionProcess):
    """The leader of an offsets partition; the groups' judge sees who writes there, and who may."""

    def hears(self, lane: SimLane, request: int, message: Any, payload: bytes) -> None:
        super().hears(lane, request, message, payload)
        if isinstance(message, m.Append):
            self.world.group_judge.appending(message.epoch, message.writer, message.incarnation, payload)
        elif isinstance(message, m.OpenWriter):
            self.world.group_judge.opening((self.name, lane, request), message)

    def says(self, lane: SimLane, request: int, message: Any) -> None:
        if isinstance(message, m.WriterOpened):
            self.world.group_judge.opened((self.name, lane, request), self.key, message.end)
        super().says(lane, request, message)

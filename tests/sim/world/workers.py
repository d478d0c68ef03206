"""A worker of a simulated host: the product's own shell, whose actors are simulated processes that die with it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from logeion.actors.lanes.scopes import Scope
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.runtime.resident import KILLED
from logeion.actors.storage.open_logs import OpenLogs
from logeion.actors.storage.rounds import Rounds
from logeion.actors.tree.worker import WorkerShell
from tests.sim.world.disk import Killed
from tests.sim.world.shells import ShellProcess
from tests.sim.world.system import SimSystem

if TYPE_CHECKING:
    from logeion.actors.runtime.shell import Shell
    from logeion.actors.runtime.specs import ActorSpec
    from tests.sim.world.process import Process


class SimResident(Scope):
    """What the worker has of an actor in it."""

    has_served = True
    ending = False
    held = None

    def __init__(self, worker: WorkerProcess, spec: ActorSpec) -> None:
        assert worker.on is not None
        self.spec = spec
        self.worker = worker
        self.process: Any = worker.world.make_actor(worker.on, spec, worker.hello.pid)
        self.process.resident = self
        self.process.container = worker
        self.process.starved = worker.starved
        self.loop = self.process.loop
        self.loop.scope, self.loop.enter = self, self.enter
        worker.shell.share_metadata(self.process.shell.system)
        self.process.shell.system.pacer.disk = worker.shell.system.pacer.disk
        self.process.shell.system.disk_space = worker.shell.system.disk_space
        worker.on.processes[spec.actor] = self.process

    @property
    def shell(self) -> Shell | None:
        return self.process.shell if self.process.alive else None

    def enter(self, callback: Callable[..., object], *arguments: Any) -> None:
        """Call the actor within a step of the worker. A frozen actor is called later, as a paused one is."""
        process = self.process
        if process.frozen or process.starved or process.suspended:
            process.run(callback, *arguments)
        elif process.alive:
            process.step_now(callback, arguments)
            if not self.worker.alive:
                raise Killed

    call0 = enter

    def stop(self) -> None:
        self.process.run(self.process.terminate)

    def kill(self) -> None:
        self.process.kill()

    def ended(self, status: int) -> None:
        """The actor has ended by itself, or was killed. Its files stay open while a shared sync uses them."""
        worker = self.worker

        def gone() -> None:
            self.process.files.release()
            worker.run(worker.shell.on_resident_exited, self, status)

        if worker.alive:
            worker.step_now(self.process.shell.drain_after_crash, (gone,))


class _Worker(WorkerShell):
    process: WorkerProcess

    def make_resident(self, spec: ActorSpec) -> Any:
        return SimResident(self.process, spec)

    def _describe_logs(self, lane: Any, request: int, message: m.DescribeLogs) -> m.Message:
        """Only the ends. The real search for markers has a budget of real time, so a seed would not repeat."""
        shells = (process.shell for process in self.process.inside if process.alive and process.serves)
        logs = [
            (shell.spec, shell.serving.log) for shell in shells if isinstance(shell, PartitionShell) and shell.serving
        ]
        ends = [m.LogEnds(spec.topic_id, spec.partition, log.start_offset, log.high_watermark) for spec, log in logs]
        return m.LogsDescribed(logs=ends)

    def _has_ready_callbacks(self) -> bool:
        """Each simulated actor has a loop of its own."""
        return super()._has_ready_callbacks() or any(
            process.alive and process.loop._ready for process in self.process.inside
        )


class WorkerProcess(ShellProcess):
    """It takes its actors along: when it dies, and when it is stopped."""

    def make_shell(self) -> Shell:
        shell = _Worker(self.spec, SimSystem(self), self.tell_supervisor)
        shell.process = self
        if rest_s := self.world.settings.rest_s:
            shell._open_logs, shell._rounds = OpenLogs(1), Rounds(self.loop, rest_s)
        return shell

    @property
    def inside(self) -> list[Process]:
        """The actors in it."""
        return [resident.process for resident in self.shell.residents.values()]

    def stepped(self) -> None:
        """A disk job may have changed the log of a suspended actor."""
        for process in self.inside:
            if process.suspended and process.alive:
                process.stepped()

    def freeze(self) -> None:
        for process in self.inside:
            process.freeze()
        super().freeze()

    def thaw(self) -> None:
        super().thaw()
        for process in self.inside:
            process.thaw()

    def starve(self) -> None:
        for process in self.inside:
            process.starve()
        super().starve()

    def schedule(self) -> None:
        super().schedule()
        for process in self.inside:
            process.schedule()

    def die(self, status: int, *, power: bool = False) -> None:
        inside = self.inside if self.alive else []
        super().die(status, power=power)
        for process in inside:
            process.files.release()
            if process.alive:
                process.die(KILLED, power=power)

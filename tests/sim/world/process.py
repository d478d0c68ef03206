"""A process of a simulated host: it runs one step at a time, and can be stopped, killed, or killed within a step."""

from __future__ import annotations

import traceback
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from logeion.actors.messages import Hello
from tests.sim.world.disk import Killed, ProcessFiles
from tests.sim.world.engine import Violated
from tests.sim.world.network import Port

if TYPE_CHECKING:
    from tests.sim.world.hosts import Host
    from tests.sim.world.workers import SimResident
    from tests.sim.world.world import World

NEVER = float("inf")


class Process:
    """``host`` is the number of its host; ``on`` the host itself (None for a client, which is a host of its own)."""

    def __init__(self, world: World, name: str, *, on: Host | None = None, host: int = -1, hello: Hello | None = None):
        self.world = world
        self.engine = world.engine
        self.name = name
        self.on = on
        self.host = on.number if on is not None else host
        # What it says of itself on each lane.
        self.hello = hello or Hello(actor=name, kind="client", node=self.host, pid=0)
        self.alive = True
        self.frozen = False
        # Whether it waits for a disk job.
        self.suspended = False
        # Whether it waits for a CPU, and the CPU time that it has got while it was starved, in ticks.
        self.starved = False
        self.ticks = 0
        # Set for an actor in a worker.
        self.resident: SimResident | None = None
        # The process of the operating system: the worker of such an actor, else this one.
        self.container: Process = self
        # Of a container: whether a system call blocks its loop, until when, and who has steps to take afterwards.
        self.waits = False
        self.waits_until = 0.0
        self._blocked: dict[Process, None] = {}
        self.died_at = NEVER
        self.ports: dict[Port, None] = {}
        self.files = ProcessFiles(on.disk) if on is not None else None
        self._inbox: deque[tuple[Callable[..., None], tuple[Any, ...]]] = deque()
        world.made.append(self)

    # Running

    @property
    def now(self) -> float:
        """This process's monotonic clock."""
        on, time = self.on, self.engine.time
        if self.container.waits_until > time:
            time = self.container.waits_until
        # Asked for in most steps: ``Host.now``, without a call.
        return on.shift + time * on.rate if on is not None else time

    def run(self, what: Callable[..., None], *arguments: Any) -> None:
        """One step of this process; one that is stopped takes it when it goes on."""
        if not self.alive:
            return
        if self.container.waits:
            self.container._blocked[self] = None
        elif not (self.frozen or self.starved or self.suspended):
            self.step_now(what, arguments)
            return
        self._inbox.append((what, arguments))

    def step_now(self, what: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        """Take the step, whatever the process waits for."""
        try:
            what(*arguments)
            if self.alive:
                self.stepped()
        except Killed as killed:
            if self.container.alive:
                self.world.note(f"{self.name} is killed in the middle of a change")
                self.container.kill()
                killed.then()
        except Violated:
            raise
        except Exception as error:  # whatever it is: the process ends of it, as the real one does
            self.failed(error)

    def wait(self, seconds: float) -> None:
        """The step under way takes ``seconds`` longer: what it says from now on leaves later."""
        self.waits_until = max(self.waits_until, self.engine.time) + seconds
        if not self.waits:
            self.waits = True
            self.engine.at(self.waits_until, self._go_on)

    def _go_on(self) -> None:
        if self.waits_until > self.engine.time:
            self.engine.at(self.waits_until, self._go_on)
        elif self.alive:
            self.waits = False
            while self._blocked and not self.waits:
                process = next(iter(self._blocked))
                del self._blocked[process]
                process._catch_up()

    def _catch_up(self) -> None:
        """Take what has come meanwhile, in its order."""
        while self._inbox and self.alive and not (self.frozen or self.starved or self.suspended):
            if self.container.waits:
                self.container._blocked[self] = None
                return
            self.step_now(*self._inbox.popleft())

    def end_suspension(self, first: Callable[[], Any]) -> None:
        """Its disk job has ended, within a step of its worker."""
        self.suspended = False
        self._inbox.appendleft((first, ()))
        self._catch_up()
        if not self.container.alive:
            raise Killed

    def failed(self, error: Exception) -> None:
        """An exception nobody caught ends the process; none of the product's may."""
        if isinstance(error, Violated):
            # A shell has caught a judge's verdict. The process would start again, and again.
            self.engine.after(0, throw, error)
        self.world.crashed(self, "".join(traceback.format_exception(error)))
        self.die(1)

    def stepped(self) -> None:
        """What a kind of process does after each step."""

    def later(self, delay: float, what: Callable[..., None], *arguments: Any) -> None:
        """A step of this process after ``delay`` seconds."""
        self.engine.after(delay, self.run, what, *arguments)

    def soon(self, what: Callable[..., None], *arguments: Any) -> None:
        """A step of this process right after this one."""
        self.engine.after(0.0, self.run, what, *arguments)

    # Lanes

    def accepted(self, port: Port) -> None:
        """Somebody has dialled."""
        port.on_message = self.on_message
        port.on_closed = self.on_closed

    def on_message(self, port: Port, request: int, message: Any, payload: bytes) -> None:
        """A lane that was dialled by another has brought this."""

    def on_closed(self, port: Port) -> None:
        """A lane that was dialled by another is closed."""

    # CPU

    def starve(self) -> None:
        """It could run, but gets no CPU."""
        self.starved = True

    def schedule(self) -> None:
        """It gets the CPU again."""
        self.starved = False
        self.ticks += 1
        self._catch_up()

    # Ending

    def freeze(self) -> None:
        """SIGSTOP."""
        self.frozen = True

    def thaw(self) -> None:
        """SIGCONT: all that came meanwhile is taken at once, in its order."""
        if not self.alive or not self.frozen:
            return
        self.frozen = False
        self._catch_up()

    def kill(self) -> None:
        """SIGKILL."""
        if self.alive:
            self.die(-9)

    def die(self, status: int, *, power: bool = False) -> None:
        """It is gone: ``power`` says that nobody closed its connections."""
        self.alive = False
        self.died_at = self.engine.time
        self._inbox.clear()
        if self.files is not None and self.resident is None:
            self.files.release()
        ports, self.ports = self.ports, {}
        for port in ports:
            port.vanish()
            if power:
                self.world.network.host_died(port)
            else:
                self.world.network.end(port)
        if self.on is not None and not power:
            self.on.exited(self, status)


def throw(error: Exception) -> None:
    raise error

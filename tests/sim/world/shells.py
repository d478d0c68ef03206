"""Processes of a simulated host that run the product's own shells, on a simulated system (``system``)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NoReturn

from msgspec.structs import replace

from logeion.actors.lanes.lane import LaneError
from logeion.actors.messages.exit_codes import EXIT_CRASH
from logeion.actors.runtime.shell import Shell
from logeion.actors.runtime.specs import ActorSpec
from logeion.wire.errors import KafkaError, StorageError
from tests.sim.world.configs import DATA
from tests.sim.world.system import SimSystem
from tests.sim.world.virtual_loop import AsyncProcess, Exited

if TYPE_CHECKING:
    from tests.sim.world.hosts import Host
    from tests.sim.world.network import Port
    from tests.sim.world.world import World

# What the surroundings of a process may do to it: it ends of that, and nothing is wrong with it.
LIFE = (KafkaError, LaneError, OSError, StorageError)


def spec_of(on: Host, kind: str, actor: str, incarnation: int = 0) -> ActorSpec:
    """What the Supervisor starts one of its fixed actors with."""
    return ActorSpec(
        actor=actor, kind=kind, node=on.number, incarnation=incarnation, data_dir=DATA, config=on.config.encode()
    )


class ShellProcess(AsyncProcess):
    """What the runtime does around a ``Shell``. ``start_s``: how long a process takes until its shell begins."""

    shell_class: type[Shell]
    start_s = (0.0, 0.0)

    def __init__(self, world: World, on: Host, spec: ActorSpec, pid: int) -> None:
        hello = replace(spec.build_hello(), node=on.number, pid=pid)
        super().__init__(world, f"{on.number}:{spec.actor}", on=on, hello=hello)
        self.spec: Any = spec
        self.serves = False
        self.shell: Any = self.make_shell()
        self.shell.log_error_and_exit = self._fail
        self.later(self.engine.random.uniform(*self.start_s), self._begin)

    def make_shell(self) -> Shell:
        """The product's, on this process's system."""
        return self.shell_class(self.spec, SimSystem(self))

    def tell_supervisor(self, message: Any) -> None:
        """Only Node says anything."""
        raise AssertionError(f"{self.name} tells the Supervisor {message}")

    def _begin(self) -> None:
        if self.shell.tells_node:
            self.shell.connect_to_node()
        self._serving = self.loop.create_task(self._serve())

    async def _serve(self) -> None:
        try:
            await self.shell.start()
        except Exception as error:  # as the runtime does
            self._fail(error)
        self.shell.report_state("running")
        self.serves = self.shell.serves = True
        self.began()

    def began(self) -> None:
        """It serves."""

    @property
    def state(self) -> str:
        """What it has told Node last."""
        return str(self.shell._state.state)

    # Ending

    def _fail(self, error: BaseException, *, starting: bool = False) -> NoReturn:
        self.uncaught(error)
        raise Exited(EXIT_CRASH)

    def failed(self, error: Exception) -> None:
        """What a failing disk or a lost peer causes is life, all else a bug."""
        if isinstance(error, LIFE):
            self.world.note(f"{self.name} ends: {error}")
            self.die(EXIT_CRASH)
        else:
            super().failed(error)

    def terminate(self) -> None:
        """SIGTERM."""
        self._stopping = self.loop.create_task(self._stop())

    async def _stop(self) -> None:
        self.shell.report_state("stopping")
        if self.serves:
            await self.shell.stop()
        raise Exited(0)

    # Lanes

    def accepted(self, port: Port) -> None:
        """Somebody has dialled; where nobody listens yet, that somebody is told to come again."""
        if self.listener is None:
            port.close()
        else:
            self.listener.welcome(port)

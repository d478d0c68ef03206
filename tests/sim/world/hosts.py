"""A host: its disk, its clocks, its Supervisor, and the processes that runs."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from logeion.actors import messages as m
from logeion.actors.kinds import WHILE_NEEDED, kind_of, kinds_with_placement
from logeion.actors.messages.exit_codes import EXIT_STORAGE
from logeion.actors.runtime.specs import ActorSpec
from logeion.actors.settings.config import Config
from logeion.actors.storage import identity
from tests.sim.world.configs import DATA, config_of
from tests.sim.world.disk import HostDisk, ProcessFiles
from tests.sim.world.engine import Violated
from tests.sim.world.process import Process, throw
from tests.sim.world.virtual_loop import AsyncProcess

if TYPE_CHECKING:
    from tests.sim.world.world import World

COMMAND = m.Hello(actor="command", kind="command", node=0, pid=0)
# The fixed actors that have incarnations.
NUMBERED = ("gateway/", "mirror/", "tiering/")


def names(number: int, gateways: int) -> list[str]:
    """The gateways of a host, as its Supervisor calls them."""
    return [f"gateway/{number}" + (f".{other}" if other > 1 else "") for other in range(1, gateways + 1)]


class Host:
    """The Supervisor is a part of it: it dies only with the whole tree. Fixed actors are started again by it."""

    def __init__(self, world: World, number: int) -> None:
        chance = world.engine.random
        self.world = world
        self.number = number
        self.disk = HostDisk(chance, self.now_ms)
        self.disk.is_remote = world.settings.remote_disks
        self.disk.size, self.disk.time = world.settings.disk_bytes, lambda: world.engine.time
        self.disk.make(DATA)
        self.disk.make(f"{DATA}/run")
        self.disk.gone = self._gone
        # Monotonic clocks have another zero on each host, and go at slightly different rates.
        self.shift = chance.uniform(1, 1000)
        self.rate = chance.uniform(0.999, 1.001)
        self.wall_shift = 0
        self.directories = 0
        self.directory_id = ""
        self._new_directory()
        # Whether other hosts' lanes are let in: its Node has the port.
        self.serves_hosts = False
        # Who speaks for the command of this host.
        self.command = Process(world, f"{number}:command", host=number, hello=COMMAND)
        self.up = False
        self.tree = 0
        self.broken_since = -1.0
        self.processes: dict[str, Process] = {}
        self.incarnations: dict[str, int] = {}
        # How many numbered actors were ever started here.
        self._numbered = 0
        self._needed: list[str] = []
        self._restarts: dict[str, int] = {}
        self._pid = number * 100_000

    # Clocks

    @property
    def now(self) -> float:
        """Monotonic seconds."""
        return self.shift + self.world.engine.time * self.rate

    def moment(self, when: float) -> float:
        """The world's time of a moment of this host's monotonic clock."""
        return (when - self.shift) / self.rate

    def now_ms(self) -> int:
        """The time of day, which may jump."""
        return 1_700_000_000_000 + int(self.world.engine.time * 1000) + self.wall_shift

    @property
    def config(self) -> Config:
        """The file that its processes are started with."""
        return config_of(self)

    # Sockets

    def listening(self, name: str) -> Process | None:
        """Who has bound the lane socket of this name."""
        for process in self.processes.values():
            listener = process.listener if isinstance(process, AsyncProcess) else None
            if listener is not None and listener.path.stem == name:
                return process
        return None

    def reached(self, name: str) -> Process | None:
        """The same, for another host."""
        return self.listening("node" if name == m.REPAIR else name) if self.serves_hosts else None

    def process_with(self, pid: int) -> Process | None:
        """The worker or Controller that has this pid, in its Hello or in the Supervisor's list."""
        for listed, actor in enumerate(self.incarnations, 1):
            process = self.processes.get(actor)
            if kind_of(actor) == "worker" and process is not None and pid in (listed, process.hello.pid):
                return process
        controller = self.processes.get("controller")
        return controller if controller is not None and controller.hello.pid == pid else None

    def judge_kill(self, actor: str, incarnation: int) -> None:
        """Where CPU is all that processes lack, Node kills only those that are stopped."""
        process = self.processes.get(actor)
        if self.world.settings.starves and process and process.hello.incarnation == incarnation and not process.frozen:
            self.world.engine.after(0, throw, Violated(f"needless kill: {process.name} was only slow"))

    # The tree

    def start(self) -> None:
        """The Supervisor starts its fixed actors."""
        if self.up:
            return
        self.up = True
        self.tree += 1
        self.world.note(f"host {self.number} starts its tree {self.tree}")
        self._after_fork("controller", self.tree)
        self._after_fork("node", self.tree)
        for gateway in names(self.number, self.world.settings.gateways):
            self._after_fork(gateway, self.tree)

    def _after_fork(self, fixed: str, tree: int) -> None:
        self.world.engine.after(self.world.engine.random.uniform(0.002, 0.015), self._fix, fixed, tree)

    def _fix(self, fixed: str, tree: int) -> None:
        is_needed = kind_of(fixed) in self._needed or kind_of(fixed) not in kinds_with_placement(WHILE_NEEDED)
        if self.up and tree == self.tree and fixed not in self.processes and is_needed:
            if fixed.startswith(NUMBERED):
                self._numbered += 1
                self.incarnations[fixed] = self._numbered
            self.processes[fixed] = self.world.make_fixed(self, fixed)

    def stop_tree(self, *, power: bool = False) -> None:
        """Everything dies at once: ``kill -9`` of the whole tree, or the power."""
        if not self.up:
            return
        self.up, self._needed = False, []
        processes, self.processes = self.processes, {}
        self.incarnations.clear()
        for process in processes.values():
            process.die(-9, power=power)
        if power:
            self.disk.lose_power()

    def exited(self, process: Process, status: int) -> None:
        """A process of this host is gone."""
        if not self.up or self.processes.get(process.name.partition(":")[2]) is not process:
            return
        actor = process.name.partition(":")[2]
        del self.processes[actor]
        if process.resident is not None:
            process.resident.ended(status)
            return
        incarnation = self.incarnations.pop(actor, 0)
        if actor in ("node", "controller") or actor.startswith(NUMBERED):
            # Who ends at once again and again is started later and later.
            patience = 0.1 if status == EXIT_STORAGE else 0.0
            self.world.engine.after(patience, self._after_fork, actor, self.tree)
            return
        restarts = self._restarts[actor] = self._restarts.get(actor, 0) + 1
        self._tell_node(m.ActorExited(actor=actor, incarnation=incarnation, restarts=restarts, status=status))

    # What Node asks of the Supervisor

    def hear(self, message: m.AnyMessage) -> None:
        """Node says this."""
        engine, tree = self.world.engine, self.tree
        match message:
            case m.StartActor():
                engine.after(engine.random.uniform(0.002, 0.015), self._fork, message, tree)
            case m.StopActor(actor=actor, incarnation=incarnation, force=force):
                engine.after(self.world.network.local_delay(), self._stop, actor, incarnation, force)
            case m.KeepActors(kinds=kinds):
                changed, self._needed = sorted(set(kinds) ^ set(self._needed)), list(kinds)
                for kind in changed:
                    actor = f"{kind}/{self.number}"
                    if kind in kinds:
                        self._after_fork(actor, tree)
                    else:
                        engine.after(0.001, self._stop, actor, self.incarnations.get(actor), False)
            case m.ListActors():
                # In its turn: whoever is to be started before is in it.
                self._list_actors(message.number)

    def _fork(self, start: m.StartActor, tree: int) -> None:
        if not self.up or tree != self.tree or start.actor in self.processes:
            return
        self._pid += 1
        self.incarnations[start.actor] = start.incarnation
        restarts = self._restarts.get(start.actor, 0)
        self._tell_node(
            m.ActorStarted(actor=start.actor, incarnation=start.incarnation, pid=self._pid, restarts=restarts)
        )
        self.processes[start.actor] = self.world.make_actor(self, ActorSpec.decode(start.spec), self._pid)

    def _stop(self, actor: str, incarnation: int, force: bool) -> None:
        process = self.processes.get(actor)
        if process is None or self.incarnations.get(actor) != incarnation:
            return
        self.world.note(f"{process.name} is told to end" + " at once" * force)
        if force:
            self.judge_kill(actor, incarnation)
            process.kill()
        else:
            process.run(process.terminate)

    def _list_actors(self, asked: int) -> None:
        """Tell Node who runs."""
        entries = [
            m.ActorEntry(
                actor=actor,
                kind=actor.partition("/")[0],
                incarnation=incarnation,
                pid=1 + number,
                restarts=self._restarts.get(actor, 0),
            )
            for number, (actor, incarnation) in enumerate(self.incarnations.items())
        ]
        self._tell_node(m.ActorsListed(actors=entries, number=asked))

    def _tell_node(self, message: m.Message) -> None:
        """By Thespian, in order: about a millisecond."""
        node = self.processes.get("node")
        if node is not None:
            self.world.engine.after(0.001, self._deliver, node, message)

    def _deliver(self, node: Process, message: m.Message) -> None:
        node.run(node.shell.on_supervisor_message, message)  # type: ignore[attr-defined]

    # Disk

    @property
    def hang_s(self) -> float:
        """For how much longer the disk hangs."""
        return max(0.0, self.disk.hangs_until - self.world.engine.time)

    def lose_directory(self) -> None:
        """The data directory is replaced by an empty one; the host must be down. The voter's log is elsewhere."""
        assert not self.up
        for path in list(self.disk.names):
            if not path.endswith("/__cluster_metadata-0"):
                self.disk.remove(path)
        self.disk.make(DATA)
        self.disk.make(f"{DATA}/run")
        self._new_directory()

    def _new_directory(self) -> None:
        """An empty one, that says whose it is; people see to it that the disk takes that."""
        disk = self.disk
        before = disk.full, disk.broken
        disk.full, disk.broken = False, set()
        self.directories += 1
        self.directory_id = f"directory-{self.number}-{self.directories}"
        identity.load_or_create(Path(DATA), self.number, self.directory_id, ProcessFiles(disk))
        disk.full, disk.broken = before

    def _gone(self, path: str) -> None:
        """This directory is about to be renamed or removed: the next one of its name begins from nothing."""
        topic_id, partition = self.world.topic_id_in(self, path), path.rpartition("-")[2]
        if topic_id is not None and partition.isdigit():
            self.world.judge.removed(self.number, (topic_id, int(partition)))

"""The shell of every actor: how it starts, stops and fails, and its lane to Node.

An exception in a handler, a task or a timer is logged once and ends the actor; a clean actor takes its place.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import pkgutil
import time
from collections.abc import Callable
from functools import cache, lru_cache, partial
from pathlib import Path
from typing import NoReturn

from logeion.wire.errors import ConfigError, StorageError

from .. import messages as m
from ..component import Component
from ..kinds import KINDS
from ..lanes.kept_lane import KeptLane
from ..lanes.lane import Lane, LaneListener, socket_path
from ..lanes.stream import Frame
from ..messages.exit_codes import EXIT_CONFIG, EXIT_CRASH
from ..settings import log_levels
from ..settings.config import Config
from .faults.debug_requests import Asked, DebugRequests, raise_injected_crash
from .specs import ActorSpec
from .system import System

log: logging.Logger = logging.getLogger(__name__)

# Errors that are temporary or concern the whole host: the file is not damaged.
TRANSIENT = frozenset((errno.EAGAIN, errno.ENOSPC, errno.EDQUOT, errno.EMFILE, errno.ENFILE, errno.ENOMEM))
# A file in the run directory that says why the last actor failed. The command shows the cause when it gives up. A
# second line says what to do, if that is known.
FAILURE = "failure"
RESTORE = (
    "restore that file from a backup, or start with an empty data directory: a node of a cluster then gets its data "
    "from the others"
)


@lru_cache(maxsize=8)
def _node_socket_path(run_dir: Path) -> Path:
    return socket_path(run_dir, "node")


TellSupervisor = Callable[[m.Message], None]


def _reject_supervisor_message(message: m.Message) -> None:
    raise AssertionError(f"a resident tells the Supervisor {type(message).__name__}")


class Shell(Component):
    """The asyncio side of an actor: subclasses override ``start`` and ``stop``, and add handlers.

    ``start`` returns when the actor serves; the actor is then reported as running. Any exception ends the actor.
    The handlers get the messages of Node, and of all who dial the socket that ``listen`` opens.
    """

    tells_node = True
    """Whether this actor keeps a lane to Node (Node itself does not)."""

    serves_clients = False
    """Whether records wait while this actor's process pauses."""

    debug_requests: DebugRequests | None = None
    """Only an actor that is a process has one."""

    def __init__(
        self, spec: ActorSpec, system: System, tell_supervisor: TellSupervisor = _reject_supervisor_message
    ) -> None:
        """Only an actor that is a process gets ``tell_supervisor``."""
        super().__init__(system.loop)
        self.spec = spec
        self.tell_supervisor = tell_supervisor
        self.config: Config = Config.decode(spec.config)
        self.system: System = system
        self.listener: LaneListener | None = None
        self.node_lane: Lane | None = None
        self._kept: KeptLane | None = None
        self.serves: bool = False
        self._state = m.StateChanged(state="starting", epoch=spec.build_hello().epoch)

    async def start_and_report(self) -> None:
        """Start the actor, and report it to Node as running."""
        if self.tells_node:
            self.connect_to_node()
        try:
            await self.start()
        except Exception as error:
            self.log_error_and_exit(error, starting=True)
        self.serves = True
        self.report_state("running")

    async def stop_and_exit(self) -> NoReturn:
        """Finish cleanly, and end the actor. An unfinished start is not undone: its resources end with the actor."""
        try:
            self.report_state("stopping")
            if self.serves:
                await self.stop()
        except Exception as error:
            self.log_error_and_exit(error)
        self.system.exit(0)

    async def start(self) -> None:
        """Begin to serve."""

    async def stop(self) -> None:
        """Finish cleanly; the actor ends afterwards."""

    def move_to_other_worker(self) -> None:
        """End without an error for clients, and start again in another worker. Only a leader does that."""

    def drain_after_crash(self, done: Callable[[], None]) -> None:
        """The actor has crashed in its worker: call ``done`` once nothing that is shared uses its files any more."""
        done()

    def on_supervisor_message(self, message: m.AnyMessage) -> None:
        """Handle a message of the Supervisor. Only Node gets such messages."""
        log.warning("message from the supervisor dropped message=%s", type(message).__name__)

    def on_node_lane(self) -> None:
        """Called each time the lane to Node has opened."""

    def listen(self, name: str) -> None:
        """Take messages at the socket of this name in the run directory."""
        self.listener = self.system.listen(socket_path(self.spec.run_dir, name), self.accept_lane)

    def send_to_node(self, message: m.Message) -> None:
        """Send Node a message that has no answer. The message is lost while Node restarts."""
        if self.node_lane is not None:
            self.node_lane.tell(message)

    def report_state(self, state: str, cause: str = "") -> None:
        """Tell Node this actor's state. Each new Node is told the state again."""
        self._state = m.StateChanged(state=state, cause=cause, epoch=self._state.epoch)
        self.send_to_node(self._state)

    def log_error_and_exit(self, error: BaseException, *, starting: bool = False) -> NoReturn:
        """Log the error, and end the actor.

        The exit code says whether another start may help. A bad configuration would fail the next start too, and so
        would a damaged file that is found while ``starting``.
        """
        transient = isinstance(error.__cause__, OSError) and error.__cause__.errno in TRANSIENT
        expected = isinstance(error, ConfigError | StorageError)
        final = isinstance(error, ConfigError) or (starting and expected and not transient)
        log.critical("actor ends actor=%s error=%s", self.spec.actor, error, exc_info=None if expected else error)
        with contextlib.suppress(OSError):
            hint = RESTORE if final and isinstance(error, StorageError) else ""
            text = f"{self.spec.actor}: {' '.join(str(error).split())}\n{hint}"
            self.system.files.replace_file(str(self.spec.run_dir / FAILURE), text.encode(), durable=False)
        self.system.exit(EXIT_CONFIG if final else EXIT_CRASH)

    # For the debug requests of a process

    def work_metrics(self) -> dict[str, m.Work]:
        """The metrics of the actors of this process."""
        return {self.spec.actor: m.Work(time.thread_time())}

    def inject_actor_fault(self, message: m.InjectActorFault) -> bool:
        """Do this to an actor of this process; False if it is not here. Node kills and pauses a process by signals."""
        if (message.actor, message.how) != (self.spec.actor, "crash"):
            return False
        self.loop.call_soon(raise_injected_crash)
        return True

    def disconnect_clients(self, reason: str) -> None:
        """Close the connections of Kafka clients. Only a gateway has any."""

    def on_error_logged(self, error: m.ErrorLogged) -> None:
        """Have Node keep this error."""
        self.send_to_node(error)

    # The lane to Node

    def connect_to_node(self) -> None:
        """Keep a lane to Node, and dial again each time Node restarts."""
        dial = partial(self.system.dial, _node_socket_path(self.spec.run_dir))
        self._kept = KeptLane(
            self.loop,
            dial,
            on_open=self._on_node_connected,
            on_message=self._on_node_message,
            on_closed=self._on_node_disconnected,
        )

    def _on_node_connected(self, lane: Lane) -> None:
        self.node_lane = lane
        lane.tell(self._state)
        self.on_node_lane()

    def _on_node_disconnected(self, lane: Lane, reason: str) -> None:
        self.node_lane = None
        if self.debug_requests is not None:
            # The next Node does not know these faults, and would never end them.
            self.debug_requests.handle_request(m.SetFaults(faults=[]))

    def _on_node_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.Ping):
            lane.reply(request, m.Pong())
        elif isinstance(message, m.LogLevels):
            log_levels.apply_levels(self.config.log.level, message.levels)
        elif self.debug_requests is not None and isinstance(message, Asked):
            lane.reply(request, self.debug_requests.handle_request(message))
        else:
            self.dispatch(lane, request, message)


@cache
def load_shell_class(kind: str) -> type[Shell]:
    """The shell of this kind of actor. Its module is imported now, if it was not before."""
    shell: type[Shell] = pkgutil.resolve_name(KINDS[kind].shell)
    return shell

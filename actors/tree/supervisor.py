"""The Supervisor: it starts the fixed actors in order and restarts them, and starts workers for Node.

It is simple on purpose, and has no threads and no asyncio, because it forks. It notices an exit by SIGCHLD and by
Thespian's ChildActorExited, and reports it to Node. The Supervisor itself restarts only the fixed actors, which each
node has: Controller, Node and Gateways. Mirror and Tiering count as fixed while Node says they are needed. Node
decides about the workers. SIGTERM stops all actors in order: the Gateways stop before the actors that they talk to.
From then on nothing is restarted.

The runner of a program has the same Supervisor with other children (``logeion/runner/supervisor.py``).
"""

from __future__ import annotations

import contextlib
import logging
import os
import signal
import time
from collections import Counter
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import msgspec
from thespian.actors import ActorAddress, ChildActorExited, ThespianWatch, WakeupMessage, WatchMessage

from logeion import host

from .. import messages as m
from ..kinds import EACH_NODE, KINDS, POOL, WHILE_NEEDED, kind_of, kinds_with_placement
from ..messages.exit_codes import EXIT_CONFIG, EXIT_CRASH, EXIT_INTENSITY
from ..restarts import Restarts, Rule
from ..runtime.actor_process import ActorProcess
from ..runtime.output.log_format import set_up_logging
from ..runtime.process.supervisor_lane import Life, NodeEnd
from ..runtime.process.thespian_traps import create_child_actor, restore_fault_signals
from ..runtime.process.thespian_types import Actor
from ..runtime.shell import FAILURE
from ..runtime.specs import ActorSpec
from ..settings import log_levels
from ..settings.config import Config
from .hang_detector import Farewell
from .hangs import read_process_state

log: logging.Logger = logging.getLogger(KINDS["supervisor"].logger)

# How soon to try again to send what Node did not take, or to accept a connection.
FLUSH_S, FLUSH = 0.02, "flush"
TEMPORARY = kinds_with_placement(POOL)
# The order of stopping; how long a process may do nothing before SIGKILL, and how often that is checked.
STOP_ORDER = [(kind,) for kind in reversed(kinds_with_placement(EACH_NODE, WHILE_NEEDED, POOL))]
STOP_QUIET_S, STOP_LOOK_S = 3.0, 0.5


class Child(msgspec.Struct):
    """One child process. ``incarnation`` identifies one start of an actor; unlike addresses and pids, it is unique."""

    actor: str
    kind: str
    incarnation: int
    process: Any
    pid: int

    def send_signal(self, number: int) -> None:
        """Send a signal, if the process lives. It cannot hit another process: the pid is not reused before ``is_alive``
        has reaped the child."""
        if self.process.is_alive():
            os.kill(self.pid, number)


class Supervisor(Actor):
    """The Thespian actor. Its requirements hold the ``ActorSpec`` from which those of its children are made."""

    temporary: Sequence[str] = TEMPORARY
    stop_order: Sequence[tuple[str, ...]] = STOP_ORDER
    stop_quiet_s: float = STOP_QUIET_S

    @staticmethod
    def actorSystemCapabilityCheck(capabilities: object, requirements: object) -> bool:
        return True

    def __init__(self, capabilities: object = None, requirements: dict[str, bytes] | None = None) -> None:
        assert requirements is not None
        self._spec = ActorSpec.decode(requirements["spec"])
        restore_fault_signals()
        fixed = self._set_up_process()
        self._children: dict[str, Child] = {}
        # The ids are few: a new worker takes the lowest number that is free.
        self._restarts: Counter[str] = Counter()
        self._incarnation = time.time_ns()
        # The highest incarnation that Node has asked for. A restarted Node numbers new starts by its clock. If the
        # clock was set back, other actors would take these starts for old ones, so Node is told the highest number.
        self._highest = 0
        self._due: dict[str, float] = {}
        self._stopping = -1
        # The processes of this step of the stop.
        self._farewells: dict[str, Farewell] = {}
        self._wake = host.create_flag_fd()
        self._exits = host.create_flag_fd()
        # A signal that comes just before this thread falls asleep would go unnoticed until the next message. A byte in
        # this pipe wakes the thread.
        self._awake, waker = host.open_wakeup_pipe()
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        hello = m.Hello(
            actor=self._spec.actor,
            kind="supervisor",
            node=self._spec.node,
            pid=os.getpid(),
            incarnation=self._spec.incarnation,
        )
        self._node_end = NodeEnd(self._spec.run_dir, hello)
        self._life = Life(self._spec.run_dir)
        self._flushing = False
        signal.signal(signal.SIGTERM, lambda *_: host.set_event_flag(self._wake))
        self._thespian_sigchld = signal.getsignal(signal.SIGCHLD)
        signal.signal(signal.SIGCHLD, self._on_sigchld)
        self._node = f"node/{self._spec.node}"
        self._fixed = {actor: Restarts(rule) for actor, rule in fixed.items()}

    def _set_up_process(self) -> dict[str, Rule]:
        """Give this process its title and its log. Returns the fixed actors, with their restart rules."""
        config = Config.decode(self._spec.config)
        set_up_logging(config.log, self._spec.actor)
        host.set_process_title(self._spec.process_title)
        fixed = [
            f"{kind}/{self._spec.node}" for kind in kinds_with_placement(EACH_NODE) if config.runs_actor_kind(kind)
        ]
        fixed += (f"gateway/{self._spec.node}.{number}" for number in range(2, config.node.gateways + 1))
        return {actor: KINDS[kind_of(actor)].restart for actor in fixed}

    def _actor_class_for(self, kind: str) -> type:
        """The Thespian actor that a child of this kind is."""
        return ActorProcess

    def receiveMessage(self, message: Any, sender: ActorAddress) -> ThespianWatch:
        """Handle any message, and return the descriptors to watch. An exception ends the process, because Thespian
        would have the message handled a second time."""
        try:
            if isinstance(message, ChildActorExited):
                self._reap_children()
            elif isinstance(message, WatchMessage):
                with contextlib.suppress(BlockingIOError):
                    os.read(self._awake, 4096)
                if host.test_and_clear_flag(self._exits):
                    self._reap_children()
                if host.test_and_clear_flag(self._wake):
                    self._begin_shutdown()
                self._read_sockets()
            elif isinstance(message, WakeupMessage):
                self._flushing &= message.payload != FLUSH
                self._node_end.flush()
                self._read_sockets()
                self._restart_due_actors()
                if message.payload is not None and message.payload == self._stopping:
                    self._kill_stuck_children()
            elif isinstance(message, str) and message == "start":
                for actor in self._fixed:
                    self._start_fixed_actor(actor)
                self.send(sender, os.getpid())
            if (self._node_end.has_unsent_data or self._node_end.stuck or self._life.stuck) and not self._flushing:
                self._flushing = True
                self.wakeupAfter(timedelta(seconds=FLUSH_S), FLUSH)
        except BaseException as error:
            log.critical("supervisor ends error=%s", error, exc_info=error)
            os._exit(EXIT_CRASH)
        watched = [*self._node_end.descriptors, *self._life.descriptors]
        return ThespianWatch([self._wake, self._exits, self._awake, *watched])

    def _read_sockets(self) -> None:
        for asked in self._node_end.receive():
            self._on_node_message(asked)
        self._life.echo_probes()

    def _on_sigchld(self, number: int, frame: Any) -> None:
        """Note each SIGCHLD in a flag, which stays up until it is taken. Thespian forgets a SIGCHLD that comes while
        it handles another (seen: three partitions were deleted together, and one exit was reported)."""
        host.set_event_flag(self._exits)
        if callable(self._thespian_sigchld):
            self._thespian_sigchld(number, frame)

    # Starting

    def _start_fixed_actor(self, actor: str) -> None:
        self._incarnation += 1
        spec = msgspec.structs.replace(self._spec, actor=actor, kind=kind_of(actor), incarnation=self._incarnation)
        self._create(spec)

    def _create(self, spec: ActorSpec) -> Child:
        process, _ = create_child_actor(self, self._actor_class_for(spec.kind), {"spec": spec.encode()})
        child = Child(spec.actor, spec.kind, spec.incarnation, process, process.pid)
        self._children[spec.actor] = child
        return child

    def _on_node_message(self, message: m.Message) -> None:
        match message:
            case m.StartActor():
                self._start_temporary_actor(message)
            case m.StopActor():
                child = self._children.get(message.actor)
                if child is not None and child.incarnation == message.incarnation:
                    child.send_signal(signal.SIGKILL if message.force else signal.SIGTERM)
            case m.KeepActors():
                for kind in kinds_with_placement(WHILE_NEEDED):
                    self._add_or_remove_fixed_actor(f"{kind}/{self._spec.node}", needed=kind in message.kinds)
            case m.ListActors():
                self._node_end.send(self._list_actors(message.number))
            case m.LogLevels():
                log_levels.apply_levels(Config.decode(self._spec.config).log.level, message.levels)
            case _:
                log.warning("message dropped message=%s", type(message).__name__)

    def _add_or_remove_fixed_actor(self, actor: str, *, needed: bool) -> None:
        """Add a fixed actor, or remove it. One that is needed again while it ends is restarted at its exit."""
        child = self._children.get(actor)
        if needed and actor not in self._fixed and self._stopping < 0:
            self._fixed[actor] = Restarts(KINDS[kind_of(actor)].restart)
            if child is None:
                self._restarts.pop(actor, None)
                self._restart_now(actor)
        elif not needed and actor in self._fixed:
            del self._fixed[actor]
            self._due.pop(actor, None)
            if child is None:
                self._node_end.send(self._list_actors())
            else:
                child.send_signal(signal.SIGTERM)

    def _start_temporary_actor(self, message: m.StartActor) -> None:
        spec = ActorSpec.decode(message.spec)
        self._highest = max(self._highest, message.incarnation)
        self._reap_children()
        child = self._children.get(message.actor)
        if child is not None and child.incarnation == message.incarnation:
            return
        if self._stopping >= 0 or child is not None or spec.kind not in self.temporary:
            log.warning("start refused actor=%s incarnation=%s", message.actor, message.incarnation)
            self._node_end.send(m.ActorExited(actor=message.actor, incarnation=message.incarnation))
            if child is not None:
                # Node does not know of this child, or it would not have asked for another start.
                self._node_end.send(self._list_actors())
            return
        try:
            spec = msgspec.structs.replace(spec, incarnation=message.incarnation)
            child = self._create(spec)
        except OSError as error:
            # The host has no processes or no memory left. The other actors live on, and Node tries again later.
            log.error("cannot start actor=%s error=%s", message.actor, error)
            self._node_end.send(m.ActorExited(actor=message.actor, incarnation=message.incarnation))
            return
        restarts = self._restarts[child.actor]
        self._node_end.send(
            m.ActorStarted(actor=child.actor, incarnation=child.incarnation, pid=child.pid, restarts=restarts)
        )

    def _list_actors(self, number: int = 0) -> m.ActorsListed:
        me = m.ActorEntry(
            actor=self._spec.actor, kind="supervisor", incarnation=self._spec.incarnation, pid=os.getpid()
        )
        children = (
            m.ActorEntry(actor=name, kind=c.kind, incarnation=c.incarnation, pid=c.pid, restarts=self._restarts[name])
            for name, c in self._children.items()
        )
        return m.ActorsListed(number=number, highest=self._highest, actors=[me, *children])

    # Exits

    def _reap_children(self) -> None:
        """Find the children that have ended. ChildActorExited does not tell reliably: it may come twice, and it names
        only an address, which may be reused."""
        for child in [c for c in self._children.values() if not c.process.is_alive()]:
            self._exited(child)
        if self._stopping >= 0:
            self._advance_shutdown()

    def _exited(self, child: Child) -> None:
        del self._children[child.actor]
        self._restarts[child.actor] += 1
        restarts = self._restarts[child.actor]
        code = child.process.exitcode
        log.log(
            logging.INFO if self._stopping >= 0 or code == 0 else logging.WARNING,
            "actor exited actor=%s incarnation=%s pid=%s %s",
            child.actor,
            child.incarnation,
            child.pid,
            f"signal={-code}" if code < 0 else f"status={code}",
        )
        self._node_end.send(
            m.ActorExited(actor=child.actor, incarnation=child.incarnation, restarts=restarts, status=code or 0)
        )
        if self._stopping >= 0 or child.kind in self.temporary:
            return
        if child.actor not in self._fixed:
            self._node_end.send(self._list_actors())
            return
        if code == EXIT_CONFIG and self._fixed[child.actor].rule.exits_max is not None:
            self._exit_with_failure("")
        self._restart_with_backoff(child.actor)

    def _restart_with_backoff(self, actor: str) -> None:
        """Start a fixed actor again, at once or after a pause, or give up."""
        restarts_of = self._fixed[actor]
        now = time.monotonic()
        pause = restarts_of.on_actor_exit(now)
        if pause is None:
            self._exit_with_failure(restarts_of.format_give_up_reason(actor))
        elif pause == 0:
            self._restart_now(actor)
        else:
            self._due[actor] = now + pause
            self.wakeupAfter(timedelta(seconds=pause))

    def _restart_due_actors(self) -> None:
        """Restart the fixed actors whose pause is over."""
        now = time.monotonic()
        for actor in [actor for actor, due in self._due.items() if due <= now]:
            del self._due[actor]
            if self._stopping < 0:
                self._restart_now(actor)

    def _restart_now(self, actor: str) -> None:
        try:
            self._start_fixed_actor(actor)
        except OSError as error:
            log.error("cannot start actor=%s error=%s", actor, error)
            self._restart_with_backoff(actor)
            return
        if actor != self._node:
            self._node_end.send(self._list_actors())

    def _exit_with_failure(self, cause: str) -> None:
        """End the Supervisor; the command decides what is next. It reads the cause from a file, to which the actor that
        failed last may have written its own."""
        log.critical("supervisor ends: %s", cause or "an actor cannot start with this configuration and these files")
        note = self._spec.run_dir / FAILURE
        with contextlib.suppress(OSError):
            said = note.read_text(errors="replace") if note.exists() else ""
            note.write_text(", ".join(part for part in (cause, said) if part))
        os._exit(EXIT_INTENSITY)

    # Stopping

    def _begin_shutdown(self) -> None:
        if self._stopping < 0:
            self._begin_shutdown_step(0)
            self._advance_shutdown()

    def _begin_shutdown_step(self, step: int) -> None:
        self._stopping = step
        now = time.monotonic()
        leaving = [child for child in self._children.values() if child.kind in self.stop_order[step]]
        self._farewells = {child.actor: Farewell(self.stop_quiet_s, now) for child in leaving}
        for child in leaving:
            child.send_signal(signal.SIGTERM)
        self.wakeupAfter(timedelta(seconds=STOP_LOOK_S), step)

    def _advance_shutdown(self) -> None:
        while not any(c.kind in self.stop_order[self._stopping] for c in self._children.values()):
            if self._stopping + 1 == len(self.stop_order):
                os._exit(0)
            self._begin_shutdown_step(self._stopping + 1)

    def _kill_stuck_children(self) -> None:
        """Kill the processes that were told to end but do nothing. A process that waits for the disk may go on."""
        now = time.monotonic()
        for actor, farewell in self._farewells.items():
            child = self._children.get(actor)
            if child is None:
                continue
            waited = farewell.waited
            cause = farewell.check_for_hang(now, read_process_state(child.pid))
            if cause:
                log.warning("actor does not end and is killed actor=%s cause=%s", actor, cause)
                child.send_signal(signal.SIGKILL)
            elif farewell.waited and not waited:
                log.warning("the stop waits for actor=%s, which waits for the disk or a CPU", actor)
        # With a thousand processes this check itself takes long. It gets a tenth of the Supervisor's time at most.
        pause_s = max(STOP_LOOK_S, 10 * (time.monotonic() - now))
        self.wakeupAfter(timedelta(seconds=pause_s), self._stopping)

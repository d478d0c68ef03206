"""The actors of this host with their figures, logs and traces. Processes are asked only when a person asks."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Mapping

from msgspec.structs import asdict

from logeion import host
from logeion.admin_api.steering import ActorDetail, Line, NodeTree
from logeion.admin_api.view import ActorRow
from logeion.console.time_slices import wait_for_time_slice

from .... import messages as m
from ....lanes.lane import Lane, LaneClosed, LaneError
from ....runtime.faults.debug_requests import Asked
from ....runtime.output.recent_log import SUMMARY_MAX, redact_bytes
from ....runtime.shell import FAILURE, Shell
from ...machine.companions import Companion
from ...machine.local import Local
from ...machine.machine import NodeMachine
from .last_errors import LastErrors
from .rows import actor_rows

# The figures of a process that takes longer are left out.
ANSWER_S = 0.7
# The kernel needs milliseconds to tell the memory of a process, so a figure is used for this long.
MEMORY_S = 5.0
_IDLE = m.Work()


class Inspector:
    """``lanes`` are Node's lanes, by the ids of their actors."""

    def __init__(self, shell: Shell, machine: NodeMachine, lanes: Mapping[str, Lane]) -> None:
        self._shell, self._machine, self._workers, self._lanes = shell, machine, machine.workers, lanes
        # What the processes have said last of themselves.
        self._states: dict[str, str] = {}
        self._pids: dict[str, int] = {}
        self.errors: LastErrors = LastErrors()
        # The processes that are paused on purpose.
        self.stopped: set[int] = set()
        self._memory: dict[int, int] = {}

    # What Node sees happen

    def on_process_connected(self, hello: m.Hello) -> None:
        """A process has connected."""
        self._pids[hello.actor], self._states[hello.actor] = hello.pid, "starting"

    def record_process_state(self, process: str, state: str) -> None:
        """A process has reported its state, or its lane has closed."""
        self._states[process] = state

    def is_running(self, process: str) -> bool:
        """Whether this process has reported that it serves."""
        return self._states.get(process) == "running"

    def on_actor_exited(self, event: m.ActorExited) -> None:
        """An actor has ended, and the machine does not know yet."""
        now_ms, worker = self._shell.system.now_ms(), self._workers.all.get(event.actor)
        if not self._machine.is_stopping(event.actor):
            self.errors.on_actor_exited(event.actor, event.status, now_ms)
        for actor in worker.actors if worker is not None and event.status else ():
            self.errors.record_error(actor, f"ended with {event.actor}", now_ms)

    def list_actor_rows(self) -> list[ActorRow]:
        """All actors of this host, without figures."""
        return actor_rows(self._machine, self._states, self._pids)

    def restart_counts(self) -> dict[str, int]:
        """The restarts of each process, and of the actors in workers that have any."""
        machine = self._machine
        residents: list[Local | Companion] = [*machine.state.locals.values(), *machine.companions.all.values()]
        restarts = {actor: process.restarts for actor, process in machine.fixed.items()}
        return restarts | {record.actor: record.restarts for record in residents if record.restarts}

    # Questions to the processes

    def reachable_processes(self) -> list[str]:
        """The processes that Node can talk to, and Node itself."""
        known = {*self._machine.fixed, *self._workers.all}
        return [self._shell.spec.actor, *(actor for actor in known if actor in self._lanes)]

    def pid(self, process: str) -> int:
        """The pid of a process; 0 if it does not run."""
        lane, entry = self._lanes.get(process), self._machine.fixed.get(process)
        if lane is not None and lane.peer is not None:
            return lane.peer.pid
        return entry.pid if entry is not None and entry.kind in ("supervisor", "node") else 0

    async def query_process(self, process: str, message: Asked, timeout_s: float = ANSWER_S) -> m.AnyMessage:
        """The answer of a process, or of Node's own. Raises ``LaneError``."""
        if process == self._shell.spec.actor and self._shell.debug_requests is not None:
            return self._shell.debug_requests.handle_request(message)
        if process not in self._lanes or self.pid(process) in self.stopped:
            raise LaneClosed(f"{process} does not run now")
        return await self._lanes[process].request(message, timeout_s=timeout_s)

    async def query_all_processes(self, message: Asked) -> list[m.AnyMessage]:
        """The answers that come in time. Node is first, so that its figures do not count these questions."""

        async def try_query_process(process: str) -> m.AnyMessage | None:
            with contextlib.suppress(LaneError):
                return await self.query_process(process, message)
            return None

        return [
            answer
            for answer in await asyncio.gather(*map(try_query_process, self.reachable_processes()))
            if answer is not None
        ]

    def send_to_process(self, process: str, message: Asked) -> None:
        """Send a message, which a paused process gets later."""
        if process in self._lanes:
            self._lanes[process].tell(message)
        elif process == self._shell.spec.actor and self._shell.debug_requests is not None:
            self._shell.debug_requests.handle_request(message)

    async def read_actor_lines(self, message: m.ReadLines) -> list[Line]:
        """All processes are asked: the actor may have run, or may start next, in any worker."""
        lines = {
            line
            for answer in await self.query_all_processes(message)
            if isinstance(answer, m.LinesRead)
            for line in answer.lines
        }
        if not message.trace:
            lines.update(self.errors.error_lines(message.actor, message.after_us))
        return sorted(lines, key=lambda line: line.at_us)

    # The tree

    async def describe_actors(self, *, figures: bool = True) -> list[ActorDetail]:
        """All actors of this host."""
        work: dict[str, m.Work] = {}
        owed: Counter[str] = Counter()
        for answer in await self.query_all_processes(m.Inspect()) if figures else ():
            if isinstance(answer, m.Inspected):
                work.update(answer.work)
                owed.update(answer.owed)
        await wait_for_time_slice()
        return [
            self._build_actor_detail(row, work.get(row.id, _IDLE), owed[row.id], figures)
            for row in self.list_actor_rows()
        ]

    async def actor_tree(self, asked: m.DescribeActors) -> NodeTree:
        """This host's part of the tree."""
        rows, fixed = await self.describe_actors(figures=asked.figures), self._machine.fixed
        others = [row for row in rows if row.id not in fixed and asked.match in row.id]
        ranked = sorted(
            others, key=lambda row: (row.id != asked.match, not row.has_problems, -row.restarts, -row.waiting)
        )
        shown = {row.id for row in ranked[: asked.limit]}
        return NodeTree(
            node=self._shell.spec.node,
            state="stopping" if self._machine.beats.stopping else "running",
            actors=[row for row in rows if row.id in fixed or row.id in shown],
            omitted=len(others) - len(shown),
            restarts=sum(row.restarts for row in rows),
            memory=sum(row.memory or 0 for row in rows) or None,
        )

    def _build_actor_detail(self, row: ActorRow, work: m.Work, owed: int, figures: bool) -> ActorDetail:
        fields, worker = asdict(row), self._workers.worker_of(row.id)
        if work.paused or row.pid in self.stopped:
            fields["state"] = "paused"
        if row.kind == "node" and row.restarts and row.id not in self.errors.of:
            self._load_failure_file(row.id)
        error, at_ms = self.errors.of.get(row.id, ("", None))
        return ActorDetail(
            **fields,
            parent=worker.actor if worker else None if row.kind == "supervisor" else f"supervisor/{row.node}",
            waiting=max(work.waiting, owed),
            handler_s=round(work.handler_s, 6),
            last_error=error,
            last_error_ms=at_ms,
            memory=self._process_memory_bytes(row.pid)
            if figures and row.pid and row.id in self._machine.fixed
            else None,
        )

    def _load_failure_file(self, actor: str) -> None:
        """A Node that has crashed could tell its error only to a file."""
        path = self._shell.spec.run_dir / FAILURE
        with contextlib.suppress(OSError):
            failed, _, text = path.read_text(errors="replace").partition("\n")[0].partition(": ")
            if failed == actor:
                self.errors.record_error(actor, redact_bytes(text)[:SUMMARY_MAX], int(path.stat().st_mtime * 1000))

    def _process_memory_bytes(self, pid: int) -> int:
        if not self._memory:
            self._shell.start_timer(MEMORY_S, self._memory.clear)
        if pid not in self._memory:
            self._memory[pid] = host.memory_used_bytes([pid])
        return self._memory[pid]

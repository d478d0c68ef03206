"""The Agent: the shell around the runner's machine. It has Keepers started, reports, and takes orders.

The instances outlive the Agent. A new Agent asks the Supervisor which of them run, and reads the last report.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import signal
import time
from collections.abc import Coroutine
from typing import Any

from msgspec.structs import replace

from logeion import host
from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, LaneListener, set_process_hello, socket_path
from logeion.actors.lanes.stream import Frame
from logeion.actors.runtime.process.supervisor_lane import SupervisorEnd
from logeion.actors.runtime.specs import ActorSpec
from logeion.client.errors import said
from logeion.client.net.retries import retry_advice
from logeion.console.job_topics import JobTopics
from logeion.console.jobs import REPORT_MS, RunnerStatus, sanitize_text
from logeion.wire.errors import LogeionError

from . import remains
from .machine import GRACE_S, Clear, Effect, RunnerMachine, Say, Start, Stop
from .plan import AGENT, KEEPER, UNNOTED, Note, Plan, try_read_json, try_write_json
from .process import RunnerActor

log: logging.Logger = logging.getLogger(__name__)

# How often the Agent looks at its instances, at their memory, and for orders.
TICK_S, MEMORY_S, ORDERS_S = 0.2, 1.0, 0.5
# The pause after a failed report, or a failed look for orders.
RETRY_S = 2.0
# How long one call to the cluster may take, and how long the clearing up after a death.
CALL_S, CLEAR_S = 4.0, 5.0
# What a stop may take after the instances have ended: to clear up, and to send the last report.
FAREWELL_S = 30.0


class Agent(RunnerActor):
    """The Agent's process."""

    def run_main_loop(self) -> None:
        set_process_hello(self.spec.build_hello())
        asyncio.run(self._run_agent_tasks())
        # All is done, so the tree is to end. Otherwise the Supervisor would start another Agent.
        os.kill(os.getppid(), signal.SIGTERM)

    async def _run_agent_tasks(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            await AgentShell(self.plan, self.spec, tasks).run(self.signals)


class AgentShell:
    """An exception in any of the ``tasks`` ends the Agent."""

    def __init__(self, plan: Plan, spec: ActorSpec, tasks: asyncio.TaskGroup) -> None:
        self._plan, self._spec, self._group = plan, spec, tasks
        self._loop = asyncio.get_running_loop()
        self._cluster = plan.connect()
        self._cluster.deadline_s = self._cluster.request_timeout_s = CALL_S
        self._topics = JobTopics(self._cluster, plan.name)
        self._remains = remains.Remains(self._cluster)
        self._heard: asyncio.Queue[m.AnyMessage] = asyncio.Queue()
        self._supervisor = SupervisorEnd(self._loop, plan.run_dir, self._heard.put_nowait)
        self._tasks: set[asyncio.Task[None]] = set()
        self._turn, self._news = asyncio.Event(), asyncio.Event()
        self._pipes: set[int] = set()
        self._keepers: dict[int, int] = {}
        # What does not work, by what the Agent tried to do.
        self._problems: dict[str, str] = {}
        # The errors whose texts are published, and whether that was refused. More refusals would be a finding.
        self._told: object = None, None
        self._is_refused = False

    async def run(self, signals: int) -> None:
        """Run until the machine has nothing more to do."""
        LaneListener(self._loop, socket_path(self._plan.run_dir, AGENT), _install_ping_handler)
        self._machine = machine = await self._adopt_running_keepers()
        self._status = machine.build_status()
        self._loop.add_reader(signals, self._on_signal, signals)
        for work in (
            self._handle_supervisor_events(),
            self._poll_orders_forever(),
            self._report_status_forever(),
            self._monitor_memory(),
        ):
            self._spawn_task(work)
        while True:
            self._turn.clear()
            for effect in machine.step(self._loop.time()):
                self._apply_effect(effect)
            self._update_status()
            if machine.is_finished:
                break
            await _wait_for_event(self._turn, TICK_S)
        if not machine.stopping:
            with contextlib.suppress(OSError):
                self._plan.finished_marker_file.touch()
        for task in self._tasks:
            task.cancel()
        if "report" not in self._problems:
            await self._report_error_texts(self._status)
            await self._try_cluster_call("report", self._topics.publish_status(self._status))
        await self._topics.aclose()
        await self._cluster.close()

    async def _adopt_running_keepers(self) -> RunnerMachine:
        self._supervisor.send(m.ListActors(number=1))
        while not (isinstance(listed := await self._heard.get(), m.ActorsListed) and listed.number):
            continue
        plan, limits = self._plan, self._plan.limits
        earlier = try_read_json(plan.status_file, RunnerStatus)
        if earlier is None or earlier.run != plan.run:
            count = limits.instances
            earlier = RunnerStatus(host=plan.host, run=plan.run, given=count, wanted=count, most=limits.most)
        keepers = {_instance_number(entry.actor): entry for entry in listed.actors if entry.kind == KEEPER}
        for number, entry in keepers.items():
            self._keepers[number] = entry.pid
            self._open_progress_pipe(number)
        living = {number: entry.incarnation for number, entry in keepers.items()}
        # The instances that have ended while there was no Agent.
        notes = {
            instance.number: try_read_json(plan.keeper_note_path(instance.number), Note)
            for instance in earlier.instances
            if instance.pid
        }
        ended = {number: note for number, note in notes.items() if note is not None and number not in living}
        living |= {number: note.incarnation for number, note in ended.items()}
        machine = RunnerMachine(limits, earlier, living, self._loop.time(), max(time.time_ns(), listed.highest))
        for number, note in ended.items():
            machine.on_instance_exited(number, note.incarnation, note.status, self._loop.time())
        return machine

    def _spawn_task(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._group.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _on_signal(self, signals: int) -> None:
        if signal.SIGTERM in os.read(signals, 4096):
            self._machine.stop()
            self._turn.set()

    # The instances

    def _apply_effect(self, effect: Effect) -> None:
        match effect:
            case Start(number, incarnation):
                self._open_progress_pipe(number)
                remains.clear_recorded_groups(self._plan.state_dir(number))
                spec = replace(self._spec, actor=f"{KEEPER}/{number}", kind=KEEPER).encode()
                start = m.StartActor(actor=f"{KEEPER}/{number}", kind=KEEPER, incarnation=incarnation, spec=spec)
                self._supervisor.send(start)
            case Stop(number, incarnation, force):
                self._supervisor.send(m.StopActor(actor=f"{KEEPER}/{number}", incarnation=incarnation, force=force))
            case Clear():
                self._spawn_task(self._clean_up_dead_instance(effect))
            case Say(text, bad):
                log.log(logging.WARNING if bad else logging.INFO, "%s", text)

    async def _handle_supervisor_events(self) -> None:
        while True:
            match message := await self._heard.get():
                case m.ActorStarted():
                    self._keepers[_instance_number(message.actor)] = message.pid
                case m.ActorExited() if message.actor != AGENT:
                    number = _instance_number(message.actor)
                    self._keepers.pop(number, None)
                    unnoted = {own: code for code, own in UNNOTED.items()}
                    status = unnoted.get(message.status, self._read_keeper_note(number, message.incarnation).status)
                    self._machine.on_instance_exited(number, message.incarnation, status, self._loop.time())
            self._turn.set()

    def _read_keeper_note(self, number: int, incarnation: int) -> Note:
        note = try_read_json(self._plan.keeper_note_path(number), Note)
        return note if note is not None and note.incarnation == incarnation else Note(incarnation, 0)

    def _open_progress_pipe(self, number: int) -> None:
        if number not in self._pipes:
            self._pipes.add(number)
            with contextlib.suppress(FileExistsError):
                os.mkfifo(self._plan.progress_pipe_path(number), 0o600)
            # Opened for writing too: otherwise the pipe would be readable for ever after each writer's end.
            pipe = os.open(self._plan.progress_pipe_path(number), os.O_RDWR | os.O_NONBLOCK)
            self._loop.add_reader(pipe, self._on_progress_pipe_readable, number, pipe)

    def _on_progress_pipe_readable(self, number: int, pipe: int) -> None:
        with contextlib.suppress(BlockingIOError):
            self._machine.on_progress_data(number, os.read(pipe, 65_536), self._loop.time())

    async def _monitor_memory(self) -> None:
        while self._plan.limits.memory:
            await asyncio.sleep(MEMORY_S)
            for number, keeper in list(self._keepers.items()):
                self._machine.on_memory_measured(
                    number, host.memory_used_bytes(host.pids_with_descendants(host.child_pids(keeper), of_threads=True))
                )

    async def _clean_up_dead_instance(self, effect: Clear) -> None:
        instance_id, due = self._plan.instance_id(effect.number), self._loop.time() + GRACE_S
        named = remains.read_recorded_groups(self._plan.state_dir(effect.number))
        dead: list[remains.DeadMember] = []
        done = await asyncio.gather(
            self._try_cluster_call("abort transactions", self._remains.abort_transactions(instance_id)),
            self._try_cluster_call("find members", self._remains.collect_instance_members(instance_id, named, dead)),
        )
        reached = all(done) or await self._is_cluster_reachable()
        if not effect.returns:
            await self._remove_dead_members(dead)
        self._machine.on_cleanup_done(effect.number, reached=reached)
        self._turn.set()
        if effect.returns:
            await asyncio.sleep(due - self._loop.time())
            await self._remove_dead_members([member for member in dead if not member.kept])

    async def _is_cluster_reachable(self) -> bool:
        """A cluster that refuses the runner's login counts as reachable: the program has a login of its own."""
        try:
            await self._cluster.retrying(self._cluster.start, what="the list of brokers")
        except LogeionError as error:
            return not retry_advice(error).retry
        return True

    async def _remove_dead_members(self, dead: list[remains.DeadMember]) -> None:
        await asyncio.gather(
            *(self._try_cluster_call("remove a member", self._remains.remove_group_member(member)) for member in dead)
        )

    # The program's topics

    async def _poll_orders_forever(self) -> None:
        async def fetch_and_apply_orders() -> None:
            try:
                self._machine.on_operator_commands(await self._topics.fetch_latest_orders(self._plan.host))
            except LogeionError as error:
                if not retry_advice(error).retry:
                    self._machine.on_operator_commands(None)
                raise

        while True:
            worked = await self._try_cluster_call("read commands", fetch_and_apply_orders())
            self._turn.set()
            await asyncio.sleep(ORDERS_S if worked else RETRY_S)

    def _update_status(self) -> None:
        for number, instance in self._machine.instances.items():
            if (
                instance.incarnation
                and not instance.pid
                and (pid := self._read_keeper_note(number, instance.incarnation).pid)
            ):
                self._machine.on_instance_launched(number, pid, self._loop.time())
                log.info("instance %d has started pid=%d", number, pid)
        status = replace(self._machine.build_status(), problem=self._problems.get("read commands", ""))
        if status != self._status:
            self._status = status
            try_write_json(self._plan.status_file, status)
            self._news.set()

    async def _report_status_forever(self) -> None:
        while True:
            self._news.clear()
            if not await self._try_cluster_call("report", self._topics.publish_status(status := self._status)):
                await asyncio.sleep(RETRY_S)
                continue
            await self._report_error_texts(status)
            await asyncio.sleep(TICK_S)
            await _wait_for_event(self._news, REPORT_MS / 1000)

    async def _report_error_texts(self, status: RunnerStatus) -> None:
        async def publish_texts() -> None:
            try:
                await self._topics.publish_error_texts(status)
            except LogeionError as error:
                self._is_refused = not retry_advice(error).retry
                raise
            self._told = status.error, status.crash

        if (status.error, status.crash) != self._told and not self._is_refused:
            await self._try_cluster_call("report the texts of errors", publish_texts())

    async def _try_cluster_call(self, what: str, call: Coroutine[Any, Any, None]) -> bool:
        """Whether a call to the cluster has worked. Of failures in a row, only the first is logged."""
        try:
            async with asyncio.timeout(CLEAR_S):
                await call
        except (LogeionError, TimeoutError) as error:
            problem = f"cannot {what}: {said(error) or 'the cluster takes too long'}"
            if what not in self._problems:
                log.warning("%s", problem)
            self._problems[what] = sanitize_text(problem)
            return False
        if self._problems.pop(what, None):
            log.info("can %s again", what)
        return True


async def _wait_for_event(event: asyncio.Event, seconds: float) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()


def _instance_number(actor: str) -> int:
    return int(actor.partition("/")[2])


def _install_ping_handler(lane: Lane) -> None:
    """The command asks for signs of life."""

    def reply_with_pong(lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        lane.reply(request, m.Pong())

    lane.on_message = reply_with_pong

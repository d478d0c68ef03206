"""Worker: a process in which many Partitions, Replicas and Coordinators run, each an actor of its own.

Node asks a worker to start and to end actors, and hears from it which have ended. The worker decides nothing: what runs
where is Node's business (``node/machine/workers.py``).
"""

from __future__ import annotations

import asyncio
import logging
import os
import resource
from collections import OrderedDict
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property

import msgspec

from .. import messages as m
from ..component import handles
from ..lanes.lane import Lane
from ..messages.exit_codes import EXIT_CRASH, EXIT_LOST, EXIT_MOVED
from ..partition.actor import PartitionShell
from ..replica.actor import ReplicaShell
from ..replica.finder import Finder
from ..runtime.faults.debug_requests import raise_injected_crash
from ..runtime.loop.pacer import Line
from ..runtime.resident import KILLED, Resident
from ..runtime.shell import Shell, TellSupervisor, load_shell_class
from ..runtime.specs import ActorSpec, FollowerSpec, GroupSpec, LeaderSpec
from ..runtime.system import System
from ..storage.open_logs import OpenLogs
from ..storage.openings import Openings
from ..storage.rounds import Rounds
from ..storage.shared_syncs import SharedSyncs
from ..storage.shell import Shared
from . import log_figures
from .load_meter import LoadMeter
from .old_records import OldRecords
from .search_reads import SearchReads

log: logging.Logger = logging.getLogger(__name__)

# Threads for the disk, which all actors of the worker share.
THREADS = 16
# How many logs of a worker have open files. The others rest until they are used, and cannot use the journal.
OPEN_LOGS = 5000
# A worker with more actors leaves the last sync of small logs to Node, when the node stops.
MANY = 100
# The maximum number of actors that are stopped in one turn of the loop. The deletion of a topic may stop thousands.
STOPS = 8
# The exit statuses that are no failures, as the log tells them.
_PLAIN_ENDS = {0: "cleanly", KILLED: "on request", EXIT_MOVED: "to move", EXIT_LOST: "without its partition"}


class WorkerShell(Shell):
    """Starts residents, and ends them, as Node says."""

    serves_clients = True

    def __init__(self, spec: ActorSpec, system: System, tell_supervisor: TellSupervisor) -> None:
        super().__init__(spec, system, tell_supervisor)
        self._search_reads = SearchReads(self.system)
        self.residents: dict[str, Resident] = {}
        self._restarts: dict[str, int] = {}
        # The highest incarnation that was ever to start here.
        self._highest = 0
        self._pool: ThreadPoolExecutor | None = None
        # A log has up to eight files open.
        self._open_logs = OpenLogs(min(OPEN_LOGS, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 16))
        self._openings = Openings(self.loop, self._has_ready_callbacks)
        self._leaving = False
        # The actors that Node wants stopped, and whether by force.
        self._to_stop: OrderedDict[Resident, bool] = OrderedDict()
        self._stopped = 0
        self._paused: set[Resident] = set()
        self._rounds = Rounds(self.loop)
        self._old_records = OldRecords(self, self.residents)
        self._finder = Finder(self.system)
        # Set when no actor is left that has served.
        self._quiet = asyncio.Event()

    def on_node_lane(self) -> None:
        """Send a new Node the list of this worker's actors. Node asks for no start before it has that list."""
        running = [self._actor_entry(resident) for resident in self.residents.values()]
        self.send_to_node(m.ActorsListed(actors=running, highest=self._highest))
        # A new Node does not know of pauses, and would never end them.
        self._resume_paused_actors()

    def _actor_entry(self, resident: Resident) -> m.ActorEntry:
        spec = resident.spec
        return m.ActorEntry(
            actor=spec.actor,
            kind=spec.kind,
            incarnation=spec.incarnation,
            pid=os.getpid(),
            restarts=self._restarts.get(spec.actor, 0),
        )

    @handles(m.DescribeLogs)
    def _describe_logs(self, lane: Lane, request: int, message: m.DescribeLogs) -> m.Message:
        if message.background:
            return log_figures.describe_logs(
                self.residents.values(), message, self._search_reads.check_cached_or_prefetch
            )
        return log_figures.describe_logs(self.residents.values(), message)

    @handles(m.DescribeSyncs)
    def _describe_syncs(self, lane: Lane, request: int, message: m.DescribeSyncs) -> m.Message:
        times = self._syncs.times
        return m.SyncsDescribed(
            usual_s=times.typical_wait_s(self.loop.time()), counts=times.counts, total_s=times.total_s
        )

    @handles(m.ListOldSegments)
    async def _list_old_segments(self, lane: Lane, request: int, message: m.ListOldSegments) -> m.Message:
        return await self._old_records.list_segments()

    @handles(m.PreviewOldSegments)
    async def _preview_old_segments(self, lane: Lane, request: int, message: m.PreviewOldSegments) -> m.Message:
        return await self._old_records.preview_segments(message.wanted_bytes)

    @handles(m.DeleteOldSegments)
    async def _delete_old_segments(self, lane: Lane, request: int, message: m.DeleteOldSegments) -> m.Message:
        await self._old_records.delete_segments(message)
        return m.Done()

    @handles(m.MoveLeader)
    def _on_move_leader(self, lane: Lane, request: int, message: m.MoveLeader) -> None:
        if (resident := self._find_resident(message)) is not None:
            resident.move_to_other_worker()

    @handles(m.StopActor)
    def _stop_actor(self, lane: Lane, request: int, message: m.StopActor) -> None:
        if (resident := self._find_resident(message)) is not None:
            self._to_stop[resident] = message.force or self._to_stop.get(resident, False)
            self._stop_queued_actors()

    def _find_resident(self, message: m.StopActor | m.MoveLeader) -> Resident | None:
        resident = self.residents.get(message.actor)
        return resident if resident is not None and resident.spec.incarnation == message.incarnation else None

    def _stop_queued_actors(self) -> None:
        while self._to_stop and self._stopped < STOPS:
            self._stopped += 1
            if self._stopped == STOPS:
                self.loop.call_soon(self._continue_stopping_actors)
            resident, force = self._to_stop.popitem(last=False)
            if force:
                resident.kill()
            else:
                resident.stop()

    def _continue_stopping_actors(self) -> None:
        self._stopped = 0
        self._stop_queued_actors()

    def work_metrics(self) -> dict[str, m.Work]:
        return super().work_metrics() | {
            actor: resident.loop.work_metrics() for actor, resident in self.residents.items()
        }

    def inject_actor_fault(self, message: m.InjectActorFault) -> bool:
        resident = self.residents.get(message.actor)
        if resident is None:
            return super().inject_actor_fault(message)
        match message.how:
            case "kill":
                resident.kill()
            case "pause":
                resident.loop.pause()
                self.system.pacer.grant_next_claims()
                self._paused.add(resident)
            case "resume":
                resident.loop.resume()
            case "move":
                resident.move_to_other_worker()
            case "restart":
                resident.stop()
            case "crash":
                resident.loop.enter(raise_injected_crash)
        return True

    def _resume_paused_actors(self) -> None:
        while self._paused:
            self._paused.pop().loop.resume()

    @handles(m.StartActor)
    def _on_start_actor(self, lane: Lane, request: int, message: m.StartActor) -> None:
        self._highest = max(self._highest, message.incarnation)
        if self._leaving:
            self.send_to_node(m.ActorExited(actor=message.actor, incarnation=message.incarnation, status=0))
            return
        if message.actor in self.residents:
            log.warning("start refused actor=%s incarnation=%s", message.actor, message.incarnation)
            self.send_to_node(m.ActorExited(actor=message.actor, incarnation=message.incarnation, status=EXIT_CRASH))
            return
        spec = ActorSpec.decode(message.spec)
        spec = msgspec.structs.replace(spec, incarnation=message.incarnation, config=self.spec.config)
        self._restarts[spec.actor] = message.restarts
        self.residents[spec.actor] = self.make_resident(spec)
        self._update_process_title()

    def make_resident(self, spec: ActorSpec) -> Resident:
        """Start this actor in the process."""
        if self._pool is None:
            self._pool = ThreadPoolExecutor(THREADS, thread_name_prefix="disk")
            LoadMeter(
                self.loop, self.residents, self.send_to_node, Line(self.system.pacer, self.loop).add_with_backpressure
            )
        return Resident(
            spec,
            self._create_shell,
            process=self.loop,
            pool=self._pool,
            lane_table=self.system.lane_table,
            pacer=self.system.pacer,
            on_end=self.on_resident_exited,
            on_hung=self._on_resident_hung,
        )

    @cached_property
    def _syncs(self) -> SharedSyncs:
        return SharedSyncs(self.system, others_busy=self._has_ready_callbacks)

    @property
    def shared_log_services(self) -> Shared:
        """What the logs of this worker share."""
        return Shared(self._syncs, self._open_logs, self._rounds)

    def share_metadata(self, system: System) -> None:
        """Let the actor of this system read the worker's image of the metadata, until ``on_resident_exited``."""
        system.metadata = self.system.metadata

    def _create_shell(self, spec: ActorSpec, system: System) -> Shell:
        self.share_metadata(system)
        system.disk_space = self.system.disk_space
        shared = self.shared_log_services
        match spec:
            case LeaderSpec():
                # A restarted leader opens its log at once: the last start may have failed at just that.
                return PartitionShell(spec, system, shared, None if self._restarts.get(spec.actor) else self._openings)
            case FollowerSpec():
                return ReplicaShell(spec, system, shared, self._finder)
            case _:
                return load_shell_class(spec.kind)(spec, system)

    def _has_ready_callbacks(self) -> bool:
        """Whether an actor has something to do in this turn of the loop."""
        return bool(getattr(self.loop, "_ready", None) or getattr(self.loop, "last_calls", None))

    def _on_resident_hung(self, resident: Resident) -> None:
        """End the process, for only that makes sure that the actor's threads write nothing later."""
        # The recovery of a large log may take long, and does no harm: the next actor waits until the recovery ends.
        if self.residents.get(resident.spec.actor) is resident and resident.has_served:
            log.critical("the worker process ends: a thread of %s does not return", resident.spec.actor)
            self.system.exit(EXIT_CRASH)

    def on_resident_exited(self, resident: Resident, status: int) -> None:
        """Nothing of this actor is left: Node may start the next one."""
        spec = resident.spec
        del self.residents[spec.actor]
        self._paused.discard(resident)
        self.system.metadata.remove_readers(resident.loop)
        restarts = self._restarts.pop(spec.actor, 0) + 1
        # Without a lane nothing is lost: the next Node gets the list of actors.
        self.send_to_node(
            m.ActorExited(actor=spec.actor, incarnation=spec.incarnation, restarts=restarts, status=status)
        )
        # Thousands of groups may expire together. Node logs that at a bounded rate.
        usual = logging.DEBUG if isinstance(spec, GroupSpec) and m.UPKEEP in spec.configs else logging.INFO
        log.log(
            usual if status in _PLAIN_ENDS else logging.WARNING,
            "actor exited actor=%s incarnation=%s %s",
            spec.actor,
            spec.incarnation,
            _PLAIN_ENDS.get(status, f"status={status}"),
        )
        self._update_process_title()
        if self._leaving and not self._has_serving_resident():
            self._quiet.set()

    def _update_process_title(self) -> None:
        """Name the process for its actor, if it has only one."""
        if len(self.residents) == 1:
            self.system.set_process_title(next(iter(self.residents.values())).spec.process_title)
        elif len(self.residents) in (0, 2):
            self.system.set_process_title(self.spec.process_title)

    async def stop(self) -> None:
        """End all residents cleanly. A recovery that is under way ends with the process."""
        self._resume_paused_actors()
        self._leaving = True
        self._open_logs.closing_many = len(self.residents) > MANY
        self._quiet.clear()
        for resident in list(self.residents.values()):
            resident.stop()
        if self._has_serving_resident():
            await self._quiet.wait()

    def _has_serving_resident(self) -> bool:
        return any(resident.has_served for resident in self.residents.values())

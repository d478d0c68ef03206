"""Node: this host's agent, as a process. Node starts and stops actors as the metadata log says, and reports them."""

from __future__ import annotations

import logging
from collections import deque
from functools import partial
from itertools import count
from pathlib import Path
from typing import assert_never, get_args

import msgspec

from logeion.host import cpu_and_memory_limits
from logeion.wire.errors import NotControllerError

from .. import messages as m
from ..component import handles
from ..kinds import EACH_NODE, KINDS, OWN_PROCESS, WHILE_NEEDED, kinds_with_placement
from ..lanes.alarm import Alarm
from ..lanes.bind import bind
from ..lanes.cluster_port import HostPort
from ..lanes.lane import Lane, socket_path
from ..lanes.pool import LanePool
from ..lanes.port_file import PortFile
from ..lanes.tls import admin_http_ssl_context
from ..metadata.features import OFFERED, OFFERED_WITH_STORE
from ..metadata.image import MetadataImage
from ..metadata.safety import settings_to_report
from ..rules.queue_letters import topic_to_create
from ..runtime.output.log_limit import LogLimit
from ..runtime.shell import Shell
from ..settings import log_levels
from ..settings.addresses import advertised_host_port, parse_address
from ..settings.resources import LOGGER
from ..storage import identity
from .chaos.injector import Injector
from .chaos.steering import NodeSteering
from .controller_lane import BEAT_S, ControllerLane
from .cut_off import CutOffWatch
from .disk import clean_shutdown
from .disk.room_maker import RoomMaker
from .disk.sweeper import Sweeper
from .disk.watch import DiskWatch
from .findings.local import LocalFindings
from .http.access import create_guard_and_save_tokens
from .http.server import AdminPort
from .http.view import NodeView
from .leader_lookups import LeaderLookups
from .machine import events
from .machine.companions import QUEUES_MAX
from .machine.full_disk import build_handover_request
from .machine.leaders import find_leader
from .machine.local import LEADER
from .machine.machine import NodeMachine
from .machine.workers import KIND as WORKER
from .machine.workers import WORKER_KINDS
from .monitor.figures.history_sampler import keep_history
from .monitor.service import Monitor
from .monitor.tree.inspector import Inspector
from .monitor.watches.blocking_limits import BlockingLimits
from .monitor.watches.certificate_watch import CertificateWatch
from .monitor.watches.cpu_watch import CpuWatch
from .pinger import Pinger
from .reach import ReachWatch
from .repair.service import Repairs
from .specs import start_actor_message, start_worker_message, stop_actor_message
from .voter_lanes import make_voter_lane_pool

log: logging.Logger = logging.getLogger(__name__)

# A node with more partitions logs only the starts that follow a crash.
NAMED_MAX = 1_000
PROCESSES = kinds_with_placement(*OWN_PROCESS)


def _peer_hello(lane: Lane) -> m.Hello:
    assert lane.peer is not None, "an accepted lane begins with its peer's Hello"
    return lane.peer


class NodeShell(Shell):
    """The machine's effects: messages to the Supervisor, the Controller, the actors; directories; the admin HTTP."""

    tells_node = False

    async def start(self) -> None:
        """Listen for the actors, dial the Controller, ask the Supervisor for its list."""
        spec = self.spec
        self.data_dir: Path = Path(spec.data_dir)
        files = self.system.files
        new_id = self.system.new_id().replace("-", "")
        self.identity: identity.Identity = identity.load_or_create(self.data_dir, spec.node, new_id, files)
        # The port is bound now, so that its address can be announced. HTTP is served later.
        self.admin: AdminPort = await self.open_admin_port()
        voters = self.config.voter_addresses()
        cores, memory = cpu_and_memory_limits()
        self.machine: NodeMachine = NodeMachine(
            spec.node,
            starts_max=self.config.max_concurrent_starts(cores),
            workers_max=self.config.max_workers(cores, memory),
            heartbeat_s=self.config.heartbeat_and_session_s()[0],
            voters=sorted(voters),
            first_incarnation=self.system.now_ms() * 1_000,
            image=MetadataImage(self.config.topic_defaults(), self.spec.node),
            coordinators_max=self.config.groups.coordinators_max or self.config.memory_budget().max_groups,
            queues_max=self.config.groups.coordinators_max or QUEUES_MAX,
            on_news=lambda image, record: self.monitor.chronicle.on_metadata_record(image, record),
        )
        # Events that have come while another one is dealt with.
        self._events: deque[events.AnyEvent] = deque()
        self._stepping = self._concluding = self._stopped = False
        self._boot_id, self._mount_id = files.boot_id(), files.mount_id(str(self.data_dir))
        # The same for as long as this Supervisor lives: a Node that restarts is not a broker that restarts.
        self._incarnation = f"{self.identity.directory_id}:{self._boot_id}:{self.system.supervisor_id()}"
        self._clean = clean_shutdown.consume_marker(self.data_dir, self.identity.directory_id, files)
        self._killed = False
        # The log levels that were set at run time, as Node last told its processes; None until they are known.
        self._levels: dict[str, str] | None = None
        # The same for the kinds that run only while they are needed.
        self._needed: list[str] | None = None
        self._while_needed = [
            KINDS[kind] for kind in kinds_with_placement(WHILE_NEEDED) if self.config.runs_actor_kind(kind)
        ]
        self._lanes: dict[str, Lane] = {}
        # The AwaitReady requests: lane, request number, and how many nodes must be in the cluster.
        self._awaiting: list[tuple[Lane, int, int]] = []
        self._alarm = Alarm(self.loop, lambda: self._post_event(events.Elapsed()))
        self._ready = self._swept = False
        self._draining: dict[int, tuple[Lane, int]] = {}
        self._drains = count(1)
        self._serves_http = False
        self._blocking_limits = BlockingLimits(spec.node)
        self._cpu = CpuWatch(spec.node, self._list_serving_pids)
        self._log_limit = LogLimit(self.loop.time)
        self._sweeper = Sweeper(self.system, self.data_dir, self._post_event)
        self._room_maker = RoomMaker(self.loop, self._list_worker_lanes, lambda: self._ready)
        # Without another voter, no new leader could be elected while this disk hangs.
        hung_s = self.config.node.disk_hung_ms / 1000 if voters else 0.0
        self._disk = DiskWatch(self.system, spec.run_dir, hung_s, needed=lambda: bool(self.machine.beats.voters))
        self._pinger = Pinger(self.system, self._post_event)
        for table in self.machine.tables:
            table.activity = self._pinger.process_activity
        session_s = self.config.heartbeat_and_session_s()[1]
        self.reach: ReachWatch = ReachWatch(self.system, self.machine.state, session_s, self._post_event)
        self.monitor: Monitor = Monitor(self, self.machine.state, self._lanes, self.reach.problems)
        certificates = CertificateWatch(self.system, self.config, spec.node)
        self._findings = LocalFindings(self.monitor, self.config, certificates, self._blocking_limits, self._cpu)
        self.monitor.offsets.find_locally = self._findings.gather_findings
        self.monitor.offsets.add_schedule = self._findings.add_schedule
        self.repairs: Repairs = Repairs(self, self.monitor, self._post_event)
        self._inspector = Inspector(self, self.machine, self._lanes)
        self._injector = Injector(self, self.machine, self._inspector, self.repairs)
        self.steering: NodeSteering = NodeSteering(self, self.machine.state, self._inspector, self._injector)
        self._cut_off = CutOffWatch(
            self.system,
            self.config,
            self.machine,
            tell=lambda nodes: self._run_effect(events.ToGateways(message=m.CutOffJudged(nodes=nodes))),
            fault_cuts=self._injector.cuts_link_to,
        )
        self._listeners = [self.system.listen(socket_path(spec.run_dir, "node"), self._on_lane_opened)]
        self._hosts: HostPort | None = None
        self._detours: LanePool[int] | None = None
        if voters:
            self._hosts = self.open_cluster_port()
            self._detours = make_voter_lane_pool(self.system, lambda: {**voters, **self.machine.image.voters})
        self._controller_lane = ControllerLane(
            self.system,
            spec.run_dir,
            step=self._post_event,
            image=lambda: self.machine.image,
            applied=lambda: self.machine.state.applied,
            registration=self._build_registration,
        )
        self.tell_supervisor(m.ListActors())
        self.admin.defer_until_first_client(self.loop, self._serve_http)
        self.start_sampling()

    async def open_admin_port(self) -> AdminPort:
        """Bind the port of the admin HTTP, the same one again after a restart."""
        http = self.config.http
        self._guard = create_guard_and_save_tokens(self.config, self.data_dir)
        file = PortFile(self.spec.run_dir / "admin-port", shared=False)
        tls = admin_http_ssl_context(self.config) if http.cert_file else None
        admin = AdminPort(http.bind, await file.choose_port(http.bind, http.port, first=True), tls)
        file.save_port(admin.port)
        return admin

    def start_sampling(self) -> None:
        """Sample the figures of the console's charts, also while no console is open, and the use of CPU and disk."""
        self.spawn(keep_history(self.monitor))
        self.spawn(self._cpu.watch(self.loop))
        self.spawn(self._findings.watch_disk(self._room_maker))

    def _list_serving_pids(self) -> list[int]:
        peers = (lane.peer for lane in self._lanes.values() if self._ready)
        return [peer.pid for peer in peers if peer is not None and peer.kind in (WORKER, "gateway")]

    def open_cluster_port(self) -> HostPort:
        """Let other hosts reach the actors of this one."""
        system, run_dir, cluster = self.system, self.spec.run_dir, self.config.cluster
        lookups = LeaderLookups(self.loop, self.machine.state)
        parts = {m.MONITOR: self.monitor, m.REPAIR: self.repairs, m.STEERING: self.steering, m.LEADERS: lookups}
        self._listeners += (system.listen(socket_path(run_dir, name), part.accept_lane) for name, part in parts.items())
        return HostPort(
            system.loop, bind([cluster.bind], cluster.port), run_dir, system.cluster_secret(), system.cluster_tls()
        )

    async def stop(self) -> None:
        """Close all lanes and ports, and mark the stop as clean if all actors have ended well."""
        self._stopped = True
        self.cancel_tasks()
        self._alarm.close()
        self._controller_lane.close()
        if self._detours is not None:
            self._detours.close()
        if self._hosts is not None:
            self._hosts.close()
        for listener in self._listeners:
            listener.close()
        self.admin.close()
        # The next Node takes up a repair that is under way.
        self.repairs.cancel_tasks()
        self.monitor.close()
        self._sweeper.close()
        self._disk.cancel_tasks()
        self._cut_off.cancel_tasks()
        self.reach.cancel_tasks()
        if not self._killed and not self.machine.state.actors:
            clean_shutdown.sync_and_write_marker(self.data_dir, self.identity.directory_id, self.system.files)

    def on_supervisor_message(self, message: m.AnyMessage) -> None:
        """Handle a message of the Supervisor."""
        if isinstance(message, (m.ActorsListed, m.ActorStarted, m.ActorExited)):
            self.steering.on_actor_report(message)
            self._post_event(message)
        if isinstance(message, m.ActorsListed):
            # A new lane begins with a list, and the old lane may have lost a message.
            self._needed = None

    # The machine and its effects

    def _post_event(self, event: events.AnyEvent) -> None:
        """Let the machine take this event, after those that have come before."""
        self._events.append(event)
        if not self._stepping:
            self._stepping = True
            try:
                while self._events:
                    self._process_event(self._events.popleft())
            finally:
                self._stepping = False

    def _process_event(self, event: events.AnyEvent) -> None:
        for effect in self.machine.step(event, self.loop.time()):
            self._run_effect(effect)
        if not self._concluding:
            self._concluding = True
            self.loop.call_soon(self._finish_event_batch)
        if isinstance(event, events.BeatAnswered):
            self._cut_off.on_heartbeat_response()
            self.reach.on_heartbeat_response()
        if isinstance(event, m.Committed) and self.machine.state.caught_up:
            self.monitor.chronicle.record_membership_changes(self.machine.image, self.machine.state.quorum_leader)
            self._broadcast_log_levels()
            self._sweeper.on_metadata_committed(event, self.machine.state)
            self._injector.on_metadata_changed()
            if self._hosts is not None:
                self.reach.on_metadata_changed()
        if self.machine.image.cluster_id not in ("", self.identity.cluster_id):
            self.identity = identity.adopt_cluster_id(
                self.data_dir, self.identity, self.machine.image.cluster_id, self.system.files
            )
        if self.machine.state.caught_up and not self._swept:
            self._swept = True
            self._sweeper.spawn(self._sweeper.remove_stale_directories(self.machine.state))

    def _finish_event_batch(self) -> None:
        """Once for all events of a turn of the loop: set the timer, and tell that the node is ready."""
        self._concluding = False
        if self._stopped:
            return
        self._alarm.reschedule(self.machine.deadline)
        if self.machine.state.caught_up:
            self._report_needed_actors()
        if not self._ready and self.machine.readiness.ready:
            self._ready = True
            log.info("ready node=%d partitions=%d", self.spec.node, len(self.machine.state.locals))
        if self._awaiting:
            self._reply_to_ready_waiters()

    def _broadcast_log_levels(self) -> None:
        levels = self.machine.image.config_overrides(LOGGER, str(self.spec.node))
        if levels != self._levels:
            self._levels = dict(levels)
            log_levels.apply_levels(self.config.log.level, levels)
            message = m.LogLevels(levels=self._levels)
            self.tell_supervisor(message)
            for lane in self._lanes.values():
                if lane.peer is not None and lane.peer.kind not in WORKER_KINDS:
                    lane.tell(message)

    def _report_needed_actors(self) -> None:
        needed = [kind.name for kind in self._while_needed if kind.needed(self.machine.image)]
        if needed != self._needed:
            self._needed = needed
            self.tell_supervisor(m.KeepActors(kinds=needed))

    def _run_effect(self, effect: events.AnyEffect) -> None:
        match effect:
            case events.StartWorker():
                self.tell_supervisor(start_worker_message(self.spec, effect))
            case events.ToWorker():
                self._send_to_worker(effect)
            case events.Stop():
                if effect.force:
                    log.warning("killing %s: %s", effect.actor, effect.reason)
                self.tell_supervisor(stop_actor_message(effect))
            case events.Hung():
                self._inspector.errors.record_error(
                    effect.actor, "killed because it gave no sign of life", self.system.now_ms()
                )
            case events.Ended():
                self.monitor.chronicle.on_actor_exited(effect.exit, self.loop.time(), wanted=effect.wanted)
                # A stop is clean only if nothing has to be killed.
                if self.machine.gateways.leaving and effect.exit.status != 0:
                    self._killed = True
            case m.ListActors():
                self.tell_supervisor(effect)
            case m.GrantEpochs() | m.ReplicasDown():
                self._controller_lane.send_request(effect)
            case m.LimitReached():
                self._record_limit_report(effect)
            case events.Register():
                self._controller_lane.register_node()
            case events.ToGateways():
                for actor in [effect.actor] if effect.actor is not None else list(self.machine.gateways.all):
                    lane = self._lanes.get(actor)
                    if lane is not None:
                        lane.tell(effect.message)
            case events.Tell():
                lane = self._lane_to(effect.actor, effect.incarnation)
                if lane is not None:
                    lane.tell(effect.message)
            case events.SendPing():
                excused = self._injector.is_paused_by_operator(effect.actor)
                self._pinger.ping(None if excused else self._lane_to(effect.actor, effect.incarnation), effect)
            case events.Beat():
                self._send_heartbeat(effect)
            case events.Drained():
                lane, request = self._draining.pop(effect.request)
                lane.reply(request, m.Done())
            case events.Mend():
                self.repairs.start_repair(effect)
            case events.RemoveDirectory():
                self._sweeper.queue_removal(effect)
            case _:
                assert_never(effect)

    def _lane_to(self, actor: str, incarnation: int) -> Lane | None:
        lane = self._lanes.get(actor)
        return lane if lane is not None and lane.peer is not None and lane.peer.incarnation == incarnation else None

    def _send_heartbeat(self, effect: events.Beat) -> None:
        if self._disk.hung:
            # Without heartbeats, the Controller fences this node.
            self._run_effect(events.ToGateways(message=m.DiskHangs()))
        elif effect.voter is None or self._detours is None:
            self._controller_lane.send_heartbeat(effect)
        else:
            on_reply = partial(self._controller_lane.on_heartbeat_response, effect.attempt)
            self._detours.call(effect.voter, effect.message, on_reply, BEAT_S)

    def _send_to_worker(self, order: events.ToWorker) -> None:
        lane, what = self._lane_to(order.worker, order.incarnation), order.what
        if lane is None:
            return  # the lane has just closed: the worker lists its actors on the next lane
        usual = logging.INFO if len(self.machine.state.locals) <= NAMED_MAX else logging.DEBUG
        if isinstance(what, events.Stop):
            if what.force:
                wanted = self.machine.is_stopping(what.actor)
                log.log(usual if wanted else logging.WARNING, "killing %s: %s", what.actor, what.reason)
            lane.tell(stop_actor_message(what))
            return
        level = logging.INFO if what.restarts else logging.DEBUG if m.UPKEEP in what.configs else usual
        log.log(
            level, "starting %s epoch=%s incarnation=%d in %s", what.actor, what.epoch, what.incarnation, order.worker
        )
        lane.tell(start_actor_message(self.spec, what))

    def _build_registration(self) -> m.RegisterNode:
        addresses = self.machine.gateways.addresses
        host, port = parse_address(addresses[0], 0) if addresses else (self.config.listeners.bind[0], 0)
        if self.config.listeners.advertise:
            host, port = parse_address(self.config.listeners.advertise, port)
        cluster_host, cluster_port = self.config.cluster_address()
        return m.RegisterNode(
            node=self.spec.node,
            incarnation=self._incarnation,
            directory_id=self.identity.directory_id,
            host=host,
            port=port or self.config.listeners.port,
            rack=self.config.node.rack,
            admin=("https://" if self.config.http.cert_file else "") + self.admin.addresses[0],
            clean=self._clean,
            cluster_host=cluster_host,
            cluster_port=cluster_port,
            boot_id=self._boot_id,
            mount_id=self._mount_id,
            features=OFFERED_WITH_STORE if self.config.tiering.is_enabled else OFFERED,
            listener=self.config.listeners.effective_name,
            more_listeners={
                listener.effective_name: parse_address(advertised_host_port(listener), 0)
                for listener in self.config.listeners.more
            },
            safety=settings_to_report(self.config.topic_defaults()),
            lacks_acls=self.config.acls.enabled is None,
        )

    # The actors of this host

    def _on_lane_opened(self, lane: Lane) -> None:
        peer = _peer_hello(lane)
        if peer.kind == "node":
            self.monitor.offsets.accept_lane(lane)
            return
        self.accept_lane(lane)
        self._lanes[peer.actor] = lane
        if self._levels is not None and peer.kind not in WORKER_KINDS:
            lane.tell(m.LogLevels(levels=self._levels))
        known = self.machine.fixed.get(peer.actor)
        if peer.kind in PROCESSES:
            self._injector.on_process_connected(peer.actor)
            self._inspector.on_process_connected(peer)
            if known.pid != peer.pid if known is not None else peer.kind == WORKER:
                self.tell_supervisor(m.ListActors())
        self._post_event(peer)

    @handles(*get_args(events.OfSender))
    def _on_actor_message(self, lane: Lane, request: int, message: events.OfSender) -> None:
        peer = _peer_hello(lane)
        self.steering.on_actor_report(message)
        self._post_event(events.Said(actor=peer.actor, incarnation=peer.incarnation, message=message))

    @handles(m.StateChanged)
    def _on_state_changed(self, lane: Lane, request: int, message: m.StateChanged) -> None:
        peer = _peer_hello(lane)
        if peer.kind in PROCESSES:
            self._inspector.record_process_state(peer.actor, message.state)
        if message.state == "running":
            self.monitor.chronicle.on_actor_running(peer.actor, self.loop.time())
        if message.cause:
            level = logging.WARNING if message.state == "failed" else logging.DEBUG
            log.log(level, "%s is %s: %s", peer.actor, message.state, message.cause)
        self._post_event(events.Reported(actor=peer.actor, incarnation=peer.incarnation, change=message))

    @handles(m.PartitionWanted, m.LogReport, m.Suspect)
    def _forward_to_machine(
        self, lane: Lane, request: int, message: m.PartitionWanted | m.LogReport | m.Suspect
    ) -> None:
        self._post_event(message)

    @handles(m.GroupChanged)
    def _on_group_changed(self, lane: Lane, request: int, message: m.GroupChanged) -> None:
        self.monitor.chronicle.on_group_changed(message)

    @handles(m.RebalanceCaused)
    def _on_rebalance(self, lane: Lane, request: int, message: m.RebalanceCaused) -> None:
        self.monitor.chronicle.record_rebalance(message)

    @handles(m.OffsetsExpired)
    def _on_offsets_expired(self, lane: Lane, request: int, message: m.OffsetsExpired) -> None:
        self.monitor.chronicle.record_offset_expiry(message)

    @handles(m.OffsetsMissed)
    def _on_offsets_missed(self, lane: Lane, request: int, message: m.OffsetsMissed) -> None:
        self.monitor.chronicle.on_offsets_missed(message)

    @handles(m.GatherLogs)
    async def _on_gather_logs(self, lane: Lane, request: int, message: m.GatherLogs) -> m.Message:
        return await self.monitor.offsets.gather_for_index(message)

    @handles(m.DescribeSyncs)
    async def _describe_disk_sync_times(self, lane: Lane, request: int, message: m.DescribeSyncs) -> m.Message:
        workers = await self.monitor.offsets.gather_sync_times()
        return m.SyncsDescribed(usual_s=max((worker.usual_s for worker in workers.values()), default=0.0))

    @handles(m.JobsDeleted)
    def _on_jobs_deleted(self, lane: Lane, request: int, message: m.JobsDeleted) -> None:
        self.monitor.chronicle.on_jobs_deleted(message)

    @handles(m.ClientActed)
    def _on_client_acted(self, lane: Lane, request: int, message: m.ClientActed) -> None:
        self.monitor.chronicle.record_client_action(message)

    @handles(m.LimitReached)
    def _on_limit_reached(self, lane: Lane, request: int, message: m.LimitReached) -> None:
        self._record_limit_report(message)

    def _record_limit_report(self, report: m.LimitReached) -> None:
        warning = self._blocking_limits.on_limit_reached(report, self.loop.time())
        if warning and self._log_limit.should_log("", report.setting):
            log.warning("%s", warning)

    @handles(m.DescribeLimits)
    async def _describe_limits(self, lane: Lane, request: int, message: m.DescribeLimits) -> m.Message:
        found = await self._findings.gather_warnings()
        # Health looks for hanging transactions by itself.
        warnings = [finding.detail for finding in found.findings if finding.kind != "transaction_hangs"]
        return m.LimitsDescribed(warnings=warnings, disk_full=found.disk_full, unreachable=self.reach.problems())

    @handles(m.ErrorLogged)
    def _on_error_logged(self, lane: Lane, request: int, message: m.ErrorLogged) -> None:
        self._inspector.errors.on_error_logged(message)

    @handles(m.FindLeader)
    def _find_leader(self, lane: Lane, request: int, message: m.FindLeader) -> m.Message:
        return find_leader(self.machine.state, message)

    @handles(m.CreateLettersTopic)
    def _create_letters_topic(self, lane: Lane, request: int, message: m.CreateLettersTopic) -> None:
        if wanted := topic_to_create(self.machine.state.image, message.group, self.config.groups.offsets_retention_ms):
            topic = m.TopicToCreate(name=wanted[0], configs={**wanted[1]})
            self._controller_lane.relay_topic_creation(lane, request, topic)
        else:
            lane.reply(request, m.Done())

    @handles(m.ReadFailed)
    def _on_read_failed(self, lane: Lane, request: int, message: m.ReadFailed) -> None:
        self.repairs.scrub_now((message.topic_id, message.partition), message.offset)

    @handles(m.Drain)
    def _on_drain(self, lane: Lane, request: int, message: m.Drain) -> None:
        number = next(self._drains)
        self._draining[number] = (lane, request)
        log.info("draining")
        self._injector.end_all_faults()
        self._post_event(events.DrainAsked(request=number, timeout_s=message.timeout_ms / 1000))

    @handles(m.Ping)
    def _on_ping(self, lane: Lane, request: int, message: m.Ping) -> m.Pong:
        return m.Pong()

    @handles(m.InjectActorFault, m.Steer)
    def _forward_to_steering(self, lane: Lane, request: int, message: m.InjectActorFault | m.Steer) -> None:
        self.steering.dispatch(lane, request, message)

    @handles(m.AwaitSweep)
    def _reply_when_sweep_done(self, lane: Lane, request: int, message: m.AwaitSweep) -> None:
        self._sweeper.swept.add_done_callback(lambda _: lane.reply(request, m.Done()))

    @handles(m.MakeRoom)
    async def _make_room(self, lane: Lane, request: int, message: m.MakeRoom) -> m.Message:
        await self._room_maker.make_room()
        return m.Done()

    def _list_worker_lanes(self) -> list[Lane]:
        return [lane for lane in self._lanes.values() if _peer_hello(lane).kind == WORKER]

    @handles(m.AwaitReady)
    def _reply_when_ready(self, lane: Lane, request: int, message: m.AwaitReady) -> None:
        self._awaiting.append((lane, request, message.nodes))
        self._reply_to_ready_waiters()

    @handles(m.DiskFull)
    def _on_disk_full(self, lane: Lane, request: int, full: m.DiskFull) -> None:
        """Ask the other voters, because this host's Controller has the same disk. The leader repeats its report."""
        wish = build_handover_request(self.machine.image, self.spec.node, self.machine.state.broker_epoch, full)
        if wish is not None and self._detours is not None:
            for voter in self.machine.beats.voters:
                self._detours.call(voter, wish, lambda reply: None, BEAT_S)

    @handles(m.AlterPartition)
    def _relay_alter_partition(self, lane: Lane, request: int, message: m.AlterPartition) -> None:
        """Relay a leader's ISR proposal to the Controller, with this node's broker epoch."""
        epoch = self.machine.state.broker_epoch
        if epoch is None:
            lane.reply(request, m.Refused(code=NotControllerError.code, reason="this node is not registered"))
        else:
            proposal = msgspec.structs.replace(message, node=self.spec.node, broker_epoch=epoch)
            self.machine.beats.pin_to_local_controller()
            self._controller_lane.relay_isr_proposal(lane, request, proposal)

    def on_lane_closed(self, lane: Lane, reason: str) -> None:
        peer = _peer_hello(lane)
        self._awaiting = [waiting for waiting in self._awaiting if waiting[0] is not lane]
        if self._lanes.get(peer.actor) is not lane:
            return
        del self._lanes[peer.actor]
        if peer.kind in PROCESSES:
            self._inspector.record_process_state(peer.actor, "starting")
        self._post_event(events.Parted(actor=peer.actor, incarnation=peer.incarnation))

    def _reply_to_ready_waiters(self) -> None:
        optional = [
            kind
            for kind in kinds_with_placement(EACH_NODE)
            if KINDS[kind].optional and self.config.runs_actor_kind(kind)
        ]
        if not all(self._inspector.is_running(f"{kind}/{self.spec.node}") for kind in optional):
            return
        readiness, now = self.machine.readiness, self.loop.time()
        answered = [waiting for waiting in self._awaiting if readiness.may_announce_ready(waiting[2], now)]
        if not answered:
            return
        image = self.machine.image
        entries = list(self.machine.fixed.values())
        entries += (
            m.ActorEntry(
                actor=process.name,
                kind=process.id.kind,
                incarnation=process.incarnation,
                pid=process.pid,
                restarts=process.restarts,
            )
            for process in self.machine.state.actors.values()
        )
        ready = m.Ready(
            node=self.spec.node,
            cluster_id=image.cluster_id,
            listeners=self.machine.gateways.addresses,
            admin=self.admin.addresses,
            actors=entries,
            nodes=sorted(image.brokers.keys() - image.fenced),
            leads=sum(1 for local in self.machine.state.locals.values() if local.role == LEADER),
        )
        for lane, request, _ in answered:
            lane.reply(request, ready)
        self._awaiting = [waiting for waiting in self._awaiting if waiting not in answered]

    # HTTP

    def _serve_http(self) -> None:
        if not self._serves_http:
            self._serves_http = True
            view = NodeView(self.config, self.machine, self.repairs, self.steering)
            self.spawn(self.admin.serve(view, self._guard))

"""What a node decides: which actors should run on this host, and what is done about the difference. Pure.

Desired state comes from the metadata log, actual state from the Supervisor and the actors' own lanes. The rule that
everything turns on: a leader epoch is used by one start. Records that a dead leader wrote and those of its successor
must never share an epoch, or two contents could have one (epoch, offset) and no epoch check would see it. So an epoch
is used only if it was committed while this Node lives (its predecessor could not have used it) and no start of ours has
used it; any other start first asks the controller for a new one, all that wait together in one request.

A partition's directory is held by one actor: its Partition where this node leads, its Replica where it follows. When
the role changes, the new actor starts only after the old actor's exit.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import assert_never

from logeion.wire.errors import CorruptMessageError, KafkaStorageError, NotControllerError, StaleBrokerEpochError

from ... import messages as m
from ...kinds import WITH_REPLICA, kind_of, placed
from ...messages.exit_codes import EXIT_DAMAGED, EXIT_MOVED, EXIT_STORAGE
from ...metadata.image import Key, MetadataImage, PartitionChanged
from .adoption import ActorTable
from .companions import COMPANIONS, Companions
from .deadlines import Deadlines
from .events import (
    AnyEffect,
    AnyEvent,
    AtWork,
    BeatAnswered,
    BeatFailed,
    Bound,
    Damaged,
    DirectoryRemoved,
    DownFailed,
    DrainAsked,
    Elapsed,
    GrantFailed,
    Greeted,
    List,
    Mended,
    Parted,
    Ponged,
    Register,
    Reported,
    Several,
    Stale,
    Stray,
    Suspected,
    ToGateways,
    Wanted,
)
from .figures import Figures
from .following import Following
from .gateways import Gateways
from .heartbeats import Heartbeats
from .local import FOLLOWER, LEADER, Local, RunningActor
from .pings import Pings
from .quarantine import Quarantine
from .readiness import Readiness
from .removal import Directories
from .starts import Starts
from .updates import Updates
from .workers import HOUSED

REPLICAS = placed(WITH_REPLICA)


class NodeMachine:
    """A node's machine.

    ``first_incarnation`` comes from the clock, so it most likely exceeds all earlier incarnations on this host; if the
    clock was set back, the Supervisor's list corrects the number.
    """

    def __init__(
        self,
        node: int,
        *,
        starts_max: int,
        first_incarnation: int,
        image: MetadataImage,
        coordinators_max: int = 1_000,
        heartbeat_s: float = 0.1,
        voters: Sequence[int] = (),
    ) -> None:
        self.node = node
        self.image: MetadataImage = image
        # The leader of the metadata quorum as this host's Controller knows it; -1 if there is none.
        self.quorum_leader: int = -1
        self.figures: Figures = Figures(node)
        self.applied: int = 0
        self.broker_epoch: int | None = None
        self.locals: dict[Key, Local] = {}
        # The partitions to look at again, and when.
        self.retries: Deadlines[Local] = Deadlines(lambda local: local.retry_at)
        self.fixed: dict[str, m.ActorEntry] = {}
        self._next_incarnation = first_incarnation
        # The number of the last list that was asked of the Supervisor. An earlier Node's lists have lower numbers.
        self.listing: int = first_incarnation
        self.caught_up: bool = False
        # The fixed actors that run, by their incarnations.
        self._running: dict[str, int] = {}
        self._effects: list[AnyEffect] = []
        self.actors: ActorTable = ActorTable(self)
        self.directories: Directories = Directories(self)
        self.quarantine: Quarantine = Quarantine(self)
        self.updates: Updates = Updates(self)
        self.starts: Starts = Starts(self, starts_max)
        self.companions: Companions = Companions(self, coordinators_max)
        self.to_gateways: Gateways = Gateways(self)
        self._following = Following(self)
        self._readiness = Readiness(self)
        self.beats: Heartbeats = Heartbeats(node, heartbeat_s, voters, self.emit)
        self.pings: Pings = Pings(self._routine, self._answering, self.emit)

    def step(self, event: AnyEvent, now: float) -> list[AnyEffect]:
        """What to do about this event; ``now`` is a monotonic clock in seconds."""
        self._effects = []
        match event:
            case Ponged():
                self.pings.ponged(event.actor, event.incarnation)
                return self._effects
            case m.PartitionWanted():
                self.starts.hurry((event.topic_id, event.partition))
            case BeatAnswered():
                self.beats.answered(event.attempt, event.may_stop, now)
                return self._effects
            case m.Committed():
                self._following.take(event, now)
            case m.NodeRegistered():
                self._registered(event, now)
            case m.LogReport():
                self.starts.report_log(event)
            case m.EpochsGranted():
                self.starts.granted(event.committed)
            case m.Recorded():
                self.starts.recorded(event.committed)
            case GrantFailed() | DownFailed() | BeatFailed() | Stale():
                self._refused(event, now)
            case m.ActorsListed() | m.ActorStarted() | m.ActorExited():
                self._supervisor(event, now)
            case Several():
                for inner in event.events:
                    self._supervisor(inner, now)
            case Greeted():
                self._greeted(event, now)
            case Reported():
                self._reported(event, now)
            case Bound():
                self.to_gateways.bound(event)
            case Parted():
                self._parted(event, now)
            case DirectoryRemoved():
                self._removed(event, now)
            case Damaged() | Mended():
                self.quarantine.take(event, now)
            case Stray():
                self._found_stray((event.topic_id, event.partition), now)
            case Wanted():
                self.companions.want(event.actor, event.wish, now)
            case Suspected():
                self.pings.suspect(event.actor, event.incarnation, now)
            case AtWork():
                self.pings.at_work(event.actor, event.incarnation, now)
            case DrainAsked():
                self.beats.drain(event.request, event.timeout_s, now)
            case Elapsed():
                self._elapsed(now)
            case _:
                assert_never(event)
        self._finish(now)
        return self._effects

    def _finish(self, now: float) -> None:
        """Do the work that any event may have made due."""
        for key in self.starts.settle(self.applied, now):
            self.reconcile(key, now)
        if self.draining and not self._others():
            self.beats.drained()
        if not self.leaving:
            self.starts.ask()
            if self.starts.waiting or self.companions.waiting:
                room = self.starts.pump(now)
                self.companions.pump(room - self.companions.processes.starting, now)

    @property
    def deadline(self) -> float | None:
        """When ``Elapsed`` should come; None for never."""
        moments = self.beats.deadlines
        moments += self.actors.deadlines
        if self.companions.all:
            moments += self.companions.deadlines
            moments += self.companions.processes.deadlines
        moments += self.pings.deadlines
        moments += (moment for moment in (self.retries.next, self.starts.deadline) if moment is not None)
        return min(moments, default=None)

    # For the machine's parts

    @property
    def processes(self) -> dict[str, RunningActor]:
        """The Partitions and Replicas of this host."""
        return self.actors.all

    @property
    def listed(self) -> bool:
        """Whether the list of running actors has come."""
        return self.actors.listed

    @property
    def settled(self) -> bool:
        """Whether it is known what should run here and what does."""
        return self.caught_up and self.listed

    @property
    def leaving(self) -> bool:
        """Whether the host stops: nothing is started any more."""
        return bool(self.to_gateways.leaving)

    @property
    def draining(self) -> bool:
        """Whether the host is about to be stopped."""
        return self.beats.stopping

    @property
    def fenced(self) -> bool:
        """Whether this registration is not let in, as far as the metadata log is applied."""
        broker = self.image.brokers.get(self.node)
        return broker is None or broker.broker_epoch != self.broker_epoch or self.node in self.image.fenced

    def serving_epoch(self, key: Key) -> int | None:
        """The epoch in which this host's leader of the partition serves now."""
        local = self.locals.get(key)
        if local is None or local.role != LEADER or not self.serving(local):
            return None
        return self.processes[local.actor].epoch

    def new_incarnation(self) -> int:
        """An incarnation that no actor of this host has ever had."""
        incarnation = self._next_incarnation
        self._next_incarnation += 1
        return incarnation

    def _incarnation_seen(self, incarnation: int) -> None:
        """Never use this incarnation: an earlier Node, by another clock, has used it."""
        self._next_incarnation = max(self._next_incarnation, incarnation + 1)

    def ask_list(self) -> None:
        """Ask the Supervisor for its list."""
        # One list is enough for all actors that are overdue at the same moment.
        if not self._effects or not isinstance(self._effects[-1], List):
            self.listing += 1
            self.emit(List(number=self.listing))

    def emit(self, effect: AnyEffect) -> None:
        """Have the shell carry out this effect."""
        self._effects.append(effect)

    @property
    def ready(self) -> bool:
        """Whether clients can be served."""
        return self._readiness.ready

    def may_announce(self, nodes: int, now: float) -> bool:
        """Whether the command may tell its user that a cluster of so many nodes is ready."""
        return self._readiness.may_announce(nodes, now)

    def unready(self) -> list[str]:
        """Why clients cannot be served yet; empty when they can. Offline partitions do not count."""
        return self._readiness.reasons()

    @property
    def gateways(self) -> dict[str, list[str]]:
        """The gateways of this host, and where they listen."""
        return self.to_gateways.all

    def due(self, local: Local) -> bool:
        """Whether an actor should run for this partition now. Without a leader, followers only report their logs."""
        state = self.image.partition(*local.key)
        return (
            local.role is not None
            and state is not None
            and (local.role == LEADER or state.leader >= 0 or state.compares)
        )

    def serving(self, local: Local) -> bool:
        """Whether the right actor runs for this partition."""
        process = self.processes.get(local.actor)
        return process is not None and process.state == "running" and self.right(process, local)

    def right(self, process: RunningActor, local: Local) -> bool:
        """Whether the metadata log wants this actor for the partition."""
        state = self.image.partition(*local.key)
        if state is None or local.damage or process.topic_id != local.topic_id or process.kind != local.role:
            return False
        return process.kind == FOLLOWER or process.epoch == state.leader_epoch

    def role(self, state: PartitionChanged | None) -> str | None:
        """The kind of actor that this node should run for the partition."""
        if state is None:
            return None
        if state.leader == self.node:
            return LEADER
        return FOLLOWER if self.node in state.replicas else None

    def _others(self) -> bool:
        """Whether there is another node that could lead."""
        return any(self.image.eligible(node) for node in self.image.brokers if node != self.node)

    # The metadata log

    def goes_back(self, event: m.Committed) -> bool:
        """Whether this is a snapshot that must not be taken: what it lacks would be removed from this host."""
        return event.snapshot and self.image.goes_back(self.applied, event.next_offset, event.records)

    def reconcile_all(self, now: float) -> None:
        """Reconcile all partitions, and end the actors that have none."""
        for key in list(self.locals):
            self.reconcile(key, now)
        for process in list(self.processes.values()):
            self._stop_orphan(process, now)

    def want(self, key: Key) -> Local:
        """The record of this partition, which is made if there is none."""
        local = self.locals.get(key)
        if local is None:
            topic = self.image.topic_by_id(key[0])
            assert topic is not None, "a partition's topic is created before it"
            local = self.directories.add(Local(topic=topic.name, topic_id=key[0], partition=key[1]))
        return local

    # The controller

    def _registered(self, event: m.NodeRegistered, now: float) -> None:
        changed = event.broker_epoch != self.broker_epoch
        if changed:
            self.updates.note_everything()
        self.broker_epoch = event.broker_epoch
        if self._following.fresh_from is None:
            self._following.fresh_from = event.committed
        # A node is let in, and then leads, only once clients can reach it.
        if any(self.gateways.values()) and (changed or self.beats.due is None):
            self.beats.start(now)
        self._following.catch_up(now)
        self.updates.slices()

    def _refused(self, event: GrantFailed | DownFailed | BeatFailed | Stale, now: float) -> None:
        """Handle a failed request. If the request was committed all the same, the metadata log will say so."""
        if (isinstance(event, Stale) or event.code == StaleBrokerEpochError.code) and self.broker_epoch is not None:
            self.broker_epoch = None
            self.beats.pause()
            self.emit(Register())
        match event:
            case GrantFailed() | DownFailed():
                if event.code in (0, NotControllerError.code, KafkaStorageError.code):
                    self.beats.stay_home()
                for key in self.starts.refused(event, now):
                    self.reconcile(key, now)
            case BeatFailed():
                self.beats.failed(event.attempt, now)
            case _:
                pass

    # The supervisor

    def _supervisor(self, event: m.ActorsListed | m.ActorStarted | m.ActorExited, now: float) -> None:
        match event:
            case m.ActorsListed():
                first = not self.listed
                self.fixed = {entry.actor: entry for entry in event.actors if entry.kind not in HOUSED}
                self._incarnation_seen(event.highest)
                for table, kinds in ((self.actors, REPLICAS), (self.companions.processes, COMPANIONS)):
                    table.found((entry for entry in event.actors if entry.kind in kinds), event.number, now)
                if first:
                    self.companions.listed()
                    self.reconcile_all(now)
            case m.ActorStarted():
                self._incarnation_seen(event.incarnation)
                self._having(event.actor).started(event, now)
            case m.ActorExited():
                self.pings.gone(event.actor, event.incarnation)
                if self._running.get(event.actor) == event.incarnation:
                    del self._running[event.actor]
                self._having(event.actor).exited(event, now)

    def _having(self, actor: str) -> ActorTable:
        """The table that has the actor of this id."""
        return self.companions.processes if kind_of(actor) in COMPANIONS else self.actors

    def on_exited(self, process: RunningActor, event: m.ActorExited, now: float) -> None:
        """A Partition or Replica has ended, by order or by itself."""
        self.directories.remove_unknown(process)
        for key in self.directories.of_name(process.directory):
            local = self.locals.get(key)
            if local is None:
                continue  # dropped together with an earlier partition of this name
            if process.topic_id == local.topic_id:
                if process.state != "stopping" and event.status != EXIT_MOVED:
                    self._failed(local, process, event, now)
                if process.kind == LEADER and process.epoch is not None:
                    self.emit(ToGateways(message=local.stopped(process.epoch)))
            self.reconcile(key, now)

    def _failed(self, local: Local, process: RunningActor, event: m.ActorExited, now: float) -> None:
        """The actor has ended by itself: decide on its back-off, its log, and a report to the controller."""
        process.restarts = max(process.restarts, event.restarts)
        local.note_exit(process, now)
        if event.status == EXIT_DAMAGED:
            self.quarantine.admit(local, "its actor has met damage")
        elif event.status == EXIT_STORAGE:
            self._lose(local, KafkaStorageError.code, now)
        if local.lost or local.retry_at is not None or not process.ran:
            self.starts.report_down(local)

    def _lose(self, local: Local, code: int, now: float) -> None:
        """Take the partition offline: a restart would not help. A failed log with other replicas counts as lost."""
        local.code = local.code or code
        local.go_offline(now, code)
        state = self.image.partition(*local.key)
        local.lost = code == KafkaStorageError.code and state is not None and len(state.replicas) > 1

    def on_late(self, process: RunningActor, now: float) -> None:
        """Report a leader that recovers for long, or a follower that does not make way: another replica may lead."""
        local = self._local_of(process)
        if local is not None and local.role == LEADER:
            self.starts.report_down(local)

    # The actors

    def _routine(self) -> list[str]:
        """The actors of the routine pings: the processes. An actor in a worker is pinged only when suspected."""
        return list(self._running)

    def _answering(self, actor: str) -> int | None:
        """The incarnation of an actor that runs and can be asked for a sign of life."""
        process = self._having(actor).all.get(actor)
        if process is not None:
            return process.incarnation if process.answers else None
        return self._running.get(actor)

    def _greeted(self, event: Greeted, now: float) -> None:
        hello = event.hello
        if hello.kind == "gateway":
            self.to_gateways.greeted(hello.actor)
            self.companions.greeted_gateway(hello.actor)
        elif hello.kind in HOUSED:
            self._having(hello.actor).greeted(event, now)

    def _parted(self, event: Parted, now: float) -> None:
        self.pings.gone(event.actor, event.incarnation)
        if self._running.get(event.actor) == event.incarnation:
            del self._running[event.actor]
        self.to_gateways.gone(event.actor)
        self._having(event.actor).parted(event.actor, event.incarnation, now)

    def on_greeted(self, process: RunningActor, now: float) -> None:
        """A Partition or Replica has connected, and is not on its way out."""
        local = self._local_of(process)
        if local is not None:
            self.directories.owned_by(local)
            self.reconcile(local.key, now)
            self.updates.configure(local)
            self.updates.slice(local)
        else:
            self._stop_orphan(process, now)

    def _local_of(self, process: RunningActor) -> Local | None:
        if process.topic_id is None or process.partition is None:
            return None
        return self.locals.get((process.topic_id, process.partition))

    def _stop_orphan(self, process: RunningActor, now: float) -> None:
        """Kill an actor whose partition no longer exists, or no longer belongs on this node."""
        if self.caught_up and process.connected and process.state != "stopping" and self._local_of(process) is None:
            self.actors.stop(process, now, force=True)

    def _reported(self, event: Reported, now: float) -> None:
        if kind_of(event.actor) in HOUSED:
            self._having(event.actor).reported(event, now)
        elif event.change.state == "running":
            self._running[event.actor] = event.incarnation
        else:
            self._running.pop(event.actor, None)
            if event.change.state == "stopping":
                self.to_gateways.leaves(event.actor)

    def on_reported(self, process: RunningActor, change: m.StateChanged, now: float) -> None:
        """A Partition or Replica reports its state."""
        local = self._local_of(process)
        if local is None:
            return
        if change.state == "failed":
            local.cause = change.cause
            if change.code == CorruptMessageError.code:
                self.quarantine.admit(local, change.cause)
            elif change.code:
                self._lose(local, change.code, now)
        elif process.state == "running" and process.kind == local.role:
            local.note_running()
            local.lost = False
            if process.epoch is not None:
                running = m.PartitionRunning(topic_id=local.topic_id, partition=local.partition, epoch=process.epoch)
                self.emit(ToGateways(message=running))
                self.companions.follow(local.key, now)

    # Reconciling

    def reconcile(self, key: Key, now: float) -> None:
        """Compare one partition's desired state with what runs, and take the next step towards it."""
        self._take_step(key, now)
        self.companions.follow(key, now)

    def _take_step(self, key: Key, now: float) -> None:
        local = self.locals.get(key)
        if local is None or not self.settled:
            return
        state = self.image.partition(*key)
        holders = self.actors.at(local.directory)
        for process in holders:
            # An actor that has not said hello may be the right actor; its deadline limits the wait.
            mine = process.topic_id == local.topic_id
            if mine and process.state != "stopping" and not self.right(process, local):
                hurry = self.actors.crowded and not self.draining and not self.leaving
                hurry = hurry or bool(local.damage)
                self.actors.stop(process, now, force=hurry or state is None or process.kind == FOLLOWER)
                if process.epoch is not None:
                    self.emit(ToGateways(message=local.stopped(process.epoch)))
        if holders or local.removing or local.mending:
            return
        if local.role is None:
            if self.directories.owned_by(local):
                self.directories.remove(local)
            elif not self.directories.is_being_freed(local):
                self._drop(key, now)
        elif local.damage:
            self.quarantine.go_on(local)
        elif local.role == FOLLOWER and local.lost:
            if self.directories.set_aside(local, now):
                self.starts.report_down(local)
        else:
            self.starts.want(key)

    def _removed(self, event: DirectoryRemoved, now: float) -> None:
        key = (event.topic_id, event.partition)
        local = self.locals.get(key)
        if local is not None and local.role is None:
            self._drop(key, now)
        elif local is not None:
            self.directories.put_aside(local, failed=event.failed, now=now)
            self.reconcile(key, now)

    def _found_stray(self, key: Key, now: float) -> None:
        """Remove a directory that is assigned elsewhere. If the partition comes back meanwhile, its start waits."""
        if self.image.topic_by_id(key[0]) is not None and self.caught_up:
            self.want(key)
            self.reconcile(key, now)

    def _drop(self, key: Key, now: float) -> None:
        """Forget this partition. Other partitions that wait for its directory's name may go on."""
        self.starts.forget(key)
        # Partitions that are to be removed come first: the files in the directory may be theirs.
        for other in sorted(self.directories.drop(key), key=lambda other: self.locals[other].role is not None):
            self.reconcile(other, now)

    # Time

    def _elapsed(self, now: float) -> None:
        self.beats.elapsed(now, self.broker_epoch, self.applied)
        self.starts.elapsed(now)
        for local in self.retries.due(now):
            if local.retry_at is not None and local.retry_at <= now:
                local.retry_at = None
                self.reconcile(local.key, now)
        self.actors.elapsed(now)
        self.companions.elapsed(now)
        for actor in self.pings.elapsed(now):
            process = self.processes.get(actor)
            if process is not None:
                self.on_late(process, now)

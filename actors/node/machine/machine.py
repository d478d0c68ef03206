"""What a node decides: which actors should run on this host, and what is done about the difference. Pure.

Desired state comes from the metadata log, actual state from the Supervisor and the actors' own lanes. The rule that
everything turns on: a leader epoch is used by one start. Records that a dead leader wrote and those of its successor
must never share an epoch, or two contents could have one (epoch, offset) and no epoch check would see it. So an epoch
is used only if it was committed while this Node lives (its predecessor could not have used it) and no start of ours has
used it; any other start first asks the controller for a new one, all that wait together in one request.

``NodeMachine`` hands each event to the part that it concerns. The parts read one ``NodeState``, and put their effects
into one ``Outbox``. No part knows the machine.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import assert_never

from logeion.wire.errors import KafkaStorageError, NotControllerError, StaleBrokerEpochError

from ... import messages as m
from ...kinds import WITH_REPLICA, kind_of, kinds_with_placement
from ...metadata.image import MetadataImage
from ...metadata.safety import settings_to_report
from . import events
from .adoption import ActorTable
from .companions import COMPANIONS, QUEUES_MAX, Companions
from .following import Following, OnNews
from .gateways import Gateways
from .heartbeats import Heartbeats
from .outbox import Outbox
from .pings import Pings
from .readiness import Readiness
from .replicas import Replicas
from .state import NodeState
from .workers import KIND as WORKER
from .workers import WORKER_KINDS, Workers

REPLICAS = kinds_with_placement(WITH_REPLICA)


class NodeMachine:
    """A node's machine. ``first_incarnation`` comes from the clock."""

    def __init__(
        self,
        node: int,
        *,
        starts_max: int,
        workers_max: int,
        first_incarnation: int,
        image: MetadataImage,
        coordinators_max: int = 1_000,
        queues_max: int = QUEUES_MAX,
        heartbeat_s: float = 0.1,
        voters: Sequence[int] = (),
        on_news: OnNews = lambda image, record: None,
    ) -> None:
        self.state: NodeState = NodeState(node, image)
        self.outbox: Outbox = Outbox(first_incarnation)
        state, outbox = self.state, self.outbox
        self.beats: Heartbeats = Heartbeats(
            node, heartbeat_s, voters, outbox.emit, settings_to_report(state.image.own_defaults)
        )
        # The routine pings are for the processes. An actor in a worker is pinged only when suspected.
        self.pings: Pings = Pings(lambda: list(self._running), self._pingable_incarnation, outbox.emit)
        self.gateways: Gateways = Gateways(state, outbox)
        self.workers: Workers = Workers(node, workers_max, outbox, self.beats.is_controller_responding)
        self.companions: Companions = Companions(state, outbox, self.workers, coordinators_max, queues_max)
        self.replicas: Replicas = Replicas(
            state, outbox, self.beats, self.gateways, self.companions, self.workers, starts_max
        )
        self.following: Following = Following(state, self.replicas, self.gateways, on_news)
        self.readiness: Readiness = Readiness(state, self.gateways)
        self.tables: tuple[ActorTable, ...] = (self.workers.processes, self.replicas.actors, self.companions.actors)
        self._starts = self.replicas.starts
        # The processes of this host as the Supervisor has listed them, and the incarnations of those that run.
        self.fixed: dict[str, m.ActorEntry] = {}
        self._running: dict[str, int] = {}

    @property
    def image(self) -> MetadataImage:
        """The metadata, as far as the log is applied."""
        return self.state.image

    def step(self, event: events.AnyEvent, now: float) -> list[events.AnyEffect]:
        """What to do about this event; ``now`` is a monotonic clock in seconds."""
        match event:
            case events.Ponged():
                self.pings.on_pong(event.actor, event.incarnation)
                return self.outbox.pop_effects()
            case m.PartitionWanted():
                self._starts.prioritize_leader_start((event.topic_id, event.partition))
            case events.BeatAnswered():
                handed_over = self.state.has_given_up_leaders and self.replicas.handovers.deadline is None
                self.beats.on_response(event.attempt, event.may_stop and handed_over, now)
                return self.outbox.pop_effects()
            case m.Reach():
                self.beats.report_reach(event, now)
            case m.Committed():
                self._on_metadata_committed(event, now)
            case m.NodeRegistered():
                self._on_registered(event, now)
            case m.LogReport():
                self._starts.downs.queue_log_report(event)
            case m.EpochsGranted():
                self._starts.grants.on_response(event.committed)
            case m.Recorded():
                self._starts.downs.on_response(event.committed)
            case events.AskFailed():
                self._on_request_failed(event, now)
            case events.BeatFailed():
                self._reregister_if_stale(event.code)
                self.beats.on_request_failed(event.attempt, now)
            case events.Stale():
                self._reregister_if_stale(StaleBrokerEpochError.code)
            case m.ActorsListed():
                self.workers.on_processes_listed(event, now)
            case m.ActorStarted():
                self.outbox.mark_incarnation_used(event.incarnation)
                self.actor_table_for(event.actor).on_actor_started(event, now)
            case m.ActorExited():
                self._on_actor_exited(event, now)
            case events.Said(message=m.ListenersBound() as bound):
                self.gateways.on_listening(event.actor, bound.addresses)
            case events.Said(message=m.EnsureCoordinator() | m.EnsureQueue() as wish):
                self.companions.ensure_coordinator_or_queue(event.actor, wish, now)
            case events.Said(message=message):
                assert isinstance(message, m.ActorsListed | m.ActorExited | m.WorkerBusy)
                self.workers.on_worker_message(event.actor, event.incarnation, message, now)
            case m.Hello():
                self._on_actor_connected(event, now)
            case events.Reported():
                self._on_state_reported(event, now)
            case events.Parted():
                self._on_actor_disconnected(event, now)
            case events.DirectoryRemoved():
                self.replicas.on_directory_removed(event, now)
            case events.Damaged() | events.Mended():
                if self.replicas.quarantine.on_damage_or_repair(event, now):
                    self.replicas.reconcile_partition(event.key, now)
            case events.Stray():
                self.replicas.on_stray_directory((event.topic_id, event.partition), now)
            case m.Suspect():
                self.pings.ping_suspect(event.actor, event.incarnation, now)
                if (worker := self.workers.worker_of(event.actor)) is not None:
                    self.pings.ping_suspect(worker.actor, worker.incarnation, now)
            case events.Looked():
                self.pings.on_activity_sample(event, now)
                return self.outbox.pop_effects()
            case events.DrainAsked():
                self.beats.begin_controlled_shutdown(event.request, event.timeout_s, now)
            case events.Elapsed():
                self._on_timer(now)
            case _:
                assert_never(event)
        self._run_due_work(now)
        while self.workers.news:
            self._run_due_work(now)
        return self.outbox.pop_effects()

    def _run_due_work(self, now: float) -> None:
        """Do the work that any event may have made due. The starts that it orders may leave more news."""
        self._process_worker_events(now)
        for key in self._starts.finish_applied_requests(now):
            self.replicas.reconcile_partition(key, now)
        if self.beats.stopping and self.state.is_only_eligible_node and self.replicas.handovers.deadline is None:
            self.beats.complete_drain_requests()  # no other node could take over a partition
        if not self.gateways.leaving:
            self._starts.send_controller_requests()
            room = self._starts.start_waiting_actors(now)
            self.companions.start_waiting_companions(room - self.companions.actors.starting_count, now)

    @property
    def deadline(self) -> float | None:
        """When ``Elapsed`` should come; None for never."""
        moments = (
            *self.beats.deadlines,
            *self.pings.deadlines,
            *self.workers.deadlines,
            *(table.deadline for table in self.tables),
            self.state.retries.earliest,
            self.replicas.handovers.deadline,
            self.companions.retries.earliest,
            self._starts.downs.retry_at,
        )
        return min((moment for moment in moments if moment is not None), default=None)

    # The controller

    def _on_metadata_committed(self, event: m.Committed, now: float) -> None:
        if self.state.accept_metadata(event):
            self.following.apply_committed(event, now)
            self.beats.update_voters(self.image.voters)
            self._activate_if_caught_up(now)

    def _on_registered(self, event: m.NodeRegistered, now: float) -> None:
        changed = event.broker_epoch != self.state.broker_epoch
        if changed:
            self.replicas.updates.dirty.everything = True
        self.state.on_registered(event)
        # A node is let in, and then leads, only once clients can reach it.
        if self.gateways.addresses and (changed or self.beats.due is None):
            self.beats.start(now)
        self._activate_if_caught_up(now)

    def _activate_if_caught_up(self, now: float) -> None:
        """Begin to act, once this Node has applied all records that an earlier Node can have known."""
        if self.state.try_mark_caught_up():
            self.beats.schedule_now(now)
            self.pings.start_periodic_pings(now)
            self.replicas.reconcile_all(now)
            self.replicas.updates.send_all_configs()
        self.replicas.updates.send_changed_slices()

    def _on_request_failed(self, event: events.AskFailed, now: float) -> None:
        """If the request was committed all the same, the metadata log will say so."""
        self._reregister_if_stale(event.code)
        if event.code in (0, NotControllerError.code, KafkaStorageError.code):
            self.beats.pin_to_local_controller()
        for key in self._starts.on_request_failed(event, now):
            self.replicas.reconcile_partition(key, now)

    def _reregister_if_stale(self, code: int) -> None:
        if code == StaleBrokerEpochError.code and self.state.broker_epoch is not None:
            self.state.clear_broker_epoch()
            self.beats.pause()
            self.outbox.emit(events.Register())

    # The actors

    def _process_worker_events(self, now: float) -> None:
        news = self.workers.news
        while news:
            match event := news.popleft():
                case m.ActorsListed():
                    self._on_actors_listed(event, now)
                case m.ActorStarted():
                    self.actor_table_for(event.actor).on_actor_started(event, now)
                case m.ActorExited():
                    self._on_actor_exited(event, now)

    def _on_actors_listed(self, event: m.ActorsListed, now: float) -> None:
        """The list of all processes, and of all actors in the workers."""
        first = not self.state.listed
        self.state.mark_actors_listed()
        self.fixed = {entry.actor: entry for entry in event.actors if entry.kind not in WORKER_KINDS}
        self.outbox.mark_incarnation_used(event.highest)
        for table, kinds in ((self.replicas.actors, REPLICAS), (self.companions.actors, COMPANIONS)):
            table.on_actors_listed((entry for entry in event.actors if entry.kind in kinds), event.number, now)
        if first:
            self.companions.on_actors_listed()
            self.replicas.reconcile_all(now)

    def _on_actor_exited(self, event: m.ActorExited, now: float) -> None:
        self.outbox.emit(events.Ended(exit=event, wanted=self.is_stopping(event.actor)))
        self._forget_actor(event.actor, event.incarnation)
        if kind_of(event.actor) == WORKER:
            self.workers.on_worker_exit_report(event, now)
        else:
            self.actor_table_for(event.actor).on_actor_exited(event, now)

    def actor_table_for(self, actor: str) -> ActorTable:
        """The table that has the actor of this id, if that actor is a worker or runs in one."""
        kind = kind_of(actor)
        if kind == WORKER:
            return self.workers.processes
        return self.companions.actors if kind in COMPANIONS else self.replicas.actors

    def is_stopping(self, name: str) -> bool:
        """Whether Node has asked for this actor's end, as it does when a follower becomes the leader."""
        actor, worker = self.actor_table_for(name).all.get(name), self.workers.all.get(name)
        # Node ends a worker that has actors only if the worker hangs.
        return actor is not None and actor.state == "stopping" and not (worker is not None and worker.actors)

    def _forget_actor(self, actor: str, incarnation: int) -> None:
        self.pings.on_actor_gone(actor, incarnation)
        if self._running.get(actor) == incarnation:
            del self._running[actor]

    def _pingable_incarnation(self, name: str) -> int | None:
        """The incarnation of an actor that runs and can be asked for a sign of life."""
        if kind_of(name) not in WORKER_KINDS:
            return self._running.get(name)
        actor = self.actor_table_for(name).all.get(name)
        return actor.incarnation if actor is not None and actor.state == "running" and actor.connected else None

    def _on_actor_connected(self, hello: m.Hello, now: float) -> None:
        if hello.kind == "gateway":
            self.gateways.on_connected(hello.actor)
            self.companions.on_gateway_connected(hello.actor)
        elif hello.kind == WORKER:
            self.workers.on_worker_connected(hello, now)
        elif hello.kind in WORKER_KINDS:
            self.actor_table_for(hello.actor).on_actor_connected(hello, now)

    def _on_actor_disconnected(self, event: events.Parted, now: float) -> None:
        self._forget_actor(event.actor, event.incarnation)
        self.gateways.on_disconnected(event.actor)
        if kind_of(event.actor) == WORKER:
            self.workers.on_worker_disconnected(event, now)
        else:
            self.actor_table_for(event.actor).on_actor_disconnected(event.actor, event.incarnation, now)

    def _on_state_reported(self, event: events.Reported, now: float) -> None:
        kind = kind_of(event.actor)
        if kind == WORKER or kind in WORKER_KINDS:
            self.actor_table_for(event.actor).on_state_reported(event, now)
        if kind in WORKER_KINDS:
            return
        if event.change.state == "running":
            self._running[event.actor] = event.incarnation
        else:
            self._running.pop(event.actor, None)
            if event.change.state == "stopping":
                self.gateways.on_stopping(event.actor)

    # Time

    def _on_timer(self, now: float) -> None:
        self.workers.on_timer(now)
        self.beats.on_timer(now, self.state.broker_epoch, self.state.applied)
        self.replicas.on_timer(now)
        self.companions.on_timer(now)
        for hung in self.pings.on_timer(now):
            if not self.is_stopping(hung.actor):
                self.outbox.emit(hung)
            kill = events.Stop(actor=hung.actor, incarnation=hung.incarnation, force=True, reason=hung.reason)
            self.workers.stop_actor(kill, now)
            if hung.again and (actor := self.state.actors.get(hung.actor)) is not None:
                self.replicas.on_actor_timeout(actor, now)

"""The Partitions and Replicas of this host: what runs is compared with what should run, one partition at a time. Pure.

A partition's directory is held by one actor: its Partition where this node leads, its Replica where it follows. When
the role changes, the new actor starts only after the old actor's exit.
"""

from __future__ import annotations

from logeion.wire.errors import CorruptMessageError, KafkaStorageError

from ... import messages as m
from ...messages.exit_codes import EXIT_DAMAGED, EXIT_MOVED, EXIT_STORAGE
from ...metadata.image import Key
from ...storage.planned_moves import HANDED_OVER
from .adoption import ActorTable, Owner
from .companions import Companions
from .events import DirectoryRemoved, ToGateways
from .gateways import Gateways
from .handovers import LeaderHandovers
from .heartbeats import Heartbeats
from .local import FOLLOWER, LEADER, Local, RunningActor
from .outbox import Outbox
from .quarantine import Quarantine
from .removal import Directories
from .starts import Starts
from .state import NodeState
from .updates import Updates
from .workers import Workers


class Replicas(Owner):
    """The owner of the Partitions and Replicas, with the parts that only they need."""

    def __init__(
        self,
        state: NodeState,
        outbox: Outbox,
        beats: Heartbeats,
        gateways: Gateways,
        companions: Companions,
        workers: Workers,
        starts_max: int,
    ) -> None:
        self._state, self._outbox = state, outbox
        self._beats, self._gateways, self._companions = beats, gateways, companions
        self.actors: ActorTable = ActorTable(self, outbox, workers.stop_actor, state.actors)
        self.directories: Directories = Directories(state, outbox)
        self.updates: Updates = Updates(state, outbox)
        self.handovers: LeaderHandovers = LeaderHandovers(state, outbox, self.updates)
        self.starts: Starts = Starts(
            state, outbox, beats, self.actors, workers, self.directories, self.updates, starts_max
        )
        self.quarantine: Quarantine = Quarantine(state, outbox, self.starts, self.directories)

    # Reconciling

    def reconcile_partition(self, key: Key, now: float) -> None:
        """Compare one partition's desired state with what runs, and take the next step towards it."""
        self._reconcile_replica(key, now)
        self._companions.on_leader_changed(key, now)

    def reconcile_all(self, now: float) -> None:
        """Reconcile all partitions, and end the actors that have none."""
        for key in list(self._state.locals):
            self.reconcile_partition(key, now)
        for actor in list(self._state.actors.values()):
            self._stop_orphan(actor, now)

    def _reconcile_replica(self, key: Key, now: float) -> None:
        local = self._state.locals.get(key)
        if local is None or not self._state.can_reconcile:
            return
        partition = self._state.image.partition(*key)
        holders = self._state.actors_holding_directory(local)
        for actor in holders:
            # An actor that has not said hello may be the right actor; its deadline limits the wait.
            mine = actor.topic_id == local.topic_id
            if mine and actor.state != "stopping" and not self._state.is_desired_actor(actor, local):
                gateways_know = actor.hands_over
                if not self.handovers.keeps_running(actor, local, now):
                    hurry = self.actors.has_many_stopping and not self._beats.stopping and not self._gateways.leaving
                    hurry = hurry or bool(local.damage)
                    force = hurry or partition is None or actor.id.kind == FOLLOWER
                    reason = "its log is damaged" if local.damage else "its role or epoch is over"
                    self.actors.stop(actor, now, force=force, reason=reason)
                if actor.epoch is not None and not gateways_know:
                    self._outbox.emit(ToGateways(message=local.stopped_message(actor.epoch)))
        if holders or local.removing or local.mending:
            return
        if local.role is None:
            if self.directories.try_claim_directory_name(local):
                self.directories.request_directory_removal(local)
            elif not self.directories.is_being_freed(local):
                self._drop_partition(key, now)
        elif local.damage:
            if not self._gateways.leaving:
                self.quarantine.start_repair_if_ready(local)
        elif local.role == FOLLOWER and local.lost:
            if self.directories.set_aside_lost_log(local, now):
                self.starts.report_replica_down(local)
        else:
            self.starts.queue_start(key)

    def _stop_orphan(self, actor: RunningActor, now: float) -> None:
        """Kill an actor whose partition no longer exists, or no longer belongs on this node."""
        runs = actor.connected and actor.state != "stopping"
        if self._state.caught_up and runs and self._local_partition_of(actor) is None:
            self.actors.stop(actor, now, force=True, reason="its partition is not on this node any more")

    def on_directory_removed(self, event: DirectoryRemoved, now: float) -> None:
        """A partition's directory is out of the way, or its rename has failed."""
        key = (event.topic_id, event.partition)
        local = self._state.locals.get(key)
        if local is not None and local.role is None:
            self._drop_partition(key, now)
        elif local is not None:
            self.directories.on_renamed_aside(local, failed=event.failed, now=now)
            self.reconcile_partition(key, now)

    def on_stray_directory(self, key: Key, now: float) -> None:
        """Remove a directory that is assigned elsewhere. If the partition comes back meanwhile, its start waits."""
        if self._state.image.topic_by_id(key[0]) is not None and self._state.caught_up:
            self.directories.get_or_add_partition(key)
            self.reconcile_partition(key, now)

    def _drop_partition(self, key: Key, now: float) -> None:
        """Forget this partition. Other partitions that wait for its directory's name may go on."""
        self.starts.forget_partition(key)
        # Partitions that are to be removed come first: the files in the directory may be theirs.
        for other in sorted(
            self.directories.drop_partition(key), key=lambda other: self._state.locals[other].role is not None
        ):
            self.reconcile_partition(other, now)

    def on_timer(self, now: float) -> None:
        """Try again where a pause is over, and deal with overdue actors."""
        self.starts.downs.on_timer(now)
        for local in self._state.retries.pop_due(now):
            if local.retry_at is not None and local.retry_at <= now:
                local.retry_at = None
                self.reconcile_partition(local.key, now)
        for actor in self.handovers.pop_overdue(now):
            self._end_after_handover(actor, now)
        self.actors.on_timer(now)

    def _end_after_handover(self, actor: RunningActor, now: float) -> None:
        if (local := self._local_partition_of(actor)) is not None:
            self.reconcile_partition(local.key, now)

    # What the actors do

    def on_actor_connected(self, actor: RunningActor, now: float) -> None:
        """A Partition or Replica has connected, and is not on its way out."""
        local = self._local_partition_of(actor)
        if local is not None:
            self.directories.try_claim_directory_name(local)
            self.reconcile_partition(local.key, now)
            self.updates.send_topic_config_if_changed(local)
            self.updates.send_slice_if_changed(local)
        else:
            self._stop_orphan(actor, now)

    def on_state_reported(self, actor: RunningActor, change: m.StateChanged, now: float) -> None:
        """A Partition or Replica reports its state."""
        local = self._local_partition_of(actor)
        if local is None:
            return
        if change.state == HANDED_OVER:
            self.handovers.end_wait(actor)
            self._end_after_handover(actor, now)
        elif change.state == "failed":
            local.cause = change.cause
            if change.code == CorruptMessageError.code:
                self.quarantine.mark_damaged(local, change.cause)
            elif change.code:
                self._take_offline(local, change.code, now)
        elif actor.state == "running" and actor.id.kind == local.role:
            local.clear_failures()
            local.lost = False
            if actor.epoch is not None:
                running = m.PartitionRunning(topic_id=local.topic_id, partition=local.partition, epoch=actor.epoch)
                self._outbox.emit(ToGateways(message=running))
                self._companions.on_leader_changed(local.key, now)

    def on_exited(self, actor: RunningActor, event: m.ActorExited, now: float) -> None:
        """A Partition or Replica has ended, by order or by itself."""
        self.handovers.end_wait(actor)
        self.directories.remove_orphan_directory(actor)
        for key in self.directories.partitions_of_directory(actor.id.directory):
            local = self._state.locals.get(key)
            if local is None:
                continue  # dropped together with an earlier partition of this name
            if actor.topic_id == local.topic_id:
                if actor.state != "stopping" and event.status != EXIT_MOVED:
                    self._on_actor_failed(local, actor, event, now)
                if actor.id.kind == LEADER and actor.epoch is not None:
                    self._outbox.emit(ToGateways(message=local.stopped_message(actor.epoch)))
            self.reconcile_partition(key, now)

    def _on_actor_failed(self, local: Local, actor: RunningActor, event: m.ActorExited, now: float) -> None:
        """The actor has ended by itself: decide on its back-off, its log, and a report to the controller."""
        local.record_exit(actor, event, now)
        if event.status == EXIT_DAMAGED:
            self.quarantine.mark_damaged(local, "its actor has met damage")
        elif event.status == EXIT_STORAGE:
            self._take_offline(local, KafkaStorageError.code, now)
        if local.lost or local.retry_at is not None or not actor.ran:
            self.starts.report_replica_down(local)

    def _take_offline(self, local: Local, code: int, now: float) -> None:
        """Take the partition offline: a restart would not help. A failed log with other replicas counts as lost."""
        local.go_offline(now, code)
        partition = self._state.image.partition(*local.key)
        local.lost = code == KafkaStorageError.code and partition is not None and len(partition.replicas) > 1

    def on_actor_timeout(self, actor: RunningActor, now: float) -> None:
        """Report a leader that recovers for long, or a follower that does not make way: another replica may lead."""
        local = self._local_partition_of(actor)
        if local is not None and local.role == LEADER:
            self.starts.report_replica_down(local)

    def _local_partition_of(self, actor: RunningActor) -> Local | None:
        if actor.topic_id is None or actor.partition is None:
            return None
        return self._state.locals.get((actor.topic_id, actor.partition))

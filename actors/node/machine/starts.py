"""When a partition's actor may be started, and what must be asked of the controller before. Pure.

A leader needs an epoch that no start has used. A leader that cannot be started at once is reported to the controller
first, so that another replica is elected if there is one. Followers need nothing, and come after the leaders.
"""

from __future__ import annotations

from collections import OrderedDict

from ...messages import ReplicasDown
from ...metadata.image import Key
from .adoption import ActorTable
from .down_reports import DownReports
from .events import AskFailed, Start
from .grants import Grants
from .heartbeats import Heartbeats
from .local import FOLLOWER, LEADER, Local, RunningActor
from .outbox import Outbox
from .removal import REFUSED_AGAIN_S, Directories
from .state import NodeState
from .updates import Updates
from .workers import Workers

# A grant that changed nothing is asked for again after this.
GRANT_AGAIN_S = 0.2
HURRIED = "hurried"


class Starts:
    """The starts that wait, and the requests that go before them."""

    def __init__(
        self,
        state: NodeState,
        outbox: Outbox,
        beats: Heartbeats,
        actors: ActorTable,
        workers: Workers,
        directories: Directories,
        updates: Updates,
        starts_max: int,
    ) -> None:
        self._state, self._outbox, self._beats = state, outbox, beats
        self._actors, self._directories, self._updates = actors, directories, updates
        self._workers = workers
        self.starts_max = starts_max
        self.grants: Grants = Grants()
        self.downs: DownReports = DownReports()
        # The partitions for which clients wait.
        self._hurried: set[Key] = set()
        # The leaders of these partitions come first, then other leaders, then followers.
        self._queues: dict[str, OrderedDict[Key, None]] = {rank: OrderedDict() for rank in (HURRIED, LEADER, FOLLOWER)}

    def forget_partition(self, key: Key) -> None:
        """Nothing of this partition is left here."""
        for queue in self._queues.values():
            queue.pop(key, None)
        self._hurried.discard(key)
        self.grants.drop_queued_partition(key)
        self.downs.drop_queued_partition(key)

    def queue_start(self, key: Key) -> None:
        """Queue this partition's start, or a request for its epoch, unless something else must come first."""
        local, partition = self._state.locals[key], self._state.image.partition(*key)
        if partition is None or local.role is None or local.retry_at is not None or not self._may_start(local):
            return
        if local.role == LEADER and local.unused_epoch != partition.leader_epoch:
            self.grants.queue_epoch_request(key)
        else:
            self._queues[HURRIED if local.role == LEADER and key in self._hurried else local.role][key] = None

    def prioritize_leader_start(self, key: Key) -> None:
        """A client waits for this partition: its next leader here starts before the others."""
        # The gateway may have read more of the metadata log than a Node that has just started.
        if key in self._state.locals or not self._state.can_reconcile:
            self._hurried.add(key)
        if key in self._queues[LEADER]:
            del self._queues[LEADER][key]
            self._queues[HURRIED][key] = None

    def _may_start(self, local: Local) -> bool:
        state = self._state
        if (
            not state.can_reconcile
            or not state.needs_actor(local)
            or local.removing
            or self.downs.is_pending(local.key)
        ):
            return False
        # When the host is about to be stopped, no leader counts on its followers any more.
        if local.damage or (local.role == FOLLOWER and (local.lost or self._beats.stopping)):
            return False
        return not self._state.actors_holding_directory(local) and self._directories.try_claim_directory_name(local)

    # The controller

    def report_replica_down(self, local: Local) -> None:
        """Report this replica as down if its log is lost or another can lead. A start here awaits the decision."""
        image = self._state.image
        partition = image.partition(*local.key)
        if partition is None or len(partition.replicas) < 2:
            return
        if local.damage and local.maybe_torn and partition.needs_log_comparison:
            return  # this may be the only good copy, so it stays in the ELR while it is mended
        others = any(
            node != self._state.node and image.is_eligible_for_isr(node) for node in (*partition.isr, *partition.elr)
        )
        if local.lost or local.damage or (local.role == LEADER and others):
            self.downs.queue_report(local.key, lost=local.lost, damaged=bool(local.damage))

    def finish_applied_requests(self, now: float) -> list[Key]:
        """End the requests whose outcome is applied. Returns the partitions about which the controller has decided."""
        for key in self.grants.finish_if_applied(self._state.applied):
            self._schedule_grant_retry(key, now, GRANT_AGAIN_S)
        return self.downs.finish_if_applied(self._state.applied)

    def on_request_failed(self, event: AskFailed, now: float) -> list[Key]:
        """Handle a failed request, which may have been committed anyway. Returns the partitions to look at again."""
        if isinstance(event.request, ReplicasDown):
            return self.downs.on_request_failed(now + REFUSED_AGAIN_S)
        for key in self.grants.finish_request():
            self._schedule_grant_retry(key, now, REFUSED_AGAIN_S if event.code else GRANT_AGAIN_S)
        return []

    def _schedule_grant_retry(self, key: Key, now: float, pause_s: float) -> None:
        """The partition's request is over. Without a new epoch, the next request follows after a pause."""
        local, partition = self._state.locals.get(key), self._state.image.partition(*key)
        if local is None or local.role != LEADER or partition is None or self._state.actors_holding_directory(local):
            return
        if local.unused_epoch == partition.leader_epoch:
            self.queue_start(key)
        else:
            local.schedule_retry(max(local.retry_at or 0.0, now + pause_s))

    # Starting

    def send_controller_requests(self) -> None:
        """Send the waiting reports and requests for epochs to the controller."""
        state = self._state
        if state.broker_epoch is not None:
            down = self.downs.next_request(state.node, state.broker_epoch, self._leader_epoch)
            grant = self.grants.next_request(state.node, state.broker_epoch, self._epoch_for_grant_request)
            for request in (down, grant):
                if request is not None:
                    self._outbox.emit(request)

    def start_waiting_actors(self, now: float) -> int:
        """Start waiting actors, up to the limit of concurrent starts. Returns how many more may start."""
        state = self._state
        room = self.starts_max - self._actors.starting_count
        for queue in self._queues.values():
            # Without a registration there is no slice to start with.
            while queue and room > 0 and state.broker_epoch is not None:
                key, _ = queue.popitem(last=False)
                room -= self._start(key, now)
        return room

    def _leader_epoch(self, key: Key) -> int | None:
        local, partition = self._state.locals.get(key), self._state.image.partition(*key)
        return None if local is None or local.role is None or partition is None else partition.leader_epoch

    def _epoch_for_grant_request(self, key: Key) -> int | None:
        local = self._state.locals.get(key)
        if local is None or local.role != LEADER or not self._may_start(local):
            return None
        return self._leader_epoch(key)

    def _start(self, key: Key, now: float) -> bool:
        state = self._state
        local, partition = state.locals.get(key), state.image.partition(*key)
        if local is None or local.role is None or partition is None or not self._may_start(local):
            return False
        if local.role == LEADER and local.unused_epoch != partition.leader_epoch:
            return False
        local.unused_epoch = -1
        self._hurried.discard(key)
        start = Start(
            actor=local.actor,
            kind=local.role,
            incarnation=self._outbox.new_incarnation(),
            topic=local.topic,
            topic_id=local.topic_id,
            partition=local.partition,
            epoch=partition.leader_epoch if local.role == LEADER else None,
            configs=state.image.effective_topic_configs(local.topic),
            slice=self._updates.partition_metadata_slice(key),
            restarts=local.restarts,
        )
        self._actors.on_start_requested(RunningActor.from_start(start), now)
        self._workers.start_actor(start, now)
        return True

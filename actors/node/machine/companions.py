"""Companions: the actors beside the leaders of internal topics, and the Queues beside any leader. Pure.

The table of kinds says which topic has which companions. For example, a leader of ``__consumer_offsets`` has one group
index, and a Coordinator for every group in use. A companion lives for one leader epoch of its partition.

A companion that ends without having said that it is idle is started again at once. An idle Coordinator ends, and starts
again on demand. Nothing of this is in the metadata log: a fresh Node adopts the companions that run, and the first
request for a missing Coordinator starts it.
"""

from __future__ import annotations

from collections import Counter, OrderedDict

from ... import messages as m
from ...deadlines import Deadlines
from ...kinds import BESIDE_LEADER, FOR_SHARE_GROUP, KINDS, ON_DEMAND, ActorId, kinds_with_placement
from ...messages.groups import CROWDED, IDLE, KAFKA_FORMAT, UPKEEP
from ...metadata.features import writes_offsets_in_kafka_format
from ...metadata.image import Key
from .adoption import ActorTable, Owner
from .events import Start, ToGateways
from .local import COORDINATOR, QUEUE, Failures, RunningActor
from .outbox import Outbox
from .state import NodeState
from .workers import Workers

COMPANIONS = kinds_with_placement(BESIDE_LEADER, ON_DEMAND, FOR_SHARE_GROUP)
TOPICS = frozenset(KINDS[kind].topic for kind in COMPANIONS)
LIMIT = "groups.coordinators_max"
# The default for Queues. It does not grow with the memory, because each Queue keeps files open.
QUEUES_MAX = 1_000
# The order of starts: the companions that each leader has, those for which a client waits, and the others.
STANDING, HURRIED, OTHER = 0, 1, 2


class Companion(Failures, kw_only=True):
    """One companion that should run. ``key`` is its partition, once that is known."""

    actor: str
    id: ActorId
    key: Key | None = None
    wanted: bool = True
    upkeep: bool = False
    # A client has asked for it since it last ran.
    hurried: bool = False

    @property
    def start_priority(self) -> int:
        """Its place in the order of starts."""
        if KINDS[self.id.kind].placement is BESIDE_LEADER:
            return STANDING
        return HURRIED if self.hurried else OTHER

    @property
    def group(self) -> str | None:
        """The group of a Coordinator."""
        return self.id.group if KINDS[self.id.kind].placement is ON_DEMAND else None


class Companions(Owner):
    """The companions of a node: ``all`` has those that should run, ``actors`` those that do."""

    def __init__(
        self, state: NodeState, outbox: Outbox, workers: Workers, coordinators_max: int, queues_max: int
    ) -> None:
        self._state, self._outbox, self._workers = state, outbox, workers
        self.coordinators_max = coordinators_max
        self.queues_max = queues_max
        self.all: dict[str, Companion] = {}
        self.actors: ActorTable = ActorTable(self, outbox, workers.stop_actor, {})
        self._waiting: dict[int, OrderedDict[str, None]] = {rank: OrderedDict() for rank in (STANDING, HURRIED, OTHER)}
        # Thousands of Coordinators may come and go within a minute. So no start or exit looks at all companions.
        self.retries: Deadlines[Companion] = Deadlines(lambda companion: companion.retry_at)
        # How many of each kind should run.
        self._counts: Counter[str] = Counter()
        # The partitions led here that may have Queues.
        self._shared: set[Key] = set()

    # The companions that should run

    def ensure_coordinator_or_queue(self, asker: str, wish: m.EnsureCoordinator | m.EnsureQueue, now: float) -> None:
        """Have a group's Coordinator run. ``asker`` is told at once if it runs already, else all gateways later."""
        if isinstance(wish, m.EnsureQueue):
            self._ensure_queue_running(asker, wish)
            return
        name = str(ActorId(COORDINATOR, group=wish.group))
        companion = self.all.get(name)
        if companion is None:
            if (count := self._counts[COORDINATOR]) >= self.coordinators_max:
                # Clients may name any number of groups. Idle Coordinators make room before long.
                cause = f"{count} coordinators run on this node ({LIMIT})"
                if not wish.upkeep:
                    self._report_limit_reached(f"{count:,} groups are in use", wish.group)
                stopped = m.CoordinatorStopped(group=wish.group, incarnation=0, cause=cause)
                self._outbox.emit(ToGateways(message=stopped, actor=asker))
                return
            companion = self._get_or_add_companion(name)
            companion.upkeep = wish.upkeep
        companion.key = (wish.topic_id, wish.partition)
        companion.wanted = True
        companion.upkeep = companion.upkeep and wish.upkeep
        actor = self.actors.all.get(name)
        if actor is not None and actor.state == "running":
            self._notify_gateways_running(companion, actor, asker)
            return
        companion.hurried = companion.hurried or not wish.upkeep
        if companion.offline:
            self._notify_gateways_stopped(companion, 0, asker)
        self._queue_start_if_allowed(companion)

    def _ensure_queue_running(self, asker: str, wish: m.EnsureQueue) -> None:
        """Have a Queue run. The gateway dials it, and repeats its wish."""
        key, image = (wish.topic_id, wish.partition), self._state.image
        topic, partition = image.topic_by_id(wish.topic_id), image.partition(*key)
        if topic is None or partition is None or partition.leader != self._state.node:
            return
        actor = str(ActorId(QUEUE, f"{topic.name}-{wish.partition}", wish.group))
        if actor not in self.all and (count := self._counts[QUEUE]) >= self.queues_max:
            cause = f"{count} queues run on this node ({LIMIT})"
            self._report_limit_reached(f"{count:,} pairs of a queue and a partition are in use", wish.group)
        else:
            companion = self._get_or_add_companion(actor)
            companion.key, companion.wanted = key, True
            companion.hurried = actor not in self.actors.all
            self._shared.add(key)
            self._queue_start_if_allowed(companion)
            cause = companion.cause if companion.offline else ""
        if cause:
            refused = m.QueueRefused(group=wish.group, topic_id=wish.topic_id, partition=wish.partition, cause=cause)
            self._outbox.emit(ToGateways(message=refused, actor=asker))

    def _report_limit_reached(self, in_use: str, group: str) -> None:
        self._outbox.emit(m.LimitReached(setting=LIMIT, cause=f"{in_use}, so {group[:200]!r} cannot start"))

    def on_leader_changed(self, key: Key, now: float, only: Companion | None = None) -> None:
        """The leader of this partition has come, gone or changed its epoch. Or ``only`` this companion has changed."""
        topic = self._state.image.topic_by_id(key[0])
        if topic is not None and topic.name not in TOPICS and key not in self._shared:
            return
        partition, epoch = self._state.image.partition(*key), self._state.serving_epoch(key)
        here = partition is not None and partition.leader == self._state.node
        if not here:
            self._shared.discard(key)
        elif topic is not None:
            for kind in kinds_with_placement(BESIDE_LEADER):
                if KINDS[kind].topic == topic.name:
                    standing = self._get_or_add_companion(str(ActorId(kind, f"{topic.name}-{key[1]}")))
                    # The leadership may have come back before the earlier companion has ended.
                    standing.key, standing.wanted = key, True
        companions = [only] if only else [companion for companion in self.all.values() if companion.key == key]
        for companion in companions:
            if not here:
                companion.wanted = False
            actor = self.actors.all.get(companion.actor)
            if actor is None:
                if companion.wanted:
                    self._queue_start_if_allowed(companion)
                else:
                    self._remove_companion(companion)
            elif (
                actor.epoch is not None and actor.state != "stopping" and (not here or epoch not in (None, actor.epoch))
            ):
                self.actors.stop(actor, now, force=True, reason="its leader epoch is over")
                self._notify_gateways_stopped(companion, actor.incarnation)
        if epoch is not None:
            for companion in companions:
                self._queue_start_if_allowed(companion)

    def _queue_start_if_allowed(self, companion: Companion) -> None:
        """Queue this companion's start, if the companion may start now."""
        if companion.retry_at is None and self._can_start(companion):
            if companion.hurried:
                self._waiting[OTHER].pop(companion.actor, None)
            self._waiting[companion.start_priority][companion.actor] = None

    def _can_start(self, companion: Companion) -> bool:
        if not companion.wanted or companion.actor in self.actors.all or companion.key is None:
            return False
        epoch = self._state.serving_epoch(companion.key)
        if not self._state.can_reconcile or epoch is None:
            return False
        if companion.id.kind != COORDINATOR:
            return True
        # Coordinators that dial a loading index would slow it down, and then time out.
        index = self.actors.all.get(str(ActorId("index", f"{KINDS[COORDINATOR].topic}-{companion.key[1]}")))
        return index is not None and index.state == "running" and index.epoch == epoch

    def start_waiting_companions(self, room: int, now: float) -> None:
        """Start at most ``room`` of the waiting companions.

        Standing companions need no room: the Coordinators and Queues that have taken it all may be waiting for them.
        """
        for rank, waiting in self._waiting.items():
            while waiting and (room > 0 or rank == STANDING):
                actor, _ = waiting.popitem(last=False)
                companion = self.all.get(actor)
                if companion is not None and self._can_start(companion):
                    self._start_companion(companion, now)
                    room -= 1

    def _start_companion(self, companion: Companion, now: float) -> None:
        assert companion.key is not None
        flags = {UPKEEP: companion.upkeep, KAFKA_FORMAT: writes_offsets_in_kafka_format(self._state.image)}
        # Otherwise single commits for thousands of groups would fill all places, and each would keep its own for long.
        half = self.coordinators_max // 2
        flags[CROWDED] = companion.group is not None and self._counts[COORDINATOR] > half
        start = Start(
            actor=companion.actor,
            kind=companion.id.kind,
            incarnation=self._outbox.new_incarnation(),
            topic=KINDS[companion.id.kind].topic or companion.id.topic,
            topic_id=companion.key[0],
            partition=companion.key[1],
            epoch=self._state.serving_epoch(companion.key),
            configs={name: "true" for name, holds in flags.items() if holds},
            group=companion.id.group,
            restarts=companion.restarts,
        )
        self.actors.on_start_requested(RunningActor.from_start(start), now)
        self._workers.start_actor(start, now)
        companion.upkeep = False

    def _remove_companion(self, companion: Companion) -> None:
        if self.all.pop(companion.actor, None) is not None:
            self._counts[companion.id.kind] -= 1
        for waiting in self._waiting.values():
            waiting.pop(companion.actor, None)
        companion.retry_at = None

    # The companions that run

    def _get_or_add_companion(self, actor: str) -> Companion:
        """The companion of this id. An actor that an earlier Node has started names its partition by ``Hello``."""
        if actor not in self.all:
            parts = ActorId.parse(actor)
            self.all[actor] = Companion(KINDS[parts.kind].restart, actor=actor, id=parts, retries=self.retries)
            self._counts[parts.kind] += 1
        return self.all[actor]

    def on_actors_listed(self) -> None:
        """The Supervisor's list has come: the missing companions may start."""
        for companion in list(self.all.values()):
            self._queue_start_if_allowed(companion)

    def on_exited(self, actor: RunningActor, event: m.ActorExited, now: float) -> None:
        """A companion is gone."""
        companion = self._get_or_add_companion(actor.name)
        if actor.state != "stopping":
            companion.record_exit(actor, event, now)
        self._notify_gateways_stopped(companion, actor.incarnation)
        if companion.wanted and companion.key is not None:
            self._queue_start_if_allowed(companion)
        else:
            self._remove_companion(companion)

    def on_actor_connected(self, actor: RunningActor, now: float) -> None:
        """A companion has connected (again)."""
        if actor.topic_id is not None and actor.partition is not None:
            companion, key = self._get_or_add_companion(actor.name), (actor.topic_id, actor.partition)
            is_known, companion.key = companion.key == key and companion.group is not None, key
            if companion.id.kind == QUEUE:
                self._shared.add(key)
            self.on_leader_changed(key, now, companion if is_known else None)

    def on_state_reported(self, actor: RunningActor, change: m.StateChanged, now: float) -> None:
        """A companion reports its state."""
        companion = self._get_or_add_companion(actor.name)
        if change.state == "failed":
            companion.cause = change.cause
        elif actor.state == "stopping":
            return
        elif change.state == "stopping" and change.cause == IDLE:
            # Any later request for the group starts a new Coordinator.
            companion.wanted = False
            self.actors.on_actor_stopping(actor, now)
            self._notify_gateways_stopped(companion, actor.incarnation)
        elif change.state == "running":
            companion.clear_failures()
            companion.hurried = False
            self._notify_gateways_running(companion, actor)
            if companion.id.kind == "index" and companion.key is not None:
                self.on_leader_changed(companion.key, now)

    def on_actor_timeout(self, actor: RunningActor, now: float) -> None:
        """Kill a companion that starts too slowly, unless it has connected.

        A connected companion is reading a long log, and pings would find a hang.
        """
        if actor.state == "starting" and not actor.connected:
            self.actors.stop(actor, now, force=True, reason="it did not start in time")

    def on_gateway_connected(self, gateway: str) -> None:
        """Tell a new gateway which companions run."""
        for actor in self.actors.all.values():
            if actor.state == "running":
                self._notify_gateways_running(self._get_or_add_companion(actor.name), actor, gateway)

    # Node tells the gateways of the actors of groups. Gateways of all hosts find other companions by the metadata.

    def _notify_gateways_running(self, companion: Companion, actor: RunningActor, gateway: str | None = None) -> None:
        """Tell this gateway, or all gateways, that the companion runs."""
        topic_id, partition, epoch = actor.topic_id, actor.partition, actor.epoch
        if topic_id is None or partition is None or epoch is None:
            return
        message: m.CoordinatorRunning | m.IndexRunning
        if (group := companion.group) is not None:
            message = m.CoordinatorRunning(
                group=group, topic_id=topic_id, partition=partition, epoch=epoch, incarnation=actor.incarnation
            )
        elif companion.id.kind == "index":
            message = m.IndexRunning(topic_id=topic_id, partition=partition, epoch=epoch, incarnation=actor.incarnation)
        else:
            return
        self._outbox.emit(ToGateways(message=message, actor=gateway))

    def _notify_gateways_stopped(self, companion: Companion, incarnation: int, gateway: str | None = None) -> None:
        """Tell this gateway, or all gateways, that the companion does not run."""
        message: m.CoordinatorStopped | m.IndexStopped
        if (group := companion.group) is not None:
            cause = companion.cause if companion.offline else ""
            message = m.CoordinatorStopped(group=group, incarnation=incarnation, cause=cause)
        elif companion.id.kind == "index":
            topic_id, partition = companion.key or ("", -1)
            message = m.IndexStopped(topic_id=topic_id, partition=partition, incarnation=incarnation)
        else:
            return
        self._outbox.emit(ToGateways(message=message, actor=gateway))

    # Time

    def on_timer(self, now: float) -> None:
        """Start the companions whose back-off is over, and deal with overdue companions."""
        for companion in self.retries.pop_due(now):
            companion.retry_at = None
            self._queue_start_if_allowed(companion)
        self.actors.on_timer(now)

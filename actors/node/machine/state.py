"""What a node knows: the metadata log as far as it is applied, the registration, and this host's partitions. Pure."""

from __future__ import annotations

from ... import messages as m
from ...deadlines import Deadlines
from ...metadata.image import Key, MetadataImage, PartitionChanged
from .local import FOLLOWER, LEADER, Local, RunningActor


class NodeState:
    """All parts of Node read this state. Only its own methods assign its fields."""

    def __init__(self, node: int, image: MetadataImage) -> None:
        self.node = node
        self.image: MetadataImage = image
        self.applied: int = 0
        # The leader of the metadata quorum as this host's Controller knows it; -1 if there is none.
        self.quorum_leader: int = -1
        self.broker_epoch: int | None = None
        # Records from this offset on were committed while this Node lives.
        self._fresh_from: int | None = None
        # Whether all records are applied that an earlier Node can have known.
        self.caught_up: bool = False
        # Whether the Supervisor's list of running actors has come.
        self.listed: bool = False
        self.locals: dict[Key, Local] = {}
        # The partitions to look at again, and when.
        self.retries: Deadlines[Local] = Deadlines(lambda local: local.retry_at)
        # The Partitions and Replicas that run, by their ids. Their ``ActorTable`` keeps this up to date.
        self.actors: dict[str, RunningActor] = {}

    # Changes

    def accept_metadata(self, event: m.Committed) -> bool:
        """Note the quorum's leader. False for a snapshot that goes back: what it lacks would be removed from here."""
        self.quorum_leader = event.leader
        return not (event.snapshot and self.image.is_stale_snapshot(self.applied, event.next_offset, event.records))

    def restore_image_from_snapshot(self, snapshot: m.Committed) -> None:
        """Replace the image."""
        self.image = self.image.build_from_snapshot(snapshot.records)

    def advance_applied_offset(self, next_offset: int) -> None:
        """The image has all records below this offset."""
        self.applied = max(self.applied, next_offset)

    def try_mark_caught_up(self) -> bool:
        """Whether this Node has caught up just now."""
        if self.caught_up or not self.is_committed_since_start(self.applied):
            return False
        self.caught_up = True
        return True

    def on_registered(self, event: m.NodeRegistered) -> None:
        """The controller has answered a registration."""
        self.broker_epoch = event.broker_epoch
        if self._fresh_from is None:
            self._fresh_from = event.committed

    def clear_broker_epoch(self) -> None:
        """The controller has refused this node's broker epoch."""
        self.broker_epoch = None

    def mark_actors_listed(self) -> None:
        """The Supervisor's list has come."""
        self.listed = True

    def add_partition(self, local: Local) -> None:
        """Add a partition that this host holds, or has to remove."""
        self.locals[local.key] = local
        local.retries = self.retries

    def drop_partition(self, local: Local) -> None:
        """Forget this partition."""
        del self.locals[local.key]
        local.retry_at = None

    # Questions

    def is_committed_since_start(self, offset: int) -> bool:
        """Whether a record at this offset is committed while this Node lives."""
        return self._fresh_from is not None and offset >= self._fresh_from

    @property
    def can_reconcile(self) -> bool:
        """Whether it is known what should run here and what does."""
        return self.caught_up and self.listed

    @property
    def fenced(self) -> bool:
        """Whether this registration is not let in, as far as the metadata log is applied."""
        broker = self.image.brokers.get(self.node)
        return broker is None or broker.broker_epoch != self.broker_epoch or self.node in self.image.fenced

    @property
    def is_only_eligible_node(self) -> bool:
        """Whether no other node could lead."""
        return not any(self.image.is_eligible_for_isr(node) for node in self.image.brokers if node != self.node)

    @property
    def has_given_up_leaders(self) -> bool:
        """Whether the metadata log, as far as it is applied, has taken this node's leaders away."""
        return self.fenced or self.node in self.image.shutting_down

    def desired_role(self, partition: PartitionChanged | None) -> str | None:
        """The kind of actor that this node should run for the partition."""
        if partition is None:
            return None
        if partition.leader == self.node:
            return LEADER
        return FOLLOWER if self.node in partition.replicas else None

    def needs_actor(self, local: Local) -> bool:
        """Whether an actor should run for this partition now. Without a leader, followers only report their logs."""
        partition = self.image.partition(*local.key)
        if local.role is None or partition is None:
            return False
        return local.role == LEADER or partition.leader >= 0 or partition.needs_log_comparison

    def is_replica_dispensable(self, local: Local) -> bool:
        """Whether another replica leads, and no election counts on this one."""
        partition = self.image.partition(*local.key)
        if partition is None or local.role != FOLLOWER or partition.leader < 0:
            return False
        return self.node not in (*partition.isr, *partition.elr)

    def actors_holding_directory(self, local: Local) -> list[RunningActor]:
        """The actors that hold this partition's directory, or are about to."""
        found = (self.actors.get(f"{LEADER}/{local.directory}"), self.actors.get(f"{FOLLOWER}/{local.directory}"))
        return [actor for actor in found if actor is not None]

    def is_desired_actor(self, actor: RunningActor, local: Local) -> bool:
        """Whether the metadata log wants this actor for the partition."""
        partition = self.image.partition(*local.key)
        if partition is None or local.damage or actor.topic_id != local.topic_id or actor.id.kind != local.role:
            return False
        return not actor.hands_over and (actor.id.kind == FOLLOWER or actor.epoch == partition.leader_epoch)

    def is_serving(self, local: Local) -> bool:
        """Whether the right actor runs for this partition."""
        actor = self.actors.get(local.actor)
        return actor is not None and actor.state == "running" and self.is_desired_actor(actor, local)

    def serving_epoch(self, key: Key) -> int | None:
        """The epoch in which this host's leader of the partition serves now."""
        local = self.locals.get(key)
        if local is None or local.role != LEADER or not self.is_serving(local):
            return None
        return self.actors[local.actor].epoch

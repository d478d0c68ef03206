"""Node's records: a partition that this node should hold, one start of an actor, and a failing actor's back-off."""

from __future__ import annotations

from typing import Any

import msgspec

from logeion.wire.errors import KafkaStorageError

from ... import messages as m
from ...deadlines import Deadlines
from ...kinds import KINDS, ActorId
from ...restarts import Restarts, Rule
from ...run_time import RunTime
from .events import Start

# The kinds of actor that hold a partition's directory, one at a time.
LEADER, FOLLOWER = "partition", "replica"
# The kinds of actor that are started for a group.
COORDINATOR, QUEUE = "coordinator", "queue"

# How long Node waits for an actor's exit or next lane, after the actor's lane has closed.
PARTED_S = 1.0


class RunningActor(msgspec.Struct, kw_only=True):
    """One start of an actor on this host, by this Node or an earlier Node.

    ``state``: ``asked`` (StartActor is out), ``starting`` (the actor exists), ``running``, ``stopping``. ``topic_id``
    is None for an actor found by a fresh Node that has not said hello yet; a Replica has no ``epoch``. ``slice`` is the
    last slice that the actor was told.
    """

    # The text of the actor's id, and its parts, which are parsed once.
    name: str
    id: ActorId = ActorId("")
    incarnation: int
    state: str
    topic_id: str | None = None
    partition: int | None = None
    epoch: int | None = None
    pid: int = 0
    restarts: int = 0
    ran: bool = False
    connected: bool = False
    killed: bool = False
    # The actor was told of a planned move, and is ended after its handover.
    hands_over: bool = False
    # The actor's lane has closed. If no new lane comes soon, the report of the actor's exit may be lost.
    parted: bool = False
    # The number of the last list that was asked for before this start. An actor missing from a later list is gone.
    since: int = 0
    # How often the actor's deadline was extended.
    overdue: int = 0
    # The time that its process has had since it was found to be slow.
    had: RunTime | None = None
    # When something must have happened: started, said hello, or died.
    deadline: float | None = None
    configs: dict[str, str] | None = None
    slice: m.Slice | None = None

    def __post_init__(self) -> None:
        self.id = ActorId.parse(self.name)

    @classmethod
    def from_start(cls, start: Start) -> RunningActor:
        """The record of a start that is being asked for."""
        return cls(
            name=start.actor,
            incarnation=start.incarnation,
            state="asked",
            topic_id=start.topic_id,
            partition=start.partition,
            epoch=start.epoch,
            restarts=start.restarts,
            configs=start.configs,
            slice=start.slice,
        )

    def on_disconnected(self, incarnation: int, now: float) -> None:
        """The actor's lane has closed: most likely the actor has ended."""
        if self.incarnation == incarnation and self.connected:
            self.connected = False
            # The last messages to the actor may have been lost with the lane.
            self.configs = self.slice = None
            if self.state in ("starting", "running"):
                self.parted, self.deadline = True, now + PARTED_S

    def on_connected(self, hello: m.Hello) -> bool:
        """The actor has connected (again). Returns whether the actor is this incarnation and is not ending."""
        if self.incarnation != hello.incarnation:
            return False
        if self.connected:
            # The actor has dialled again before the end of its former lane was seen.
            self.configs = self.slice = None
        self.connected, self.parted = True, False
        self.pid = self.pid or hello.pid
        if self.topic_id is None:
            self.topic_id, self.partition, self.epoch = hello.topic_id, hello.partition, hello.epoch
        if self.state == "stopping":
            return False
        self.deadline = None
        if self.state == "asked":
            self.state = "starting"
        return True


class Failures(Restarts, kw_only=True):
    """How soon an actor may start again after it has ended by itself. ``retries`` is told of each ``retry_at``."""

    restarts: int = 0
    retry_at: float | None = None
    offline: bool = False
    cause: str = ""
    code: int = 0
    retries: Deadlines[Any] | None = None

    def schedule_retry(self, at: float) -> None:
        """Look at this actor again at this time."""
        self.retry_at = at
        if self.retries is not None:
            self.retries.schedule(self)

    def record_exit(self, actor: RunningActor, event: m.ActorExited, now: float) -> None:
        """The actor has ended by itself: set the time of its next start. ``event.restarts`` includes this exit."""
        self.restarts = max(self.restarts + 1, actor.restarts, event.restarts)
        pause = self.on_actor_exit(now, served=actor.ran)
        if pause is None:
            self.go_offline(now)
        elif pause and not self.offline:
            self.schedule_retry(now + pause)

    def go_offline(self, now: float, code: int = KafkaStorageError.code) -> None:
        """Give up for now; ``code`` is Kafka's: a disk is the usual reason to fail at every start."""
        self.offline = True
        self.code = self.code or code
        self.cause = self.cause or f"{self.failed_starts} starts in a row failed; the log of this node says why"
        self.schedule_retry(now + self.rule.offline_s)

    def clear_failures(self) -> None:
        """The actor serves: forget its failed starts."""
        self.failed_starts = 0
        self.offline = False
        self.cause = ""
        self.code = 0
        self.retry_at = None


class Local(Failures, kw_only=True):
    """One partition this node should hold, or whose directory it still has to remove (``role`` None).

    ``role`` is the kind of actor that the metadata log wants here.
    """

    # The leader and the follower share one count of failures, because they share the log.
    rule: Rule = msgspec.field(default_factory=lambda: KINDS[LEADER].restart)
    topic: str
    topic_id: str
    partition: int
    role: str | None = None
    # A leader epoch that was committed while this Node lives and that no start has used: good for one start.
    unused_epoch: int = -1
    removing: bool = False
    # The log is unusable. Other replicas have the data, so the log begins afresh once this node has left ISR and ELR.
    lost: bool = False
    # What is damaged in the log, whether a repair is under way, and how many repairs have failed.
    damage: str = ""
    mending: bool = False
    repairs: int = 0
    # The damage may be only a write that a power cut has torn.
    maybe_torn: bool = False
    # The earliest time at which the directory may be set aside again.
    aside_at: float = 0.0
    # The partition's key, and the name of its directory, which another topic of this name would use too.
    key: tuple[str, int] = ("", -1)
    directory: str = ""

    def __post_init__(self) -> None:
        self.key = (self.topic_id, self.partition)
        self.directory = f"{self.topic}-{self.partition}"

    @property
    def actor(self) -> str:
        """The id of the actor that should run, stable over restarts."""
        return f"{self.role or LEADER}/{self.directory}"

    def reset_for_new_log(self) -> None:
        """The directory is out of the way: forget the old log's failures."""
        self.lost, self.damage = False, ""
        self.clear_failures()

    def stopped_message(self, epoch: int) -> m.PartitionStopped:
        """The message for gateways while no leader runs here, with a cause if the partition is offline."""
        return m.PartitionStopped(
            topic_id=self.topic_id,
            partition=self.partition,
            epoch=epoch,
            cause=self.cause if self.offline else "",
            code=self.code if self.offline else 0,
        )

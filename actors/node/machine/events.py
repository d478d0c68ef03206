"""The events and effects of a node's machine, apart from plain messages."""

from __future__ import annotations

from typing import Literal

import msgspec

from ... import messages as m

Request = m.GrantEpochs | m.ReplicasDown
OfSender = m.ListenersBound | m.EnsureCoordinator | m.EnsureQueue | m.ActorsListed | m.ActorExited | m.WorkerBusy


class Event(msgspec.Struct, frozen=True, kw_only=True):
    """The base class of the events."""


class AskFailed(Event, frozen=True, kw_only=True):
    """A request to the Controller was refused with ``code``, or (code 0) not answered; its outcome is unknown."""

    request: Request
    code: int


class Reported(Event, frozen=True, kw_only=True):
    """An actor reports its state."""

    actor: str
    incarnation: int
    change: m.StateChanged


class Said(Event, frozen=True, kw_only=True):
    """A message of a gateway, a group index or a worker, for which the machine must know the sender."""

    actor: str
    incarnation: int
    message: OfSender


class Parted(Event, frozen=True, kw_only=True):
    """An actor's lane has closed."""

    actor: str
    incarnation: int


class DirectoryRemoved(Event, frozen=True, kw_only=True):
    """A partition is out of the way, so that another of that name can have its directory (unless it ``failed``)."""

    topic_id: str
    partition: int
    failed: bool = False


class Stray(Event, frozen=True, kw_only=True):
    """There is a directory of a partition that may have been assigned elsewhere while this host was down."""

    topic_id: str
    partition: int


class Stale(Event, frozen=True, kw_only=True):
    """A request was refused because this node's broker epoch is not the newest."""


class BeatAnswered(Event, frozen=True, kw_only=True):
    """A heartbeat's answer. Only the metadata log says whether this node is fenced."""

    attempt: int
    may_stop: bool = False


class BeatFailed(Event, frozen=True, kw_only=True):
    """A heartbeat was refused with ``code``, or (code 0) its lane is closed or was never there."""

    attempt: int
    code: int


class Ponged(Event, frozen=True, kw_only=True):
    """An actor has answered its ping."""

    actor: str
    incarnation: int


class Looked(Event, frozen=True, kw_only=True):
    """An actor has not answered its ping yet: the states of its process's threads, and the CPU time used so far."""

    actor: str
    incarnation: int
    states: str
    ticks: int


class DrainAsked(Event, frozen=True, kw_only=True):
    """The host is about to be stopped; ``request`` comes back in ``Drained``."""

    request: int
    timeout_s: float


class Damaged(Event, frozen=True, kw_only=True):
    """The scrubber has found damage in this partition's log."""

    key: tuple[str, int]
    cause: str


class Mended(Event, frozen=True, kw_only=True):
    """The end of a ``Mend``. ``replace``: the log is still damaged, but the leader's log is sound. ``stuck``: try
    again, after at least ``pause_s``. ``maybe_torn``: only a replica that is away can tell whether records are lost."""

    key: tuple[str, int]
    outcome: Literal["mended", "replace", "stuck"]
    cause: str = ""
    pause_s: float = 0.0
    maybe_torn: bool = False


class Elapsed(Event, frozen=True, kw_only=True):
    """The machine's deadline has come."""


AnyEvent = (
    m.Committed
    | m.NodeRegistered
    | m.EpochsGranted
    | m.Recorded
    | m.PartitionWanted
    | m.LogReport
    | m.Reach
    | m.Suspect
    | m.Hello
    | m.ActorsListed
    | m.ActorStarted
    | m.ActorExited
    | AskFailed
    | Reported
    | Said
    | Parted
    | DirectoryRemoved
    | Stray
    | Stale
    | BeatAnswered
    | BeatFailed
    | Ponged
    | Looked
    | DrainAsked
    | Damaged
    | Mended
    | Elapsed
)


class Effect(msgspec.Struct, frozen=True, kw_only=True):
    """The base class of the effects, which the shell carries out for the machine."""


class Start(msgspec.Struct, frozen=True, kw_only=True):
    """One start of an actor in a worker.

    By its ``kind``, the actor is this partition's leader for this epoch, or its follower (no epoch), or a companion of
    that epoch's leader. Only a group's Coordinator has a ``group``.
    """

    actor: str
    incarnation: int
    topic: str
    topic_id: str
    partition: int
    epoch: int | None
    configs: dict[str, str]
    kind: str = "partition"
    group: str | None = None
    slice: m.Slice | None = None
    restarts: int = 0
    moved: bool = False


class Stop(Effect, frozen=True, kw_only=True):
    """Have that incarnation ended; ``force`` ends it as SIGKILL ends a process. ``reason`` is for the log."""

    actor: str
    incarnation: int
    force: bool
    reason: str = ""


class StartWorker(Effect, frozen=True, kw_only=True):
    """Have the Supervisor start this worker."""

    actor: str
    incarnation: int


class ToWorker(Effect, frozen=True, kw_only=True):
    """Have this worker start or end an actor. Only the ``Stop`` of a process comes alone: it is for the Supervisor."""

    worker: str
    incarnation: int
    what: Start | Stop


class Hung(Effect, frozen=True, kw_only=True):
    """Note that this actor is killed because it gave no sign of life. ``again``: it has survived an earlier kill."""

    actor: str
    incarnation: int
    reason: str
    again: bool = False


class Ended(Effect, frozen=True, kw_only=True):
    """Note this exit as an event. ``wanted``: Node had asked for it."""

    exit: m.ActorExited
    wanted: bool


class Register(Effect, frozen=True, kw_only=True):
    """Register (again) with the Controller."""


class ToGateways(Effect, frozen=True, kw_only=True):
    """Tell this to one gateway, or to all (``actor`` None)."""

    message: (
        m.PartitionRunning
        | m.PartitionStopped
        | m.CoordinatorRunning
        | m.CoordinatorStopped
        | m.IndexRunning
        | m.IndexStopped
        | m.QueueRefused
        | m.DiskHangs
        | m.CutOffJudged
    )
    actor: str | None = None


class Tell(Effect, frozen=True, kw_only=True):
    """Tell an actor its topic's effective configuration, or what is committed of its partition; or a worker a move."""

    actor: str
    incarnation: int
    message: m.Configure | m.Slice | m.MoveLeader


class SendPing(Effect, frozen=True, kw_only=True):
    """Ask this actor for a sign of life: ``Ponged``."""

    actor: str
    incarnation: int


class Beat(Effect, frozen=True, kw_only=True):
    """Send this heartbeat to the Controller of this host, or (``voter``) to that of another node."""

    attempt: int
    message: m.Heartbeat
    voter: int | None = None


class Drained(Effect, frozen=True, kw_only=True):
    """Answer this drain request: the host may be stopped now."""

    request: int


class RemoveDirectory(Effect, frozen=True, kw_only=True):
    """Rename the partition's directory out of the way (then say ``DirectoryRemoved``) and delete it at leisure, or
    (``keep``) leave it there for a person. A ``stray`` is kept too: nothing proves that its topic was deleted."""

    topic: str
    topic_id: str
    partition: int
    keep: bool = False
    stray: bool = False


class Mend(Effect, frozen=True, kw_only=True):
    """Mend this log, which no actor holds, then say ``Mended``. ``hopeless``: earlier repairs have not helped."""

    key: tuple[str, int]
    cause: str
    hopeless: bool = False


# ``ListActors`` is for the Supervisor. The Controller's answer to a ``Request``, or ``AskFailed``, is an event.
AnyEffect = (
    m.ListActors
    | Request
    | StartWorker
    | ToWorker
    | Stop
    | Hung
    | Ended
    | Register
    | ToGateways
    | m.LimitReached
    | Tell
    | SendPing
    | Beat
    | Drained
    | RemoveDirectory
    | Mend
)

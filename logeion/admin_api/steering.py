"""The interface by which people look at the actors of all hosts and act on them. The node implements it.

New releases only add fields.
"""

from __future__ import annotations

from typing import Annotated, Literal, Protocol, get_args

import msgspec
from msgspec import Meta

from .view import ActorRow

HostVerb = Literal[
    "disk-full",
    "disk-slow",
    "disk-read-only",
    "write-error",
    "sync-error",
    "clock-jump",
    "clock-drift",
    "slow-cpu",
    "no-files",
]
NetworkVerb = Literal["one-way", "ring", "flap", "loss"]
Verb = Literal[
    "restart",
    "kill",
    "pause",
    "resume",
    "crash",
    "disconnect",
    "delay",
    "partition",
    "heal",
    "flip",
    HostVerb,
    NetworkVerb,
]
ACTOR_VERBS: tuple[Verb, ...] = ("restart", "kill", "pause", "resume")
CHAOS_VERBS: tuple[Verb, ...] = tuple(arg for arg in get_args(Verb) if arg not in ("restart", "resume"))
HOST_VERBS: tuple[Verb, ...] = get_args(HostVerb)
NETWORK_VERBS: tuple[Verb, ...] = get_args(NetworkVerb)
# The faults under which the processes of a node go on running.
LASTING: tuple[Verb, ...] = ("delay", "partition", *NETWORK_VERBS, *HOST_VERBS)
# The faults after which a replica needs the others to get its records back.
DESTROYING: tuple[Verb, ...] = ("disk-read-only", "write-error", "sync-error", "flip")

# How many actors of one node a tree lists at most.
ACTORS_MAX = 20_000

Seconds = Annotated[float, Meta(gt=0, le=3600)]
DelayMs = Annotated[int, Meta(ge=1, le=60_000)]
JumpMs = Annotated[int, Meta(ge=-86_400_000, le=86_400_000)]
Factor = Annotated[float, Meta(ge=1, le=20)]
Percent = Annotated[float, Meta(ge=-100, le=100)]


class ActorDetail(ActorRow, frozen=True, kw_only=True):
    """One actor in the tree. ``state`` may also be ``paused``.

    ``waiting`` counts the messages that the actor has not answered. ``handler_s`` is the time in which its code ran
    since its last start; for a process that is CPU time. Only a process has ``memory``, in bytes.
    """

    parent: str | None = None
    waiting: int = 0
    handler_s: float = 0.0
    last_error: str = ""
    last_error_ms: int | None = None
    memory: int | None = None

    @property
    def has_problems(self) -> bool:
        """Whether the actor has a problem, or has failed before."""
        return bool(self.state != "running" or self.cause or self.last_error)


class NodeTree(msgspec.Struct, frozen=True, kw_only=True):
    """The actors of one node, without ``omitted`` actors that are beyond the limit.

    ``state`` is one of ``running fenced stopping down paused unreachable``. ``error`` says why there are no actors.
    """

    node: int
    state: str
    error: str = ""
    actors: list[ActorDetail] = []
    omitted: int = 0
    # The sums of all actors, also of those that are not listed.
    restarts: int = 0
    memory: int | None = None


class Target(msgspec.Struct, frozen=True):
    """An actor and its process; without ``actor`` a whole node."""

    node: int
    actor: str = ""
    pid: int = 0

    def __str__(self) -> str:
        return f"{self.actor} on node {self.node}" if self.actor else f"node {self.node}"

    @property
    def qualified_name(self) -> str:
        """A name that means only this target."""
        return f"{self.actor}@{self.node}" if self.actor else str(self.node)


class Order(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What a person wants done. ``seconds`` is for faults that last. ``dry_run`` only finds the targets."""

    verb: Verb
    targets: Annotated[list[str], Meta(max_length=100)] = []
    seconds: Seconds = 10.0
    delay_ms: DelayMs = 200
    jump_ms: JumpMs = 60_000
    factor: Factor = 5.0
    percent: Percent = 10.0
    dry_run: bool = False


class NodeOrder(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Stop a whole node as SIGTERM does, and start it again if ``restart``. ``dry_run`` only reaches the node."""

    node: Annotated[int, Meta(ge=0, lt=2**31)]
    restart: bool
    dry_run: bool = False


class Fault(msgspec.Struct, frozen=True, kw_only=True):
    """An order with its targets found. ``seconds`` is 0 for an act that does not last.

    ``chaos`` is False for an operator's act: it needs no setting, and a paused actor is not replaced.
    """

    id: str
    verb: Verb
    targets: list[Target]
    text: str
    at_ms: int
    seconds: float = 0.0
    delay_ms: int = 0
    jump_ms: int = 0
    factor: float = 1.0
    percent: float = 0.0
    chaos: bool = True


class Tree(msgspec.Struct, frozen=True, kw_only=True):
    """All nodes, the faults in force, and whether the asked node allows faults."""

    chaos: bool
    nodes: list[NodeTree]
    faults: list[Fault]


class Chaos(msgspec.Struct, frozen=True, kw_only=True):
    """The faults in force, and the last acts, oldest first."""

    enabled: bool
    active: list[Fault]
    history: list[Fault]


class Line(msgspec.Struct, frozen=True, gc=False):
    """A line of a log (``kind`` is its level) or of a trace (``in``, ``out`` or ``note``)."""

    at_us: int
    kind: str
    text: str
    peer: str = ""


class Lines(msgspec.Struct, frozen=True):
    """The lines of one actor, oldest first."""

    target: Target
    lines: list[Line]


class Steering(Protocol):
    """One node, which answers for the whole cluster. The methods raise ``HttpError``."""

    async def actor_tree(self, match: str, limit: int) -> Tree:
        """All processes, and for each node up to ``limit`` other actors with ``match`` in their ids, troubled first."""

    async def describe_actor(self, target: str) -> ActorDetail:
        """One actor."""

    async def read_log_or_trace(self, target: str, after_us: int, *, trace: bool) -> Lines:
        """An actor's log or trace. A trace begins with the first call, and ends a few seconds after the last call."""

    async def execute_fault_order(self, order: Order, *, chaos: bool) -> Fault:
        """Carry out the order."""

    async def stop_node(self, order: NodeOrder) -> None:
        """Pass the order to its node. Does not wait for the node's end."""

    def list_faults(self) -> Chaos:
        """The faults that this node knows."""

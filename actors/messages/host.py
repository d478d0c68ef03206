"""Messages between Node and the actors of its host: the state of each actor, running partitions, changed settings."""

from __future__ import annotations

from typing import Literal

from .base import Message
from .processes import ActorEntry


class StateChanged(Message, frozen=True, kw_only=True):
    """An actor to Node: the actor's state (``starting running stopping failed``), with the cause of a failure.

    ``handed-over`` means that a Partition or Replica has done its part in a planned move.
    ``failed`` with a ``code`` (Kafka's) means that another start is useless until a person has acted.
    """

    state: str
    cause: str = ""
    epoch: int | None = None
    code: int = 0


class ListenersBound(Message, frozen=True, kw_only=True):
    """A Gateway to Node: clients can connect to these addresses, ``host:port`` each (IPv6 hosts in brackets)."""

    addresses: list[str]


class PartitionRunning(Message, frozen=True, kw_only=True):
    """Node to a Gateway: the leader of this partition and epoch serves on its socket; connect to it."""

    topic_id: str
    partition: int
    epoch: int


class PartitionStopped(Message, frozen=True, kw_only=True):
    """Node to a Gateway: no process of this node leads the partition; ``cause`` is set if it stays offline."""

    topic_id: str
    partition: int
    epoch: int
    cause: str = ""
    code: int = 0


class PartitionWanted(Message, frozen=True, kw_only=True):
    """A Gateway to Node: a client waits for this partition's leader; start it before the others."""

    topic_id: str
    partition: int


class Configure(Message, frozen=True, kw_only=True):
    """Node to a Partition: the topic's effective configuration from now on."""

    configs: dict[str, str]


class LogLevels(Message, frozen=True, kw_only=True):
    """Node to every process of its host: the log levels that were set while the node runs."""

    levels: dict[str, str]


class Suspect(Message, frozen=True, kw_only=True):
    """An actor to Node: another actor of this host has not answered a request for 500 ms; check whether it hangs."""

    actor: str
    incarnation: int


How = Literal["kill", "pause", "resume", "move", "restart", "crash", "disconnect"]


class InjectActorFault(Message, frozen=True, kw_only=True, tag="Disturb"):
    """A test to Node, and Node to a process: do this to one actor and to no other.

    ``kill`` ends the actor as SIGKILL ends a process, ``pause`` stops it as SIGSTOP does, ``resume`` lets it go on.
    ``restart`` ends the actor cleanly, ``crash`` by an exception. ``disconnect`` closes the actor's connections.
    ``move`` has a leader start again in another worker, as ``MoveLeader`` does. The answer is Done.
    """

    actor: str
    how: How


class DiskFull(Message, frozen=True, kw_only=True):
    """Partition to Node: the leader of this epoch has no room for records, so another replica should lead."""

    topic_id: str
    partition: int
    epoch: int


class DiskHangs(Message, frozen=True, kw_only=True):
    """Node to a Gateway, in place of each heartbeat: the disk hangs, so clients should use other nodes."""


class CutOffJudged(Message, frozen=True, kw_only=True):
    """Node to a Gateway: this node is cut off from ``nodes``, which clients should use. Empty: it is not cut off."""

    nodes: list[int]


class AwaitReady(Message, frozen=True, kw_only=True):
    """The command to Node: answer with Ready once clients can be served and ``nodes`` nodes are unfenced."""

    nodes: int = 1


class AwaitSweep(Message, frozen=True, kw_only=True):
    """A replica to Node: answer with Done once the directories of deleted topics are renamed."""


class Ready(Message, frozen=True, kw_only=True):
    """Node to the command: the listeners' addresses, the running actors, the unfenced nodes, and how many partitions
    this node leads."""

    node: int
    cluster_id: str
    listeners: list[str]
    admin: list[str]
    actors: list[ActorEntry]
    nodes: list[int] = []
    leads: int = 0


AnyHostMessage = (
    StateChanged
    | ListenersBound
    | PartitionRunning
    | PartitionStopped
    | PartitionWanted
    | Configure
    | LogLevels
    | Suspect
    | DiskFull
    | DiskHangs
    | CutOffJudged
    | InjectActorFault
    | AwaitReady
    | AwaitSweep
    | Ready
)

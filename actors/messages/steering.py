"""Messages by which people look at actors and act on them: between Nodes, and between Node and its processes."""

from __future__ import annotations

import msgspec

from logeion.admin_api.steering import Fault, Line, NodeOrder, NodeTree, Order

from .base import Message

# The name under which a Node listens for these messages of other Nodes.
STEERING = "steering"


class Steer(Message, frozen=True, kw_only=True):
    """A test to Node: carry out this order, as ``logeion chaos`` would. The answer is Done."""

    order: Order


class DescribeActors(Message, frozen=True, kw_only=True):
    """Node to Node: list your part of the tree. Without ``figures`` no process is asked."""

    match: str
    limit: int
    figures: bool = True


class ActorsDescribed(Message, frozen=True, kw_only=True):
    """Node to Node: its part of the tree."""

    tree: NodeTree


class InjectFault(Message, frozen=True, kw_only=True, tag="Inflict"):
    """Node to every Node: note this fault, and do your part of it. The answer is Done. ``key`` ends an outage."""

    fault: Fault
    key: bytes


class StopNode(Message, frozen=True, kw_only=True):
    """Node to Node: have your command stop or restart the whole node. The answer is Done."""

    order: NodeOrder


class SetFaults(Message, frozen=True, kw_only=True, tag="Hinder"):
    """Node to its processes: the faults of network, disk, clock and processor that are in force from now on."""

    faults: list[Fault]


class Inspect(Message, frozen=True, kw_only=True):
    """Node to a process: tell the figures of your actors."""


class Work(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The time in an actor's handlers, and the messages that wait for the actor within its process."""

    handler_s: float = 0.0
    waiting: int = 0
    paused: bool = False


class Inspected(Message, frozen=True, kw_only=True):
    """A process to Node: the work of its actors, and how many answers each actor of this host owes the process."""

    work: dict[str, Work]
    owed: dict[str, int]


class ReadLines(Message, frozen=True, kw_only=True):
    """Node to a process or to another Node: the newer lines of this actor's log or trace."""

    actor: str
    after_us: int
    trace: bool


class LinesRead(Message, frozen=True, kw_only=True):
    """The answer to ReadLines, oldest first."""

    lines: list[Line]


class ErrorLogged(Message, frozen=True, kw_only=True):
    """A process to Node: an actor has logged an error. Node keeps the line, because the process may end next."""

    actor: str
    summary: str
    line: Line


AnySteeringMessage = (
    Steer
    | DescribeActors
    | ActorsDescribed
    | InjectFault
    | StopNode
    | SetFaults
    | Inspect
    | Inspected
    | ReadLines
    | LinesRead
    | ErrorLogged
)

"""The events that a controller's member takes, and the acts that it asks of its shell (see ``member``)."""

from __future__ import annotations

import msgspec

from ..messages import ChangeVoters, Committed, DescribeQuorum, Message
from ..messages.quorum import Elapsed, LeaderGone, Resign, Snapshot, Told, VoterId
from .entries import Commit
from .machine import Request
from .raft.effects import Effects

Question = Request | ChangeVoters | DescribeQuorum


class Ask(msgspec.Struct, frozen=True, gc=False):
    """A request to the controller; ``ticket`` identifies it until it is answered. A request that another voter has
    ``relayed`` to this node as the leader is not relayed further."""

    ticket: int
    question: Question
    relayed: bool = False


class Asks(msgspec.Struct, frozen=True):
    """All requests that have come since the last step."""

    asks: list[Ask]


class Relayed(msgspec.Struct, frozen=True):
    """The leader's answer to a relayed request; ``None`` if the leader went away first, so the outcome is unknown."""

    ticket: int
    answer: Message | None


class NotRelayed(msgspec.Struct, frozen=True, gc=False):
    """The request did not reach a leader."""

    ticket: int


class Learned(msgspec.Struct, frozen=True):
    """Committed records that a voter has sent to this observer."""

    committed: Committed


class Compacted(msgspec.Struct, frozen=True):
    """The snapshot that ``Member.make_snapshot_if_due`` returned is on the disk; the log before it may be deleted."""

    snapshot: Snapshot


class HostSeen(msgspec.Struct, frozen=True, gc=False):
    """Whether this node runs, as its host has just shown."""

    node: int
    running: bool


Event = Told | Elapsed | Resign | LeaderGone | Asks | Relayed | NotRelayed | Learned | Compacted | HostSeen


class Answer(msgspec.Struct, frozen=True):
    """The answer to the request with this ticket."""

    ticket: int
    message: Message


class Relay(msgspec.Struct, frozen=True):
    """Send this request to the voter ``to``, then report ``Relayed`` or ``NotRelayed``."""

    to: VoterId
    ticket: int
    question: Question


class Acts(msgspec.Struct):
    """What a step asks of the shell; ``member`` says in which order."""

    raft: Effects
    publish: list[Commit] = []
    answers: list[Answer] = []
    relays: list[Relay] = []

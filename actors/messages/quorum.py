"""Messages between the voters of the metadata quorum, and the inputs that a voter gets from its own shell.

An *entry* is one proposal: a record batch that is there whole or not at all. It covers the offsets
``offset .. offset + count``. So a place in the log is named by the offset at which an entry ends (0: the start), and
"the entry before" is the pair (end, term). Every message carries its sender's term. A voter answers a message of an
older term with its own, newer term.

``cluster`` is the cluster id in the sender's log: empty if that log has none yet, None until the shell sets it.
``history`` names what the sender has seen committed (``controller/history.py``).
"""

from __future__ import annotations

import msgspec

from .base import Message

VoterId = int


class Entry(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """One proposal. An entry without data is the first one of a term, or sets the ``voters`` from this entry on."""

    offset: int
    term: int
    count: int = 1
    data: bytes = b""
    voters: tuple[VoterId, ...] | None = None

    @property
    def end(self) -> int:
        """The offset after the last one that the entry covers."""
        return self.offset + self.count


class Snapshot(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The state after all entries before ``end``, with the ``term`` of the last entry and the ``voters`` after it."""

    end: int
    term: int
    voters: tuple[VoterId, ...]
    data: bytes = b""


class AskVote(Message, frozen=True, kw_only=True):
    """Candidate to voter: vote for the candidate in this term, or with ``pre``: say whether you would.

    ``end`` and ``last_term`` tell where the candidate's log ends (paper 5.2, 5.4.1). ``transfer``: the leader of the
    term before has resigned in favour of the candidate, so a voter must not refuse for that leader's sake.
    """

    term: int
    voter: VoterId
    pre: bool = False
    transfer: bool = False
    end: int
    last_term: int
    cluster: str | None = None
    history: bytes = b""


class VoteAnswered(Message, frozen=True, kw_only=True):
    """Voter to candidate: the answer to ``AskVote`` for the term ``asked``; ``term`` is the voter's own.

    ``blank``: see ``controller.raft.state.Voter``. A blank voter also sends all the ``voters`` that it knows of.
    ``founded``: the voter knows that the cluster has committed entries.
    """

    term: int
    voter: VoterId
    pre: bool = False
    asked: int
    granted: bool = False
    blank: bool = False
    voters: list[VoterId] = []
    founded: bool = False


class AppendEntries(Message, frozen=True, kw_only=True):
    """Leader to follower: append these entries after the one that ends at ``prev_end``; all before ``committed`` is
    committed. Without entries, this is a heartbeat.

    ``sent`` is the leader's clock, which the follower returns unread: the leader's lease counts from the time of
    sending. ``sure`` tells a blank voter that this leader is not outdated: a majority has answered the leader since it
    heard that the voter is blank. So no later term has committed entries that needed the lost disk for their majority.
    ``confirms_reads`` is always set. Without it, a follower of 0.6.0 would wait for a killed leader's lease to end.
    """

    term: int
    voter: VoterId
    sent: float
    prev_end: int
    prev_term: int
    entries: list[Entry] = []
    committed: int = 0
    sure: bool = False
    confirms_reads: bool = False
    cluster: str | None = None
    history: bytes = b""


class EntriesAppended(Message, frozen=True, kw_only=True):
    """Follower to leader: the follower's log is synced, and equals the leader's up to ``match``.

    ``match`` < 0: the follower lacks the entry before the sent ones. Its newest entry that may equal one of the
    leader's ends at ``hint_end``, in the term ``hint_term``. ``blank``: see ``controller.raft.state.Voter``.
    """

    term: int
    voter: VoterId
    sent: float
    match: int = -1
    hint_end: int = 0
    hint_term: int = 0
    blank: bool = False


class InstallSnapshot(Message, frozen=True, kw_only=True):
    """Leader to a follower whose next entry is compacted away: a piece of the snapshot, which has ``size`` bytes; the
    piece begins at byte ``position``."""

    term: int
    voter: VoterId
    sent: float
    end: int
    last_term: int
    voters: tuple[VoterId, ...]
    size: int
    position: int
    data: bytes = b""
    cluster: str | None = None
    history: bytes = b""


class SnapshotReceived(Message, frozen=True, kw_only=True):
    """Follower to leader: send the snapshot to ``end`` from byte ``position`` on; the follower has all before that."""

    term: int
    voter: VoterId
    sent: float
    end: int
    position: int
    blank: bool = False


class TakeOver(Message, frozen=True, kw_only=True):
    """Leader to follower: the leader has resigned, and your log is the longest, so stand for election at once (thesis
    3.10)."""

    term: int
    voter: VoterId


class Restarted(Message, frozen=True, kw_only=True):
    """A restarted voter to all others, once: if this voter led the term, it leads no longer, and its lease is void.

    It is sent only by a voter that has stood for election in this term. A voter's own shell gives it the same message
    when it learns earlier that the other process has ended.
    """

    term: int
    voter: VoterId


Told = (
    AskVote | VoteAnswered | AppendEntries | EntriesAppended | InstallSnapshot | SnapshotReceived | TakeOver | Restarted
)
"""All messages between voters."""


class Elapsed(msgspec.Struct, frozen=True, gc=False):
    """Shell to voter: time has passed; due at ``Raft.deadline``."""


class Proposal(msgspec.Struct, frozen=True, gc=False):
    """A batch of ``count`` records that becomes one entry."""

    count: int
    data: bytes


class Propose(msgspec.Struct, frozen=True):
    """Shell to leader: append these proposals. All that were waiting share one message, one write and one sync."""

    proposals: list[Proposal]


class Compact(msgspec.Struct, frozen=True, gc=False):
    """Shell to voter: ``data`` is a snapshot of the entries before ``end``, so the entries before ``tail`` may go."""

    end: int
    data: bytes
    tail: int


class AddVoter(msgspec.Struct, frozen=True, gc=False):
    """Shell to leader: bring this node's log up to the leader's, then make the node a voter."""

    voter: VoterId


class RemoveVoter(msgspec.Struct, frozen=True, gc=False):
    """Shell to leader: remove this voter, which may be the leader itself."""

    voter: VoterId


class Resign(msgspec.Struct, frozen=True, gc=False):
    """Let another voter lead: this one is about to stop, or is unreachable. Voters that do not lead ignore it."""


class LeaderGone(msgspec.Struct, frozen=True, gc=False):
    """Shell to follower: the connection to this voter has broken. If this voter leads, stand for election as soon as
    its lease is over. ``killed``: its whole node seems to be dead. That verdict can be false."""

    voter: VoterId
    killed: bool = False


Input = Told | Elapsed | Propose | Compact | AddVoter | RemoveVoter | Resign | LeaderGone
"""Everything ``Raft.step`` takes."""

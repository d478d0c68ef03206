"""Keeps the metadata logs of two clusters apart. Pure.

A majority of voters with empty disks founds a new cluster if it reaches no voter that has the old one. Terms and
offsets of the two logs look alike, so Raft alone would cut the old log, or continue it with foreign entries. The same
holds for two forks of one cluster's log (see ``history``).
"""

from __future__ import annotations

import logging

import msgspec
from msgspec.structs import replace

from ..messages import Message, Subscribe
from ..messages.quorum import AppendEntries, AskVote, InstallSnapshot, VoteAnswered
from ..metadata.image import ClusterCreated
from . import history
from .entries import unpack_records
from .history import History
from .member import Member
from .raft.state import Stored

log: logging.Logger = logging.getLogger(__name__)

_STAMPED = (AppendEntries, AskVote, InstallSnapshot)


class Seen(msgspec.Struct, frozen=True):
    """What this node has seen committed. ``entry`` is end and term of the last such entry in its own Raft log."""

    history: History = History()
    entry: tuple[int, int] = (0, 0)


class ClusterIdCheck:
    """``stored`` is the cluster id in the data directory, or empty."""

    def __init__(self, stored: str, seen: Seen) -> None:
        self._known = stored
        self._logged = False
        self.seen: Seen = seen
        self.stamp: bytes = msgspec.msgpack.encode(seen.history)

    def update_seen_history(self, member: Member) -> bool:
        """More is committed. Returns whether ``seen`` has changed: after a start the member knows less at first."""
        self.known_cluster_id(member)
        now, entry, raft = history.from_image(member.image, member.applied), self.seen.entry, member.raft
        if now.end <= self.seen.history.end and not now.contradicts(self.seen.history):
            return False
        if raft is not None:
            entry = (raft.committed, raft.log.term_at(raft.committed) or 0)
        self.seen, self.stamp = Seen(now, entry), msgspec.msgpack.encode(now)
        return True

    def reconcile_stored_state(self, stored: Stored) -> Stored:
        """A voter whose log has lost committed entries is blank (Q6). One that knows its cluster founds no other."""
        end = max(stored.snapshot.end, stored.entries[-1].end if stored.entries else 0)
        return replace(stored, blank=stored.blank or end < self.seen.entry[0], founded=bool(self._known))

    def is_forked(self, message: Message) -> bool:
        """Whether the sender has committed other metadata than this node."""
        if not isinstance(message, (*_STAMPED, Subscribe)):
            return False
        if self._known and message.cluster and message.cluster != self._known:
            return False  # the history of another cluster says nothing about ours
        return history.decode_history(message.history).contradicts(self.seen.history)

    def would_truncate_committed(self, member: Member, message: Message) -> bool:
        """Whether a leader would replace entries that were committed here. Its fork shows with its first commit."""
        raft, (end, term) = member.raft, self.seen.entry
        if raft is None or not isinstance(message, AppendEntries) or message.term < raft.term:
            return False
        if raft.log.term_at(end) != term:
            return False
        own = raft.log
        return any(own.start_offset <= new.offset < end and own.term_at(new.end) != new.term for new in message.entries)

    def known_cluster_id(self, member: Member) -> str:
        """The id of this node's cluster; empty until this node has seen it committed."""
        self._known = self._known or member.image.cluster_id
        return self._known

    def stamp_cluster_id_and_history(self, member: Member, message: Message) -> Message:
        """The message, with the id in this voter's log if the message can change another voter."""
        if not isinstance(message, _STAMPED):
            return message
        return replace(message, cluster=_cluster_id_in_log(member), history=self.stamp)

    def is_from_other_cluster(self, member: Member, message: Message) -> bool:
        """Whether the sender's log lacks our committed id. Such a voter can never rightly lead our cluster."""
        known = self.known_cluster_id(member)
        if not known or not isinstance(message, _STAMPED) or message.cluster == known:
            return False
        if message.cluster and not self._logged:
            self._logged = True
            log.error(
                "node %d belongs to another cluster (%s, not %s), and is ignored. If most voters have lost their "
                "disks, stop all nodes and see `logeion recover --help`", message.voter, message.cluster, known,
            )  # fmt: skip
        return True

    def refuse_empty_candidate(self, member: Member, message: Message) -> VoteAnswered | None:
        """The answer to a candidate with an empty log, if this node knows that the cluster exists."""
        if not isinstance(message, AskVote) or message.end or not self.known_cluster_id(member):
            return None
        return VoteAnswered(term=0, voter=member.me, pre=message.pre, asked=message.term, founded=True)

    def subscribe_refusal_reason(self, member: Member, message: Subscribe) -> str:
        """Why another node's Controller may not follow the log here; empty if it may."""
        if not member.is_voter:
            return f"node {member.me} has no vote itself"
        if message.cluster and message.cluster != _cluster_id_in_log(member):
            return f"node {member.me} does not have the metadata log of the cluster {message.cluster}"
        if self.is_forked(message):
            return f"node {member.me} has committed other metadata: a voter's disk was rolled back"
        if history.decode_history(message.history).end > self.seen.history.end:
            return f"node {member.me} knows less of the metadata log"
        return ""


def _cluster_id_in_log(member: Member) -> str:
    """The cluster id in the log, committed or not; empty if the log has none yet."""
    if member.image.cluster_id or member.raft is None:
        return member.image.cluster_id
    records = (record for entry in member.raft.log.entries for record in unpack_records(entry.data))
    return next((record.cluster_id for record in records if isinstance(record, ClusterCreated)), "")

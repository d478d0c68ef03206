"""Keeps the metadata logs of two clusters apart. Pure.

A majority of voters with empty disks founds a new cluster, also beside a voter that still has the old one. Terms and
offsets of the two logs look alike, so Raft alone would cut the old log, or continue it with foreign entries.
"""

from __future__ import annotations

import logging

from msgspec.structs import replace

from ..messages import Message, Subscribe
from ..messages.quorum import AppendEntries, AskVote, InstallSnapshot
from ..metadata import ClusterCreated
from .entries import unpack_records
from .member import Member

log: logging.Logger = logging.getLogger(__name__)

_STAMPED = (AppendEntries, AskVote, InstallSnapshot)


class Belonging:
    """``stored`` is the cluster id in the data directory, or empty."""

    def __init__(self, stored: str) -> None:
        self._known = stored
        self._logged = False

    def known(self, member: Member) -> str:
        """The id of this node's cluster; empty until this node has seen it committed."""
        self._known = self._known or member.image.cluster_id
        return self._known

    def stamped(self, member: Member, message: Message) -> Message:
        """The message, with the id in this voter's log if the message can change another voter."""
        return replace(message, cluster=_in_log(member)) if isinstance(message, _STAMPED) else message

    def is_foreign(self, member: Member, message: Message) -> bool:
        """Whether the sender's log lacks our committed id. Such a voter can never rightly lead our cluster."""
        known = self.known(member)
        if not known or not isinstance(message, _STAMPED) or message.cluster in (None, known):
            return False
        if message.cluster and not self._logged:
            self._logged = True
            log.error(
                "node %d belongs to another cluster (%s, not %s), and is ignored. If most voters have lost their "
                "disks, stop all nodes and see `logeion recover --help`", message.voter, message.cluster, known,
            )  # fmt: skip
        return True

    def refusal(self, member: Member, message: Subscribe) -> str:
        """Why another node's Controller may not follow the log here; empty if it may."""
        if not member.votes:
            return f"node {member.me} has no vote itself"
        if message.cluster and message.cluster != _in_log(member):
            return f"node {member.me} does not have the metadata log of the cluster {message.cluster}"
        return ""


def _in_log(member: Member) -> str:
    """The cluster id in the log, committed or not; empty if the log has none yet."""
    if member.image.cluster_id or member.raft is None:
        return member.image.cluster_id
    records = (record for entry in member.raft.log.entries for record in unpack_records(entry.data))
    return next((record.cluster_id for record in records if isinstance(record, ClusterCreated)), "")

"""The quorum leader's answer to DescribeQuorum: how far each node is, and when the leader last heard from it. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ..messages import QuorumDescribed, VoterState
from .raft.machine import Raft
from .raft.roles import LONG_AGO, Leader


def describe_quorum(
    raft: Raft, nodes: Iterable[int], followed: Mapping[int, tuple[int, float]], now: float
) -> QuorumDescribed:
    """The answer to ``DescribeQuorum``; ``nodes`` are all registered nodes.

    ``followed`` has the offset that each node has read up to, and when it said so. Nodes without a vote may follow any
    voter, so the leader knows this only from their heartbeats.
    """
    assert isinstance(raft.role, Leader)
    found = []
    for voter in raft.log.voters:
        progress = raft.role.progress.get(voter)
        if progress is None:
            found.append(VoterState(voter=voter, end=raft.log.end_offset, contact_ms=0))
            continue
        contact_ms, blank = _ms_since(progress.contact, now), progress.blank_since is not None
        found.append(VoterState(voter=voter, end=progress.match, contact_ms=contact_ms, blank=blank))
    observers = []
    for node in nodes:
        if node not in raft.log.voters:
            end, at = followed.get(node, (-1, LONG_AGO))
            observers.append(VoterState(voter=node, end=end, contact_ms=_ms_since(at, now)))
    return QuorumDescribed(
        leader=raft.me,
        term=raft.term,
        committed=raft.committed,
        voters=found,
        observers=observers,
    )


def _ms_since(since: float, now: float) -> int:
    return -1 if since == LONG_AGO else int((now - since) * 1000)

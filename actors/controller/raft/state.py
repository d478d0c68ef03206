"""The state that a voter has in every role: term, vote, log and commit index."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ...messages.quorum import Entry, Snapshot, VoterId
from .effects import Effects
from .log import RaftLog, entries_matching_snapshot
from .roles import LONG_AGO, Follower, Role

VOTE_WAITS_MAX = 4
# A timer that is later than this shows that the voter has not run.
LATE_S = 0.05
# The timeouts of such a voter grow by its lateness times this factor, up to a limit. That time then fades.
SLACK_FACTOR, SLACK_MAX_S, SLACK_HALF_LIFE_S = 4.0, 5.0, 20.0


class RaftSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Timeouts and limits, the same on all voters. Times are in seconds of each voter's own clock.

    A lease is safe while the leader's clock runs at no less than ``lease_s`` / ``election_min_s`` times the speed of
    any other voter's clock.
    """

    heartbeat_s: float = 0.1
    election_min_s: float = 0.5
    election_max_s: float = 1.0
    lease_s: float = 0.45
    answer_s: float = 0.2
    """A message is sent again when no answer has come for this long."""
    gather_s: float = 0.0
    """How long a voter that has just started waits for all voters, once a majority would elect it."""
    founding_s: float = 0.0
    """The same for a voter with an empty log. A voter that has not answered yet may have the cluster's log."""
    join_s: float = 10.0
    """The leader gives up adding a node that has not received the log within this time."""
    append_bytes_max: int = 1_048_576
    """Limit for the entries, or for the piece of a snapshot, in one message."""
    snapshot_bytes_max: int = 1_073_741_824
    undecided_max: int = 10_000
    """Limit for the entries that wait for a majority; further proposals are refused."""


class Stored(msgspec.Struct, frozen=True):
    """What a voter reads from its disk when it starts.

    At the very first start this is term 0 and ``Snapshot(0, 0, voters)``. There ``voters`` is empty on a node that will
    be added later. ``blank`` is then true unless the node is the only voter.
    """

    term: int
    voted_for: VoterId | None
    snapshot: Snapshot
    entries: Sequence[Entry] = ()
    blank: bool = False
    cut_voters: tuple[VoterId, ...] = ()
    """Voters that the log named in entries that were cut off by hand."""
    first_voters: tuple[VoterId, ...] = ()
    """On a voter that is blank because its disk was empty: the voters that the empty log began with."""
    founded: bool = False
    """Whether this node has seen the cluster's id committed, even if its log is empty."""


def seeded_random(seed: int, draw: int) -> float:
    """Pseudo-random number ``draw`` of this seed, in [0, 1) (splitmix64): the machine needs no other randomness."""
    z = (seed + (draw + 1) * 0x9E3779B97F4A7C15) & 0xFFFFFFFFFFFFFFFF
    z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & 0xFFFFFFFFFFFFFFFF
    z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & 0xFFFFFFFFFFFFFFFF
    return ((z ^ (z >> 31)) >> 11) / 2**53


class Voter:
    """The state of one voter. ``committed`` never decreases, and no entry before it is ever cut.

    A ``blank`` voter began with an empty disk. Either the cluster is new, or the voter's old disk is lost. In the
    second case entries may be committed only because they were on the lost disk, and the blank voter's vote could elect
    a leader without them. So until the voter has everything that a leader knows to be committed, its vote counts only
    in an election that founds the cluster, or where all voters agree.
    """

    def __init__(self, me: VoterId, stored: Stored, settings: RaftSettings, seed: int, now: float) -> None:
        self.me = me
        self.settings = settings
        self.term: int = stored.term
        self.voted_for = stored.voted_for
        self.blank: bool = stored.blank
        self._founded = stored.founded
        self._told_voters = {*stored.cut_voters, *stored.first_voters}
        self.log: RaftLog = RaftLog(stored.snapshot, entries_matching_snapshot(stored.snapshot, stored.entries))
        self.committed: int = stored.snapshot.end
        self._seed = seed
        self._draws = 0
        self._slack_s, self._slack_at = 0.0, now
        self.role: Role = self._initial_role(now)
        # Until when a pre-vote needs all voters; None before the first majority (see ``election._is_majority_enough``).
        self.gather_until: float | None = None
        # Whether this voter must still tell the others that it has restarted: it may have been the leader of its term.
        self.restarted: bool = bool(self.peers) and self.term > 0 and self.voted_for == me

    def _initial_role(self, now: float) -> Follower:
        """A follower that waits before it stands for election.

        Before a restart this voter may have promised the leader of its term to elect no other leader for a while, and
        it has forgotten that promise. Before the first term there was no promise: the first voter stands at once, the
        others a moment later.
        """
        voters = self.log.voters
        # The node must also have been the only voter before the last change in the log: a leader of that time may still
        # lead.
        if voters == self.log.previous_voters == (self.me,):
            return Follower(leader=None, heard=now, elect_at=now)
        election_s = self.settings.election_min_s
        if self.term == 0 and self.me in voters:
            rank = sorted(voters).index(self.me)
            return Follower(
                leader=None, heard=LONG_AGO, elect_at=now + rank * (election_s / 2 + self.random_jitter_s())
            )
        return Follower(leader=None, heard=now, elect_at=now + election_s + self.random_jitter_s())

    @property
    def peers(self) -> list[VoterId]:
        """The other voters."""
        return [voter for voter in self.log.voters if voter != self.me]

    @property
    def known_voters(self) -> set[VoterId]:
        """All nodes that may be voters now, as far as this voter knows.

        The log of a blank voter may end before the entries that name today's voters. So a blank voter includes those
        that its empty disk began with, or those that were named in entries cut off by hand.
        """
        return {*self.log.voters, *self._told_voters} if self.blank else set(self.log.voters)

    @property
    def is_cluster_founded(self) -> bool:
        """Whether the cluster is known to have committed entries. Only a commit ends the blank state."""
        return self._founded or self.committed > 0 or (self.log.end_offset > 0 and not self.blank)

    @property
    def awaits_log(self) -> bool:
        """Whether this voter must copy the log before it may lead. Its empty log would found a second cluster."""
        return self._founded and self.log.end_offset == 0 and bool(self.peers)

    def mark_cluster_founded(self, now: float) -> None:
        """Another node reports committed entries. A candidate with an empty log gives up."""
        self._founded = True
        if self.awaits_log and not isinstance(self.role, Follower):
            self.become_follower(self.term, None, now)

    def timeout_slack_s(self, now: float) -> float:
        """How much longer this voter waits for the others, because it has lately had to wait for a CPU itself.

        Voters that are all slow would otherwise never keep a leader. The lease does not grow, so it stays safe.
        """
        return float(self._slack_s * 0.5 ** ((now - self._slack_at) / SLACK_HALF_LIFE_S))

    def record_timer_lateness(self, late_s: float, now: float) -> float:
        """Count a timer's lateness. Returns by how much the slack has grown.

        The slack about doubles at most, so a single long pause does not slow the next election.
        """
        before = self.timeout_slack_s(now)
        wanted = min(SLACK_FACTOR * late_s, 2 * before + LATE_S, SLACK_MAX_S)
        if late_s <= LATE_S or wanted < before + LATE_S or not self.peers:
            return 0.0
        self._slack_s, self._slack_at = wanted, now
        return wanted - before

    def election_timeout(self) -> float:
        """A new random timeout at each call, so that candidates that collided once do not collide again (paper 5.2)."""
        self._draws += 1
        settings = self.settings
        return settings.election_min_s + (settings.election_max_s - settings.election_min_s) * seeded_random(
            self._seed, self._draws
        )

    def random_jitter_s(self) -> float:
        """A random time of at most a fifth of ``election_max_s`` - ``election_min_s``."""
        return (self.election_timeout() - self.settings.election_min_s) * 0.2

    def vote_retry_timeout(self) -> float:
        """How long to wait for votes before asking again. It is short, because the next question is a pre-vote, which
        disturbs no other voter."""
        return (self.settings.answer_s if self.term else self.settings.heartbeat_s / 2) + self.random_jitter_s()

    def vote_timeout(self) -> float:
        """How long a candidate waits. The time grows with each term that had no leader: a vote takes two syncs, and
        slow disks would otherwise never finish an election."""
        return self.vote_retry_timeout() * min(self.term - self.log.last_term, VOTE_WAITS_MAX)

    def is_majority(self, granted: set[VoterId]) -> bool:
        voters = self.log.voters
        return sum(voter in granted for voter in voters) * 2 > len(voters)

    def wins_election(self, granted: set[VoterId], blank: set[VoterId]) -> bool:
        """Whether the votes ``granted`` elect this voter; ``blank`` are those that came from blank voters."""
        if self.is_majority(granted - blank):
            return True
        everybody = self.known_voters
        is_new = self.log.end_offset == 0 and len(everybody) == len(self.log.voters)
        return self.is_majority(granted) and (is_new or granted.issuperset(everybody))

    def own_blank_vote(self) -> set[VoterId]:
        """A set of this voter if it is blank, else the empty set: its own part of ``blank`` in ``wins_election``."""
        return {self.me} if self.blank else set()

    def become_follower(self, term: int, leader: VoterId | None, now: float, *, heard: bool = False) -> Follower:
        """Become a follower in this term; a new term has no vote yet. ``step`` makes a change of term durable."""
        if term > self.term:
            self.term, self.voted_for = term, None
        role = Follower(leader, now if heard else LONG_AGO, now + self.election_timeout() + self.timeout_slack_s(now))
        if isinstance(self.role, Follower):
            role.heard = max(role.heard, self.role.heard)
            role.incoming = self.role.incoming
        self.role = role
        return role

    def commit_up_to(self, end: int, out: Effects) -> None:
        """Mark the entries before ``end`` as committed."""
        if end > self.committed:
            out.committed += self.log.read_entries(self.committed, end)
            self.committed = end

"""The four roles of a voter. Each class holds only the state that its role needs, and says what ends the role."""

from __future__ import annotations

import msgspec

from ...messages.quorum import VoterId

LONG_AGO = float("-inf")


class Incoming(msgspec.Struct):
    """The pieces of a snapshot that a leader is sending."""

    end: int
    term: int
    data: bytearray


class Follower(msgspec.Struct):
    """Appends what the leader of the term sends, and votes for candidates. A node that is not yet or no longer a voter
    is a follower, too.

    Moves on: at ``elect_at`` to ``PreCandidate``, if it may stand. A follower that has ``heard`` from a leader within
    the shortest election timeout grants no votes: the leader's lease relies on that. A restart counts as having heard
    from a leader, because the follower has forgotten what it promised before the crash.
    """

    leader: VoterId | None
    heard: float
    elect_at: float
    incoming: Incoming | None = None
    whole: bool = False
    """Whether everything has arrived that this leader knew to be committed at a time when it surely led. A blank voter
    stops being blank once all of that is on its disk."""


class PreCandidate(msgspec.Struct):
    """Asks whether it would be elected, still in its old term. So a voter that was cut off from the others does not
    disturb them when it returns (thesis 9.6).

    Moves on: with a majority to ``Candidate``; at ``retry_at`` asks again; to ``Follower`` at a leader's message or a
    higher term.
    """

    granted: set[VoterId]
    blank: set[VoterId]
    """The blank voters among ``granted`` (see ``Voter``)."""
    retry_at: float
    # Whether a blank voter has named a voter that our log never had.
    lacks_voter: bool = False
    # Removed voters that must agree too before blank votes count.
    witnesses: set[VoterId] = set()
    is_first_round: bool = False
    withdrawn: bool = False
    """Whether this round is left to a voter with a lower id that asks at the same time. Both would win their pre-votes,
    and then split the vote. Only a first round is given up, because the other voter may be unable to win."""


class Candidate(msgspec.Struct):
    """Has begun a new term, has durably voted for itself, and asks for votes.

    Moves on: with a majority to ``Leader``; at ``retry_at`` back to ``PreCandidate``; to ``Follower`` at a leader's
    message of its term or any higher term.
    """

    granted: set[VoterId]
    blank: set[VoterId]
    """The blank voters among ``granted`` (see ``Voter``)."""
    retry_at: float
    # Whether a blank voter has named a voter that our log never had.
    lacks_voter: bool = False
    # Removed voters that must agree too before blank votes count.
    witnesses: set[VoterId] = set()


class PeerProgress(msgspec.Struct):
    """What a leader knows of the log of one other node.

    Invariant: ``match`` <= the leader's end, and everything before ``match`` is on that node's disk.
    """

    next: int
    match: int = 0
    told: int = 0
    """The commit index that was last sent to the node."""
    sent: float | None = None
    """When the unanswered message with content was sent; there is only one at a time. Entries that are appended
    meanwhile go together into the next message."""
    contact: float = LONG_AGO
    """When the newest message that the node has answered was sent."""
    position: int = 0
    """How many bytes the node has of the snapshot that ends at ``snapshot_end``."""
    snapshot_end: int = -1
    blank_since: float | None = None
    """When this leader learned that the node is a blank voter. Its answers do not count for a majority until it is no
    longer blank; ``leader._counts_toward_majority`` has the exceptions."""


class Leader(msgspec.Struct):
    """Appends proposals, sends them, and commits what a majority has synced.

    Moves on: to ``Follower`` at a higher term in an answer, when no majority has answered anything sent within the
    shortest election timeout (check-quorum), or when its own removal is committed.
    """

    began: float
    term_end: int
    """The end of the first entry of this leader's term. Until that entry is committed, the leader does not know which
    entries are committed (paper 5.4.2, 8)."""
    beat_at: float
    last_beat: float = LONG_AGO
    """When the last round of heartbeats was sent."""
    progress: dict[VoterId, PeerProgress] = {}
    founding: bool = False
    """Whether the leader was elected with blank voters' votes, because all logs were empty or all voters agreed. Then
    the answers of blank voters count for a majority, too."""
    joining: VoterId | None = None
    """The node that is being added. It gets the log first, and may vote once it has the log (thesis 4.2.1). The leader
    gives up at ``join_until``."""
    join_until: float = 0.0


Role = Follower | PreCandidate | Candidate | Leader

"""Elections: asking for votes, granting them and counting them (paper 5.2, 5.4.1; pre-vote: thesis 9.6)."""

from __future__ import annotations

from ...messages.quorum import AskVote, LeaderGone, Restarted, TakeOver, VoteAnswered, VoterId
from . import leader
from .effects import Effects, queue_message
from .log import RaftLog
from .roles import LONG_AGO, Candidate, Follower, Leader, PreCandidate
from .state import Voter

# After the loss of a leader: when the first voter stands, and how much later each next one, in heartbeat intervals.
FIRST_TURN, NEXT_TURN = 0.1, 0.5


def start_pre_vote(voter: Voter, now: float, out: Effects) -> None:
    """Ask the other voters whether they would elect this one, because it hears from no leader."""
    if not may_be_candidate(voter):
        voter.become_follower(voter.term, None, now)
        return
    if voter.wins_election({voter.me}, voter.own_blank_vote()):
        start_election(voter, now, out)
        return
    retry_at = now + voter.vote_retry_timeout() + voter.timeout_slack_s(now)
    voter.role = PreCandidate(
        {voter.me}, voter.own_blank_vote(), retry_at, is_first_round=isinstance(voter.role, Follower)
    )
    _request_votes(voter, voter.known_voters, voter.term + 1, out, pre=True)


def on_leader_resigned(voter: Voter, message: TakeOver, now: float, out: Effects) -> None:
    """Stand for election without a pre-vote, because the leader of this voter's term has resigned."""
    if message.term == voter.term and may_be_candidate(voter) and isinstance(voter.role, Follower | PreCandidate):
        start_election(voter, now, out, transfer=True)


def on_leader_gone(voter: Voter, message: LeaderGone, now: float) -> None:
    """Stand for election as soon as the leader's lease must be over: the leader's process has most likely ended.

    The lease of a leader that seems killed is not awaited, because no read relies on it. An election still
    needs a majority of voters that have each given up the leader.
    """
    role = voter.role
    if not isinstance(role, Follower) or role.leader != message.voter:
        return
    if message.killed:
        _give_up_leader(voter, role, now)
    else:
        settings = voter.settings
        role.elect_at = min(role.elect_at, max(now, role.heard + settings.election_min_s) + voter.random_jitter_s())


def announce_restart(voter: Voter, out: Effects) -> None:
    for peer in voter.peers:
        queue_message(out.after, peer, Restarted(term=voter.term, voter=voter.me))


def on_leader_restarted(voter: Voter, message: Restarted, now: float) -> None:
    """Note that the leader of this term has restarted: the term has no leader and no lease any more."""
    role = voter.role
    if message.term == voter.term and isinstance(role, Follower) and role.leader == message.voter:
        _give_up_leader(voter, role, now)


def _give_up_leader(voter: Voter, role: Follower, now: float) -> None:
    """Grant votes from now on. All voters get here at about the same time, so they stand in the order of their ids."""
    rank = sum(peer < voter.me and peer != role.leader for peer in voter.peers)
    role.leader, role.heard = None, LONG_AGO
    role.elect_at = min(role.elect_at, now + (FIRST_TURN + rank * NEXT_TURN) * voter.settings.heartbeat_s)


def may_be_candidate(voter: Voter) -> bool:
    """Whether this node may stand for election: it is a voter, or its removal is in its log but perhaps not committed.

    In the second case the other voters may need this node's longer log, and would otherwise wait for each other
    forever. The node then leads without counting itself for a majority, until its removal is committed (thesis 4.2.2).
    """
    if voter.awaits_log:
        return False
    log = voter.log
    return voter.me in log.voters or (voter.committed < log.voters_entry_end_offset and voter.me in log.previous_voters)


def start_election(voter: Voter, now: float, out: Effects, *, transfer: bool = False) -> None:
    """Begin a new term, in which this voter votes for itself."""
    voter.term += 1
    voter.voted_for = voter.me
    voter.role = Candidate({voter.me}, voter.own_blank_vote(), now + voter.vote_timeout() + voter.timeout_slack_s(now))
    if voter.wins_election({voter.me}, voter.own_blank_vote()):
        leader.become_leader(voter, now, out)
    else:
        _request_votes(voter, voter.known_voters, voter.term, out, transfer=transfer)


def on_vote_request(voter: Voter, message: AskVote, now: float, out: Effects) -> None:
    """Grant or refuse a vote.

    A voter that hears from a leader refuses, and does not even take over the higher term: the leader's lease relies on
    that. A leader refuses as long as it leads; check-quorum ends its leadership if it has lost the other voters. These
    refusals do not apply after a ``transfer``: there is no lease in the terms before the candidate's.
    """
    if has_live_leader(voter, now) and not (message.transfer and message.term > voter.term):
        granted = False
    elif message.pre:
        granted = message.term > voter.term and is_candidate_up_to_date(voter, message)
        if granted and message.voter < voter.me and isinstance(voter.role, PreCandidate):
            voter.role.withdrawn = voter.role.is_first_round
    else:
        if message.term > voter.term:
            voter.become_follower(message.term, None, now)
        granted = (
            message.term == voter.term
            and isinstance(voter.role, Follower | PreCandidate)
            and voter.voted_for in (None, message.voter)
            and is_candidate_up_to_date(voter, message)
        )
        if granted:
            voter.voted_for = message.voter
            voter.become_follower(voter.term, None, now)
    answer = VoteAnswered(
        term=voter.term,
        voter=voter.me,
        pre=message.pre,
        asked=message.term,
        granted=granted,
        blank=voter.blank,
        voters=sorted(voter.known_voters) if voter.blank else [],
        founded=voter.is_cluster_founded,
    )
    queue_message(out.after, message.voter, answer)


def has_live_leader(voter: Voter, now: float) -> bool:
    role = voter.role
    if isinstance(role, Follower):
        return now < role.heard + voter.settings.election_min_s + voter.timeout_slack_s(now)
    return isinstance(role, Leader)


def is_candidate_up_to_date(voter: Voter, message: AskVote) -> bool:
    """Whether the candidate's log is at least as new as this one: so a leader has every committed entry (paper
    5.4.1). An empty log is too old once the cluster is founded."""
    if voter.is_cluster_founded and message.end == 0:
        return False
    return (message.last_term, message.end) >= (voter.log.last_term, voter.log.end_offset)


def on_vote_response(voter: Voter, message: VoteAnswered, now: float, out: Effects) -> None:
    """Count a granted vote, if it answers the question that this voter is asking now."""
    if message.founded:
        voter.mark_cluster_founded(now)
    if message.term > voter.term:
        voter.become_follower(message.term, None, now)
        return
    role = voter.role
    if not message.granted:
        return
    if isinstance(role, PreCandidate) and message.pre and message.asked == voter.term + 1:
        if (
            _count_vote_and_check_win(voter, role, message, out)
            and _is_majority_enough(voter, role, now)
            and not role.withdrawn
        ):
            start_election(voter, now, out)
    elif (
        isinstance(role, Candidate)
        and not message.pre
        and message.asked == voter.term
        and _count_vote_and_check_win(voter, role, message, out)
    ):
        leader.become_leader(voter, now, out)


def _is_majority_enough(voter: Voter, role: PreCandidate, now: float) -> bool:
    """Whether a majority is enough. When a whole cluster starts, one voter of that majority may have been rolled back.

    So the other voters get a moment to come. All voters together elect only the newest log. A majority of empty
    logs waits longer, because it would found a new cluster.
    """
    if voter.gather_until is None:
        settings = voter.settings
        voter.gather_until = now + (settings.gather_s if voter.log.end_offset else settings.founding_s)
    return now >= voter.gather_until or role.granted.issuperset(voter.log.voters)


def _count_vote_and_check_win(
    voter: Voter, role: PreCandidate | Candidate, message: VoteAnswered, out: Effects
) -> bool:
    """Count this vote. Returns whether it wins the election."""
    log = voter.log
    half_are_blank = bool(voter.peers) and len(log.voters) <= 2 * len({message.voter, *role.blank} - {voter.me})
    if message.blank and log.end_offset and not _past_and_present_voters(log).issuperset(message.voters):
        role.lacks_voter = True
    if message.blank and half_are_blank and role.lacks_voter:
        # A blank voter knows a voter that our log never had. Half of our voters are enough to remove us, and to
        # commit entries without us on the disks that are now lost. With fewer blank voters, another one has a newer log
        # than ours, and refuses.
        return False
    role.granted.add(message.voter)
    if message.blank:
        role.blank.add(message.voter)
        if set(message.voters) != set(log.voters):
            _request_former_voter_votes(voter, role, message, out)
    if not role.granted.issuperset(role.witnesses):
        return voter.is_majority(role.granted - role.blank)
    return voter.wins_election(role.granted, role.blank)


def _request_former_voter_votes(
    voter: Voter, role: PreCandidate | Candidate, answer: VoteAnswered, out: Effects
) -> None:
    """Also ask a voter whose removal may be uncommitted. It may have committed entries together with the lost disk."""
    log = voter.log
    if voter.committed < log.voters_entry_end_offset and not role.witnesses:
        role.witnesses = set(log.previous_voters) - set(log.voters)
        _request_votes(voter, role.witnesses, answer.asked, out, pre=answer.pre)


def _past_and_present_voters(log: RaftLog) -> set[VoterId]:
    """All present and former voters, as far as this voter's log names them."""
    found = {*log.voters, *log.previous_voters, *log.snapshot.voters}
    return found.union(
        *(entry.voters for entry in log.read_entries(log.start_offset, log.end_offset) if entry.voters is not None)
    )


def _request_votes(
    voter: Voter, peers: set[VoterId], term: int, out: Effects, *, pre: bool = False, transfer: bool = False
) -> None:
    log = voter.log
    question = AskVote(
        term=term, voter=voter.me, pre=pre, transfer=transfer, end=log.end_offset, last_term=log.last_term
    )
    for peer in sorted(peers - {voter.me}):
        queue_message(out.after, peer, question)

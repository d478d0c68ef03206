"""What a leader does: replicate, commit, check its majority, change the voters (paper 5.3-5.4, thesis 4, 6)."""

from __future__ import annotations

from logeion.wire import errors

from ...messages.quorum import (
    AppendEntries,
    EntriesAppended,
    Entry,
    InstallSnapshot,
    Proposal,
    SnapshotReceived,
    TakeOver,
    VoterId,
)
from .effects import AppendLog, Effects, Send, queue_message
from .roles import LONG_AGO, Candidate, Leader, PeerProgress
from .state import Voter


def become_leader(voter: Voter, now: float, out: Effects) -> None:
    """Begin to lead, with an entry of the new term: earlier entries can be committed only with it (paper 5.4.2)."""
    log = voter.log
    leader = Leader(began=now, term_end=log.end_offset + 1, beat_at=now + voter.settings.heartbeat_s)
    won = voter.role
    leader.founding = isinstance(won, Candidate) and not voter.is_majority(won.granted - won.blank)
    leader.progress = {peer: PeerProgress(next=log.end_offset) for peer in voter.peers}
    voter.role = leader
    _append_entries(voter, [Entry(log.end_offset, voter.term)], out)
    # The leader's vote for itself may be written only in this step. Entries must not be sent before that.
    _replicate_to_all(voter, leader, now, out.after)
    advance_commit_index(voter, leader, now, out)


def append_proposals(voter: Voter, leader: Leader, proposals: list[Proposal], now: float, out: Effects) -> None:
    """Append all proposals in one write. The entries are sent while the leader's disk still writes them.

    Raises ``ThrottlingQuotaExceededError`` if too many entries wait for a majority.
    """
    log = voter.log
    if len(log.entries) + len(proposals) > voter.settings.undecided_max:
        undecided = len(log.read_entries(voter.committed, log.end_offset))
        if undecided + len(proposals) > voter.settings.undecided_max:
            raise errors.ThrottlingQuotaExceededError(f"{undecided} metadata proposals wait for a majority of voters")
    entries = []
    end = log.end_offset
    for proposal in proposals:
        entries.append(Entry(end, voter.term, proposal.count, proposal.data))
        end += proposal.count
    _append_entries(voter, entries, out)
    _replicate_to_all(voter, leader, now, out.before)
    advance_commit_index(voter, leader, now, out)


def on_append_response(voter: Voter, leader: Leader, message: EntriesAppended, now: float, out: Effects) -> None:
    """Take a follower's answer: its log equals the leader's up to ``match``, or else the leader goes back to the last
    place where both logs can agree."""
    progress = leader.progress.get(message.voter)
    if progress is None or not _record_blank_state(progress, message, now):
        return
    expected = _record_response(progress, message.sent)
    if message.match >= 0:
        progress.match = max(progress.match, message.match)
        progress.next = max(progress.next, progress.match)
        advance_commit_index(voter, leader, now, out)
        if voter.committed >= leader.term_end:
            voter.blank = False
            _end_founding_if_majority(voter, leader)
    elif expected:
        if message.hint_end < progress.match:
            # The follower has lost entries that it had acknowledged.
            progress.match = 0
            if message.blank:
                # The disk was lost again, so a proof that we lead must be newer than this second loss.
                progress.blank_since = now
        common = voter.log.last_entry_at_most(message.hint_end, message.hint_term)
        # ``None``: the common entry is compacted. A ``next`` before the log's start makes ``replicate_to_peer`` send
        # the snapshot.
        progress.next = max(progress.match, common[0] if common is not None else -1)
    _replicate_if_behind(voter, message.voter, now, out)


def on_snapshot_response(voter: Voter, leader: Leader, message: SnapshotReceived, now: float, out: Effects) -> None:
    """Send the next piece of the snapshot, because the follower has received the last one."""
    progress = leader.progress.get(message.voter)
    if (
        progress is None
        or not _record_blank_state(progress, message, now)
        or not _record_response(progress, message.sent)
    ):
        return
    if message.end == progress.snapshot_end:
        progress.position = message.position
    _replicate_if_behind(voter, message.voter, now, out)


def send_heartbeats_or_resign(voter: Voter, leader: Leader, now: float, out: Effects) -> None:
    """Send heartbeats, or stop leading if no majority has answered for too long (check-quorum, thesis 6.2)."""
    settings = voter.settings
    if now >= max(
        last_quorum_contact(voter, leader, now), leader.began
    ) + settings.election_min_s + voter.timeout_slack_s(now):
        voter.become_follower(voter.term, None, now)
        return
    if leader.joining is not None and now >= leader.join_until:
        _drop_peer_progress(leader, leader.joining)
        leader.joining = None
    leader.last_beat, leader.beat_at = now, now + settings.heartbeat_s
    for peer in leader.progress:
        replicate_to_peer(voter, leader, peer, now, out.after, beat=True)


def resign(voter: Voter, leader: Leader, now: float, out: Effects) -> None:
    """Stop leading at once, and let the voter with the longest log stand for election now.

    That voter's candidacy relies on this leader's lease being over. If the message to it is lost, the voters lose an
    election timeout.
    """
    peers = [peer for peer in voter.peers if peer in leader.progress]
    if not peers:
        return
    heir = max(peers, key=lambda peer: (leader.progress[peer].match, leader.progress[peer].contact))
    queue_message(out.after, heir, TakeOver(term=voter.term, voter=voter.me))
    voter.become_follower(voter.term, None, now)


def last_quorum_contact(voter: Voter, leader: Leader, now: float) -> float:
    """The latest time at which a majority, this leader included, surely followed this leader."""
    heard = {
        peer: each.contact for peer, each in leader.progress.items() if _counts_toward_majority(voter, leader, each)
    }
    return _highest_majority_value(
        [now if peer == voter.me else heard.get(peer, LONG_AGO) for peer in voter.log.voters]
    )


def lease_until(voter: Voter, leader: Leader, now: float) -> float:
    """Until when no other voter can lead: a majority has heard from this leader and elects no other (thesis 6.4.1).
    ``election.on_leader_gone`` has the one exception.

    There is no lease before an entry of this term is committed: until then the leader does not know what is committed.
    """
    if voter.committed < leader.term_end:
        return LONG_AGO
    return last_quorum_contact(voter, leader, now) + voter.settings.lease_s


def reads_confirmed_until(voter: Voter, leader: Leader, now: float) -> float:
    """Reads that came up to this time may be answered: no later leader had been elected by then (thesis 6.4).

    The lease alone is not enough, because voters that take this leader for killed do not wait for its end.
    """
    return last_quorum_contact(voter, leader, now) if lease_until(voter, leader, now) > now else LONG_AGO


def schedule_early_heartbeat(voter: Voter, leader: Leader, asked_at: float, now: float) -> None:
    """Make the heartbeats due that confirm a read. Reads that come during a round share the next one."""
    if leader.last_beat <= last_quorum_contact(voter, leader, now) < asked_at:
        leader.beat_at = min(leader.beat_at, now)


def advance_commit_index(voter: Voter, leader: Leader, now: float, out: Effects) -> None:
    """Commit the entries that a majority has on disk, and do what depends on that."""
    end = committable_offset(voter, leader)
    if end <= voter.committed:
        _promote_joiner_if_caught_up(voter, leader, now, out)
        return
    voter.commit_up_to(end, out)
    for peer in leader.progress:
        _replicate_if_behind(voter, peer, now, out)
    if voter.me not in voter.log.voters and voter.committed >= voter.log.voters_entry_end_offset:
        # The removal of this leader is committed; until now it led without counting itself (thesis 4.2.2).
        voter.become_follower(voter.term, None, now)
        return
    _promote_joiner_if_caught_up(voter, leader, now, out)


def committable_offset(voter: Voter, leader: Leader) -> int:
    """The end up to which a majority has synced the log, if an entry of this term ends there; otherwise the old commit
    index.

    An entry of an earlier term can still be replaced although a majority has it (paper 5.4.2, figure 8). It is
    committed by an entry of this term that follows it.
    """
    log = voter.log
    synced = {
        peer: each.match for peer, each in leader.progress.items() if _counts_toward_majority(voter, leader, each)
    }
    end = _highest_majority_value([log.end_offset if peer == voter.me else synced.get(peer, 0) for peer in log.voters])
    return int(end) if log.term_at(int(end)) == voter.term else voter.committed


def add_voter(voter: Voter, leader: Leader, peer: VoterId, now: float, out: Effects) -> None:
    """Begin to send the log to the new node; ``advance_commit_index`` makes the node a voter once it has caught up.

    Raises ``DuplicateVoterError``, or ``RequestTimedOutError`` while another change is under way.
    """
    _check_voter_change_allowed(voter, leader)
    if peer in voter.log.voters:
        raise errors.DuplicateVoterError(f"node {peer} is a voter of the metadata quorum already")
    leader.joining, leader.join_until = peer, now + voter.settings.join_s
    leader.progress[peer] = PeerProgress(next=voter.log.end_offset)
    replicate_to_peer(voter, leader, peer, now, out.after)


def remove_voter(voter: Voter, leader: Leader, peer: VoterId, now: float, out: Effects) -> None:
    """Append the set of voters without ``peer``.

    Raises ``VoterNotFoundError`` (also for the last voter), or ``RequestTimedOutError`` while another change is under
    way.
    """
    _check_voter_change_allowed(voter, leader)
    voters = tuple(other for other in voter.log.voters if other != peer)
    if peer not in voter.log.voters or not voters:
        raise errors.VoterNotFoundError(f"node {peer} is not a voter of the metadata quorum, or its only one")
    _append_voter_set(voter, leader, voters, now, out)
    _drop_peer_progress(leader, peer)


def _check_voter_change_allowed(voter: Voter, leader: Leader) -> None:
    """Refuse a change of voters while another one is under way, and before this term's first commit.

    Two sets that are each one step from a third can have majorities without a common voter (thesis 4.1 and its
    correction of 2015). Also, no client may be told that a change is already made while that change can still be
    undone.
    """
    if voter.committed < max(voter.log.voters_entry_end_offset, leader.term_end) or leader.joining is not None:
        raise errors.RequestTimedOutError(
            "another change of the metadata quorum is under way: try again when it is done"
        )


def _promote_joiner_if_caught_up(voter: Voter, leader: Leader, now: float, out: Effects) -> None:
    """Make the joining node a voter, if it has everything that is committed."""
    peer = leader.joining
    if peer is None or leader.progress[peer].match < max(voter.committed, leader.term_end):
        return
    if leader.progress[peer].blank_since is not None:
        return
    leader.joining = None
    _append_voter_set(voter, leader, tuple(sorted((*voter.log.voters, peer))), now, out)


def _append_voter_set(voter: Voter, leader: Leader, voters: tuple[VoterId, ...], now: float, out: Effects) -> None:
    _append_entries(voter, [Entry(voter.log.end_offset, voter.term, voters=voters)], out)
    _replicate_to_all(voter, leader, now, out.after)
    advance_commit_index(voter, leader, now, out)


def _drop_peer_progress(leader: Leader, peer: VoterId) -> None:
    leader.progress.pop(peer, None)


def _append_entries(voter: Voter, entries: list[Entry], out: Effects) -> None:
    voter.log.append(entries)
    out.writes.append(AppendLog(entries))


def _replicate_to_all(voter: Voter, leader: Leader, now: float, out: list[Send]) -> None:
    for peer in leader.progress:
        replicate_to_peer(voter, leader, peer, now, out)


def _replicate_if_behind(voter: Voter, peer: VoterId, now: float, out: Effects) -> None:
    """Send to this node what it lacks, even if that is only the new commit index."""
    leader = voter.role
    if not isinstance(leader, Leader) or peer not in leader.progress:
        return
    progress = leader.progress[peer]
    if progress.sent is None and (progress.next < voter.log.end_offset or progress.told < voter.committed):
        replicate_to_peer(voter, leader, peer, now, out.after)


def replicate_to_peer(
    voter: Voter, leader: Leader, peer: VoterId, now: float, out: list[Send], *, beat: bool = False
) -> None:
    """Send the entries from ``next`` on. While an answer is awaited, send only a heartbeat, and only with ``beat``."""
    log, progress, settings = voter.log, leader.progress[peer], voter.settings
    waiting = progress.sent is not None and now < progress.sent + settings.answer_s
    if waiting and not beat:
        return
    if not waiting:
        progress.sent, progress.told = now, voter.committed
        if progress.next < log.start_offset:
            _send_snapshot(voter, progress, peer, now, out)
            return
    entries = [] if waiting else log.read_entries(progress.next, log.end_offset, settings.append_bytes_max)
    prev_end = max(progress.next, log.start_offset)
    since = progress.blank_since
    message = AppendEntries(
        term=voter.term,
        voter=voter.me,
        sent=now,
        prev_end=prev_end,
        prev_term=log.term_at(prev_end) or 0,
        entries=entries,
        committed=voter.committed,
        sure=leader.founding
        or (
            since is not None
            and (_is_in_every_majority(voter, leader) or last_quorum_contact(voter, leader, now) >= since)
        ),
        confirms_reads=True,
    )
    queue_message(out, peer, message)


def _send_snapshot(voter: Voter, progress: PeerProgress, peer: VoterId, now: float, out: list[Send]) -> None:
    snapshot = voter.log.snapshot
    if progress.snapshot_end != snapshot.end:
        progress.snapshot_end, progress.position = snapshot.end, 0
    piece = snapshot.data[progress.position : progress.position + voter.settings.append_bytes_max]
    message = InstallSnapshot(
        term=voter.term,
        voter=voter.me,
        sent=now,
        end=snapshot.end,
        last_term=snapshot.term,
        voters=snapshot.voters,
        size=len(snapshot.data),
        position=progress.position,
        data=piece,
    )
    queue_message(out, peer, message)


def _record_response(progress: PeerProgress, sent: float) -> bool:
    """Note an answer. Returns whether it answers the message with content that is under way."""
    progress.contact = max(progress.contact, sent)
    if progress.sent != sent:
        return False
    progress.sent = None
    return True


def _record_blank_state(progress: PeerProgress, message: EntriesAppended | SnapshotReceived, now: float) -> bool:
    """Note whether the voter is blank. Returns False for a late answer that may speak of the voter's old, lost disk."""
    if message.blank:
        if progress.blank_since is None:
            progress.blank_since, progress.match = now, 0
    elif progress.blank_since is not None:
        if message.sent < progress.blank_since:
            return False
        progress.blank_since = None
    return True


def _end_founding_if_majority(voter: Voter, leader: Leader) -> None:
    """End ``founding`` once a majority is no longer blank: a voter that comes with an empty disk later has lost one."""
    heard = {peer for peer, each in leader.progress.items() if each.contact > LONG_AGO and each.blank_since is None}
    if leader.founding and voter.is_majority({voter.me, *heard}):
        leader.founding = False


def _counts_toward_majority(voter: Voter, leader: Leader, progress: PeerProgress) -> bool:
    """Whether this voter's answers count for a majority.

    A blank voter has forgotten its term, so even a leader that was deposed long ago could get its acknowledgement.
    """
    return leader.founding or progress.blank_since is None or _is_in_every_majority(voter, leader)


def _is_in_every_majority(voter: Voter, leader: Leader) -> bool:
    """Whether no later leader can have been elected without this leader's vote: two voters are a majority only
    together.

    That is not sure while the set of voters, or this term's first entry, can still be undone: another set of voters may
    then have a majority.
    """
    log = voter.log
    settled = voter.committed >= max(log.voters_entry_end_offset, leader.term_end)
    return settled and len(log.voters) == 2 and voter.me in log.voters


def _highest_majority_value(values: list[float] | list[int]) -> float:
    """The highest value that a majority reaches."""
    return sorted(values, reverse=True)[len(values) // 2]

"""What a follower does with its leader's entries and snapshots (paper 5.3, 7)."""

from __future__ import annotations

from ...messages.quorum import AppendEntries, EntriesAppended, Entry, InstallSnapshot, Snapshot, SnapshotReceived
from .effects import AppendLog, Effects, SaveSnapshot, TruncateLog, queue_message
from .roles import LONG_AGO, Follower, Incoming, Leader
from .state import Voter


def on_append_entries(voter: Voter, message: AppendEntries, now: float, out: Effects) -> None:
    """Make this log equal to the leader's up to the message's end, and acknowledge that once it is durable."""
    answer = EntriesAppended(term=voter.term, voter=voter.me, sent=message.sent, blank=voter.blank)
    if message.term < voter.term:
        queue_message(out.after, message.voter, answer)
        return
    role = _follow_leader(voter, message.term, message.voter, now)
    if role.whole:
        _clear_blank_state(voter, message.voter)
    log = voter.log
    prev_end, prev_term, entries = message.prev_end, message.prev_term, message.entries
    if prev_end < log.start_offset:
        # Compacted entries are committed, so the leader has the same ones.
        entries = [entry for entry in entries if entry.end > log.start_offset]
        prev_end, prev_term = log.start_offset, log.term_at(log.start_offset) or 0
    if log.term_at(prev_end) != prev_term:
        hint = log.last_entry_at_most(prev_end, prev_term) or (log.start_offset, log.term_at(log.start_offset) or 0)
        refused = EntriesAppended(
            term=voter.term,
            voter=voter.me,
            sent=message.sent,
            hint_end=hint[0],
            hint_term=hint[1],
            blank=voter.blank,
        )
        queue_message(out.after, message.voter, refused)
        return
    match = entries[-1].end if entries else prev_end
    append_missing_entries(voter, entries, out)
    voter.commit_up_to(min(message.committed, match), out)
    complete = match >= message.committed and log.term_at(message.committed) == message.term
    if voter.blank and message.sure and complete:
        # Everything that the leader knows to be committed has arrived, and the leader surely leads. What this step
        # writes is on the disk by the leader's next message, so the blank state ends then. ``whole`` remembers that,
        # because every later message may bring something to write, too.
        role.whole = True
        if not out.writes:
            _clear_blank_state(voter, message.voter)
    done = EntriesAppended(term=voter.term, voter=voter.me, sent=message.sent, match=match, blank=voter.blank)
    queue_message(out.after, message.voter, done)


def _clear_blank_state(voter: Voter, leader: int) -> None:
    """End the blank state, and record a vote for the leader, so that no other candidate of this term gets one."""
    if voter.blank:
        voter.blank, voter.voted_for = False, leader


def append_missing_entries(voter: Voter, entries: list[Entry], out: Effects) -> None:
    """Append the missing entries.

    The log is cut only where an entry contradicts it: a late, shorter message must not remove acknowledged entries.
    """
    log = voter.log
    for at, entry in enumerate(entries):
        if log.term_at(entry.end) == entry.term:
            continue
        if entry.offset < log.end_offset:
            truncate_log(voter, entry.offset, out)
        log.append(entries[at:])
        out.writes.append(AppendLog(entries[at:]))
        return


def truncate_log(voter: Voter, end: int, out: Effects) -> None:
    assert end >= voter.committed, f"voter {voter.me} was told to cut its log at {end}, before {voter.committed}"
    voter.log.truncate(end)
    out.writes.append(TruncateLog(end))


def on_install_snapshot(voter: Voter, message: InstallSnapshot, now: float, out: Effects) -> None:
    """Collect the pieces of a snapshot in order, and install the snapshot with the last piece."""
    if message.term < voter.term:
        answer = EntriesAppended(term=voter.term, voter=voter.me, sent=message.sent, blank=voter.blank)
        queue_message(out.after, message.voter, answer)
        return
    role = _follow_leader(voter, message.term, message.voter, now)
    if message.end <= voter.committed:
        role.incoming = None
        known = voter.committed
        match = EntriesAppended(term=voter.term, voter=voter.me, sent=message.sent, match=known, blank=voter.blank)
        queue_message(out.after, message.voter, match)
        return
    incoming = role.incoming
    if incoming is None or (incoming.end, incoming.term) != (message.end, message.last_term):
        incoming = role.incoming = Incoming(message.end, message.last_term, bytearray())
    fits = len(incoming.data) + len(message.data) <= min(message.size, voter.settings.snapshot_bytes_max)
    if message.position == len(incoming.data) and fits:
        incoming.data += message.data
    if len(incoming.data) < message.size:
        received = SnapshotReceived(
            term=voter.term,
            voter=voter.me,
            sent=message.sent,
            end=message.end,
            position=len(incoming.data),
            blank=voter.blank,
        )
        queue_message(out.after, message.voter, received)
        return
    role.incoming = None
    snapshot = Snapshot(message.end, message.last_term, message.voters, bytes(incoming.data))
    kept = voter.log.install_snapshot(snapshot, snapshot.end)
    voter.committed = snapshot.end
    out.writes.append(SaveSnapshot(snapshot, start=voter.log.start_offset, reset=not kept))
    out.committed.append(snapshot)
    done = EntriesAppended(term=voter.term, voter=voter.me, sent=message.sent, match=snapshot.end, blank=voter.blank)
    queue_message(out.after, message.voter, done)


def _follow_leader(voter: Voter, term: int, leader: int, now: float) -> Follower:
    """Follow this leader, which has sent a message in this voter's term or a later one."""
    role, voter.gather_until = voter.role, LONG_AGO
    assert term > voter.term or not isinstance(role, Leader), f"voters {voter.me} and {leader} both lead term {term}"
    if term > voter.term or not isinstance(role, Follower):
        return voter.become_follower(term, leader, now, heard=True)
    role.leader, role.heard, role.elect_at = leader, now, now + voter.election_timeout() + voter.timeout_slack_s(now)
    return role

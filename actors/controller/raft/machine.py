"""A voter of the metadata quorum: ``step(message, now) -> effects``. Pure; the simulator runs five in one thread."""

from __future__ import annotations

from typing import assert_never

from logeion.wire.errors import NotControllerError

from ...messages.quorum import (
    AddVoter,
    AppendEntries,
    AskVote,
    Compact,
    Elapsed,
    EntriesAppended,
    Input,
    InstallSnapshot,
    LeaderGone,
    Propose,
    RemoveVoter,
    Resign,
    Restarted,
    Snapshot,
    SnapshotReceived,
    TakeOver,
    VoteAnswered,
)
from . import election, follower, leader
from .effects import Effects, SaveSnapshot, SaveVote
from .roles import LONG_AGO, Candidate, Follower, Leader, PreCandidate
from .state import Voter


class Raft(Voter):
    """One voter of the quorum. ``seed`` gives it election timeouts of its own; ``now`` is a monotonic clock's time."""

    @property
    def deadline(self) -> float:
        """When ``step(Elapsed(), now)`` is due."""
        if self.restarted:
            return LONG_AGO
        match self.role:
            case Follower() as role:
                return role.elect_at
            case PreCandidate() | Candidate() as role:
                return role.retry_at
            case Leader() as role:
                return role.beat_at if role.progress else float("inf")
            case _:
                assert_never(self.role)

    @property
    def leader(self) -> int | None:
        """The leader's node id, as far as this voter knows."""
        match self.role:
            case Follower() as role:
                return role.leader
            case Leader():
                return self.me
            case _:
                return None

    def lease_until(self, now: float) -> float:
        """When this voter's lease ends; ``LONG_AGO`` unless the voter leads."""
        return leader.lease_until(self, self.role, now) if isinstance(self.role, Leader) else LONG_AGO

    def confirm_reads(self, newest: float, now: float) -> float:
        """Returns up to which time of arrival reads may be answered. If the ``newest`` read came later, the
        ``deadline`` moves forward. Raises ``NotControllerError``."""
        leader.schedule_early_heartbeat(self, self._require_leader_role(), newest, now)
        return leader.reads_confirmed_until(self, self._require_leader_role(), now)

    def step(self, message: Input, now: float) -> Effects:
        """Take one message. The shell must carry out the returned effects before the next step (see ``effects``).

        Raises ``NotControllerError`` for a proposal or a change of voters if this voter does not lead, and what
        ``leader.append_proposals``, ``add_voter`` and ``remove_voter`` raise. The voter's state is unchanged then.
        """
        out = Effects()
        before, blank = (self.term, self.voted_for), self.blank
        match message:
            case Elapsed():
                self._on_timer(now, out)
            case AskVote():
                election.on_vote_request(self, message, now, out)
            case VoteAnswered():
                election.on_vote_response(self, message, now, out)
            case AppendEntries():
                follower.on_append_entries(self, message, now, out)
            case InstallSnapshot():
                follower.on_install_snapshot(self, message, now, out)
            case EntriesAppended() | SnapshotReceived():
                self._on_follower_response(message, now, out)
            case Propose():
                leader.append_proposals(self, self._require_leader_role(), message.proposals, now, out)
            case AddVoter():
                leader.add_voter(self, self._require_leader_role(), message.voter, now, out)
            case RemoveVoter():
                leader.remove_voter(self, self._require_leader_role(), message.voter, now, out)
            case Resign():
                if isinstance(self.role, Leader):
                    leader.resign(self, self.role, now, out)
            case TakeOver():
                election.on_leader_resigned(self, message, now, out)
            case Restarted():
                election.on_leader_restarted(self, message, now)
            case LeaderGone():
                election.on_leader_gone(self, message, now)
            case Compact():
                self._compact_log(message, out)
            case _:
                assert_never(message)
        if (self.term, self.voted_for) != before:
            assert not out.before, "nothing of a new term may leave before the term is stored"
        if (self.term, self.voted_for, self.blank) != (*before, blank):
            out.writes.insert(0, SaveVote(self.term, self.voted_for, self.blank))
        return out

    def _on_timer(self, now: float, out: Effects) -> None:
        if now < self.deadline:
            return
        if self.restarted:
            self.restarted = False
            election.announce_restart(self, out)
            return
        more_s = self.record_timer_lateness(now - self.deadline, now)
        match self.role:
            case Follower() as role if more_s:
                role.elect_at = now + more_s
            case Follower() | PreCandidate() | Candidate():
                election.start_pre_vote(self, now, out)
            case Leader() as role:
                leader.send_heartbeats_or_resign(self, role, now, out)
            case _:
                assert_never(self.role)

    def _on_follower_response(self, message: EntriesAppended | SnapshotReceived, now: float, out: Effects) -> None:
        if message.term > self.term:
            self.become_follower(message.term, None, now)
        if not isinstance(self.role, Leader) or message.term < self.term:
            return
        if isinstance(message, EntriesAppended):
            leader.on_append_response(self, self.role, message, now, out)
        else:
            leader.on_snapshot_response(self, self.role, message, now, out)

    def _compact_log(self, message: Compact, out: Effects) -> None:
        """Replace the entries before ``end``, which this voter has applied, with a snapshot."""
        term = self.log.term_at(message.end)
        assert term is not None and message.end <= self.committed, f"{message.end} is not a committed entry's end"
        if message.end > self.log.snapshot.end:
            snapshot = Snapshot(message.end, term, self.log.voters_at(message.end), message.data)
            kept = self.log.install_snapshot(snapshot, message.tail)
            out.writes.append(SaveSnapshot(snapshot, start=self.log.start_offset, reset=not kept))

    def _require_leader_role(self) -> Leader:
        if not isinstance(self.role, Leader):
            known = "no leader is known" if self.leader is None else f"voter {self.leader} leads"
            raise NotControllerError(f"voter {self.me} does not lead the metadata quorum: {known}")
        return self.role

"""Bugs of the quorum's voters, for ``planted``: one function a bug, undone by its ``MonkeyPatch``."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from logeion.actors.controller import member
from logeion.actors.controller.member import Answer, Member
from logeion.actors.controller.raft import election
from logeion.actors.controller.raft import leader as raft_leader
from logeion.actors.controller.raft.state import Stored, Voter
from logeion.actors.controller.storage import DIRECTORY, VoterStorage
from logeion.actors.messages import ChangeVoters, Recorded
from logeion.log.disk.sync import SyncHandle
from logeion.wire.errors import StorageError


def old_set_counts(patch: pytest.MonkeyPatch) -> None:
    """A new set of voters counts only once it is committed: until then, the one before."""

    def committable(voter: Any, leader: Any) -> int:
        log = voter.log
        voters = log.voters_at(voter.committed)
        known = {peer: progress.match for peer, progress in leader.progress.items()} | {voter.me: log.end_offset}
        end = sorted((known.get(peer, 0) for peer in voters), reverse=True)[len(voters) // 2]
        return end if log.term_at(end) == voter.term else voter.committed

    patch.setattr(raft_leader, "committable_offset", committable)


def second_change(patch: pytest.MonkeyPatch) -> None:
    """A change is begun while the one before may still be undone."""
    honest = Member._change_voters

    def change(self: Member, ticket: int, wish: ChangeVoters, now: float, acts: Any) -> None:
        if self._change is not None:
            acts.answers.append(
                Answer(self._change.ticket, member._unknown_outcome_refusal("another change was asked for"))
            )
            self._change = None
        honest(self, ticket, wish, now, acts)

    patch.setattr(Member, "_change_voters", change)
    patch.setattr(raft_leader, "_check_voter_change_allowed", lambda voter, leader: None)


def answered_early(patch: pytest.MonkeyPatch) -> None:
    """A change is said to be done as soon as it is in the leader's log."""
    honest = Member._answer_voter_change

    def answer(self: Member, raft: Any, acts: Any) -> None:
        change = self._change
        if change is not None and (change.voter in raft.log.voters) == change.adding:
            acts.answers.append(Answer(change.ticket, Recorded(committed=raft.committed)))
            self._change = None
        honest(self, raft, acts)

    patch.setattr(Member, "_answer_voter_change", answer)


def removed_counts(patch: pytest.MonkeyPatch) -> None:
    """What a voter acknowledges that the newest change has removed makes a majority of the others."""

    def committable(voter: Any, leader: Any) -> int:
        log = voter.log
        known = {peer: progress.match for peer, progress in leader.progress.items()} | {voter.me: log.end_offset}
        ends = sorted((known.get(peer, 0) for peer in {*log.voters, *log.previous_voters}), reverse=True)
        end = ends[len(log.voters) // 2]
        return end if log.term_at(end) == voter.term else voter.committed

    patch.setattr(raft_leader, "committable_offset", committable)
    patch.setattr(raft_leader, "_drop_peer_progress", lambda leader, peer: None)


def voter_sync_ignored(patch: pytest.MonkeyPatch) -> None:
    """A voter's sync that fails counts all the same: what it was for is acknowledged."""
    honest = SyncHandle.run

    def run(self: SyncHandle) -> None:
        try:
            honest(self)
        except StorageError:
            if DIRECTORY not in str(self.directory):
                raise

    patch.setattr(SyncHandle, "run", run)


def remembers_nothing_lost(patch: pytest.MonkeyPatch) -> None:
    """A voter with a new disk votes as if it still had what it had."""
    honest = VoterStorage.open

    def open_it(self: VoterStorage, me: int, voters: tuple[int, ...]) -> Stored:
        return msgspec.structs.replace(honest(self, me, voters), blank=False)

    patch.setattr(VoterStorage, "open", open_it)


def commits_alone(patch: pytest.MonkeyPatch) -> None:
    """A leader commits what only its own log has."""
    patch.setattr(raft_leader, "committable_offset", lambda voter, leader: voter.log.end_offset)


def blind_pre_vote(patch: pytest.MonkeyPatch) -> None:
    """A pre-vote is granted without a look at the log."""
    honest = election.is_candidate_up_to_date
    patch.setattr(election, "is_candidate_up_to_date", lambda voter, ask: ask.pre or honest(voter, ask))


def blind_vote(patch: pytest.MonkeyPatch) -> None:
    """A vote is granted without a look at the log. The judge of votes is silent, so that of leaders must object."""
    patch.setattr(election, "is_candidate_up_to_date", lambda voter, ask: True)
    patch.setattr("tests.sim.raft_judge.Judge.voted", lambda *_: None)


def blank_vote_counts(patch: pytest.MonkeyPatch) -> None:
    """A candidate counts the vote of a lost disk like any other."""
    patch.setattr(Voter, "wins_election", lambda self, granted, blank: self.is_majority(granted))


def lease_without_majority(patch: pytest.MonkeyPatch) -> None:
    """A leader renews its lease though nobody answers."""
    patch.setattr(raft_leader, "lease_until", lambda voter, leader, now: now + voter.settings.lease_s)


def reads_by_lease(patch: pytest.MonkeyPatch) -> None:
    """A leader answers reads within its lease, and asks no majority."""
    patch.setattr(raft_leader, "reads_confirmed_until", raft_leader.lease_until)


def resigns_but_leads(patch: pytest.MonkeyPatch) -> None:
    """A leader that has resigned goes on."""
    honest = raft_leader.resign

    def resign(voter: Voter, leader: Any, now: float, out: Any) -> None:
        honest(voter, leader, now, out)
        voter.role = leader

    patch.setattr(raft_leader, "resign", resign)

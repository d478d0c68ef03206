"""The metadata quorum's Raft in the simulator, and proof that the simulator's judges can see."""

from __future__ import annotations

import pytest

from logeion.actors.controller.raft import election
from logeion.actors.controller.raft import leader as raft_leader
from logeion.actors.controller.raft.effects import AppendLog, Effects, SaveVote
from logeion.actors.controller.raft.machine import Raft
from logeion.actors.controller.raft.roles import Leader
from logeion.actors.controller.raft.state import RaftSettings, Stored, Voter
from logeion.actors.messages.quorum import AskVote, Elapsed, Entry, Proposal, Propose, Snapshot
from tests.sim.raft_world import Violated, World, run_seed


def test_no_seed_breaks_an_invariant() -> None:
    for seed in range(100):
        run_seed(seed)


def test_one_seed_is_one_history() -> None:
    first, second = (run_seed(7, voters=3) for _ in range(2))
    assert first.trace == second.trace
    assert first.judge.history == second.judge.history


def test_one_voter_elects_itself_and_commits_in_the_step_that_proposes() -> None:
    raft = Raft(1, Stored(0, None, Snapshot(0, 0, (1,))), RaftSettings(), seed=1, now=0.0)
    elected = raft.step(Elapsed(), raft.deadline)
    assert isinstance(raft.role, Leader)
    assert elected.writes == [SaveVote(1, 1), AppendLog([Entry(0, 1)])]
    proposed = raft.step(Propose([Proposal(2, b"a"), Proposal(1, b"b")]), 0.1)
    assert proposed.writes == [AppendLog([Entry(1, 1, 2, b"a"), Entry(3, 1, 1, b"b")])]
    assert proposed.committed == [Entry(1, 1, 2, b"a"), Entry(3, 1, 1, b"b")]
    assert not proposed.before and not proposed.after


def caught(seeds: int = 2_000) -> str:
    """The violation that the planted bug causes."""
    for seed in range(seeds):
        try:
            run_seed(seed)
        except Violated as violation:
            return str(violation)
    raise AssertionError(f"{seeds} seeds ran clean over a planted bug")


def test_acting_on_an_uncommitted_record_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(raft_leader, "committable", lambda voter, leader: voter.log.end)
    assert "alone" in caught()


def test_a_pre_vote_without_a_look_at_the_log_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    honest = election.is_fresh
    monkeypatch.setattr(election, "is_fresh", lambda voter, ask: ask.pre or honest(voter, ask))
    assert "though its own log ends at" in caught()


def test_a_vote_without_a_look_at_the_log_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    def blind(voter: Voter, message: AskVote) -> bool:
        return True

    monkeypatch.setattr(election, "is_fresh", blind)
    monkeypatch.setattr("tests.sim.raft_judge.Judge.voted", lambda *_: None)
    assert "without what is committed" in caught()


def test_a_lease_without_a_majority_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(raft_leader, "lease_until", lambda voter, leader, now: now + voter.settings.lease_s)
    assert "still has its lease" in caught()


def test_a_leader_that_resigns_but_goes_on_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    honest = raft_leader.resign

    def reluctant(voter: Voter, leader: Leader, now: float, out: Effects) -> None:
        honest(voter, leader, now, out)
        voter.role = leader

    monkeypatch.setattr(raft_leader, "resign", reluctant)
    assert "still has its lease" in caught()


def test_the_vote_of_a_lost_disk_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Voter, "wins", lambda self, granted, blank: self.is_majority(granted))
    assert "without what is committed" in caught()


def test_a_world_has_what_the_seeds_are_for() -> None:
    worlds: list[World] = [run_seed(seed) for seed in range(40)]
    assert sum(len(world.judge.leaders) for world in worlds) > 60
    assert sum(world.judge.installed for world in worlds) > 5
    assert sum(world.transfers for world in worlds) > 2
    assert sum(world.disks_lost for world in worlds) > 0
    assert any(entry.voters is not None for world in worlds for entry in world.judge.history)


@pytest.mark.parametrize("seed", range(10))
def test_voters_whose_syncs_take_a_fifth_of_a_second_elect_a_leader(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(seed, voters=3)
    world.faults_until, world.pace, world.settings = 0.0, 1.0, RaftSettings()
    monkeypatch.setattr(world, "disk_time", lambda: 0.2)
    world.run()
    assert world.judge.end > 0

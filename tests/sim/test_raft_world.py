"""The metadata quorum's Raft in the simulator."""

from __future__ import annotations

import pytest

from logeion.actors.controller.raft.effects import AppendLog, SaveVote
from logeion.actors.controller.raft.machine import Raft
from logeion.actors.controller.raft.roles import Leader
from logeion.actors.controller.raft.state import RaftSettings, Stored
from logeion.actors.messages.quorum import Elapsed, Entry, Proposal, Propose, Snapshot
from tests.sim.raft_world import World, run_seed


@pytest.mark.second_tier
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


@pytest.mark.second_tier
def test_a_world_has_what_the_seeds_are_for() -> None:
    worlds: list[World] = [run_seed(seed) for seed in range(40)]
    assert sum(len(world.judge.leaders) for world in worlds) > 60
    assert sum(world.judge.installed for world in worlds) > 5
    assert sum(world.transfers for world in worlds) > 2
    assert sum(world.disks_lost for world in worlds) > 0
    assert any(world.judge.replaced_within_lease for world in worlds)
    assert any(entry.voters is not None for world in worlds for entry in world.judge.history)


@pytest.mark.parametrize("seed", range(10))
def test_voters_whose_syncs_take_a_fifth_of_a_second_elect_a_leader(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(seed, voters=3)
    world.faults_until, world.pace, world.settings = 0.0, 1.0, RaftSettings()
    monkeypatch.setattr(world, "disk_time", lambda: 0.2)
    world.run()
    assert world.judge.end > 0

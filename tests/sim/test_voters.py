"""Quorums whose voters come and go, in the whole cluster's simulator."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from tests.sim.cluster_world import MOVING, ClusterWorld, drawn, run_seed, worlds_with
from tests.sim.stage import Stage
from tests.sim.world.quorum_judge import DIRECTORY, newest_set
from tests.sim.world.world import Settings

pytestmark = pytest.mark.second_tier


def test_a_seed_of_the_class_moves_voters_and_no_other_does() -> None:
    assert [seed for seed in range(100) if drawn(seed).moves_voters] == [seed for seed in range(100) if seed % 16 == 3]


def have_moved(worlds: list[ClusterWorld]) -> bool:
    """Whether most quorums have changed, and some of them far."""
    ends = {world.quorum.voters for world in worlds}
    far = len(ends) > 3 or any(set(world.quorum.voters).isdisjoint(world.voters) for world in worlds)
    return far and sum(len(world.quorum.sets) > 1 for world in worlds) > len(worlds) // 2


@pytest.mark.release
def test_the_quorum_moves_and_ends_whole() -> None:
    events = (
        "becomes a voter",
        "is to be removed: done at",
        "is to be added: done at",
        "another change of the metadata quorum is under way",
        "its directory is lost, and its voter's",
        "each sync of its voter fails",
        "who leads the quorum, is cut off",
    )
    for world in worlds_with(events, first=3, step=MOVING, least=16, until=have_moved):
        assert world.quorum.is_whole()
        for process in world.controllers():
            raft = process.member.raft
            if raft is not None and process.host in world.quorum.voters:
                assert set(newest_set(raft.log, raft.log.end_offset)[1]) == set(world.quorum.voters)


def test_one_seed_is_one_history() -> None:
    first, second = run_seed(3 + MOVING), run_seed(3 + MOVING)
    assert first.engine.trace == second.engine.trace
    assert first.digest() == second.digest()


def change(stage: Stage, **wish: int) -> m.Message | None:
    """Ask node 1 to add or remove a voter. The judge looks at the answer, if one comes soon."""
    answer = stage.ask(stage.hosts[1].processes["controller"], m.ChangeVoters(**wish), limit=0.3)
    if isinstance(answer, m.Recorded):
        stage.quorum.changed(wish.get("add"), wish.get("remove"), answer.committed)
    return answer


def test_a_change_of_voters_needs_a_majority_of_the_new_set_and_the_next_change_waits() -> None:
    stage = Stage(voters=1, moves_voters=True)
    for node in (2, 3):
        assert isinstance(change(stage, add=node), m.Recorded)
        stage.settle()
    stage.hosts[3].processes["controller"].freeze()
    assert change(stage, remove=2) is None
    assert isinstance(change(stage, remove=1), m.Refused)
    stage.calm()
    assert stage.quorum.voters == (1, 3)


def test_a_voter_whose_sync_fails_acknowledges_nothing_and_with_a_new_disk_elects_nobody() -> None:
    stage = Stage(moves_voters=True)
    leader = stage.faults.voter_faults.leader().host
    host = stage.hosts[leader % 3 + 1]
    host.disk.broken.add(("sync", DIRECTORY))
    stage.leader().kill()
    stage.wait(lambda: stage.quorum.is_fenced(host.number))
    host.disk.broken.clear()
    term = stage.quorum.term()
    stage.down(leader)
    stage.faults.voter_faults.lose(host)
    stage.pause(6.0)
    assert stage.quorum.term() == term
    stage.calm()


@pytest.mark.parametrize("apart_s", [0.0, 7.0])
def test_two_emptied_voters_wait_for_a_survivor_that_cannot_dial_them_and_then_copy_its_records(apart_s: float) -> None:
    stage = Stage(moves_voters=True)
    stage.send(stage.producer(), 3)
    stage.settle()
    cluster_id = stage.controller().image.cluster_id
    stage.faults.voter_faults.empty_majority(apart_s)
    assert sum(process.member.raft.awaits_log for process in stage.controllers()) == 2
    stage.calm()
    assert {process.member.image.cluster_id for process in stage.controllers()} == {cluster_id}


def test_two_of_three_voters_found_a_cluster_and_the_third_joins_it() -> None:
    world = ClusterWorld(1, Settings())
    for nodes in ((2, 3), (1,)):
        for node in nodes:
            world.hosts[node].start()
        world.run_until(lambda nodes=nodes: all(map(world.judge.image.is_eligible_for_isr, nodes)), 15.0)
    assert world.voters == (1, 2, 3) and world.crashes == []

"""Planned moves of a leader keep and acknowledge what it has written, and a failure in a handover stops nothing."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.storage.planned_moves import HANDOVER_S
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS
from tests.sim.stage import Stage
from tests.sim.test_scenarios_gateways import Client
from tests.sim.world.world import TOPIC

pytestmark = pytest.mark.second_tier

LATE_S = 0.3


def ask(stage: Stage, message: m.Message) -> None:
    assert not isinstance(stage.ask(stage.hosts[1].processes["controller"], message), m.Refused | None)


def reassign(stage: Stage, replicas: list[int]) -> None:
    ask(stage, m.ReassignPartitions(partitions=[m.PartitionToReassign(topic=TOPIC, partition=0, replicas=replicas)]))


def leader_is_ahead(late_s: float = LATE_S, **settings: object) -> Stage:
    """Node 2 leads, node 3 is preferred. The leader has written three batches that no follower has yet."""
    stage = Stage(**{"assigned": [2, 3, 1], "planned_moves": True, **DEFAULT_TIMEOUTS, **settings})
    reassign(stage, [3, 2, 1])
    stage.send(stage.producer())
    leader = stage.leader()
    for node in stage.followers():
        stage.hold(leader, stage.follower(node), late_s)
    for _ in range(3):
        assert isinstance(stage.append(leader), m.Appended)
    assert (leader.host, stage.truth.end, stage.follower(3).log.end_offset) == (2, 1, 1)
    return stage


def must_have_all(stage: Stage) -> None:
    stage.send(stage.producer())
    stage.calm()
    assert stage.truth.end == 5


def test_an_election_keeps_the_last_records_of_the_old_leader() -> None:
    stage = leader_is_ahead()
    began = stage.engine.time
    ask(stage, m.ElectLeaders())
    stage.wait(lambda: stage.leads(3))
    assert stage.engine.time < began + LATE_S + 0.2, "the successor has waited for its deadline"
    must_have_all(stage)


def test_a_reassignment_that_removes_the_leader_keeps_its_last_records() -> None:
    stage = leader_is_ahead()
    reassign(stage, [3, 1])
    stage.wait(lambda: stage.leads(3))
    must_have_all(stage)


@pytest.mark.parametrize("replicas", [[3, 2, 1], [3, 1], [3, 2], [2, 3], [2]], ids=str)
def test_a_producer_without_idempotence_gets_its_answer_from_the_old_leader(replicas: list[int]) -> None:
    """After an error it would send its batch again."""
    stage = Stage(assigned=[2, 3, 1], gateways=1, planned_moves=True, **DEFAULT_TIMEOUTS)
    client, codes = Client(stage), []
    client.produce()
    leader = stage.leader()
    for node in stage.followers():
        stage.hold(leader, stage.follower(node), LATE_S if node == 3 else LATE_S + 0.1)
    client.timeout_ms = 3000
    client.send(stage.batch(-1, -1, 1), 1, lambda port, result, answer: codes.append(result.error_code))
    stage.wait(lambda: leader.machine.has_pending_appends)
    reassign(stage, replicas)
    ask(stage, m.ElectLeaders())
    stage.wait(lambda: not leader.alive and bool(codes))
    assert codes == [0]


@pytest.mark.parametrize("replicas", [[3], [2, 3, 1]], ids=str)
def test_a_topic_with_one_replica_takes_records_while_it_moves(replicas: list[int]) -> None:
    stage = Stage(assigned=[2], replicas=1, min_isr=2, **DEFAULT_TIMEOUTS)
    stage.send(stage.producer())
    stage.cut(2, 3)
    reassign(stage, replicas)
    stage.pause(0.1)
    assert 3 in stage.truth.newest.adding
    for acks in (1, -1):
        assert isinstance(stage.append(stage.leader(), acks), m.Appended)
    stage.calm()
    assert (stage.truth.newest.replicas, stage.truth.end) == (replicas, 3)


def test_a_node_that_stops_is_drained_only_after_its_handover() -> None:
    stage = leader_is_ahead(0.9)
    stage.drained = lambda host: host.stop_tree()
    stage.hosts[2].processes["node"].drain(10.0)
    stage.wait(lambda: not stage.hosts[2].up and stage.leads(3))
    must_have_all(stage)


def test_a_successor_that_has_not_reached_a_new_leader_yet_gets_its_records() -> None:
    stage = Stage(assigned=[2, 3, 1], planned_moves=True, **DEFAULT_TIMEOUTS)
    reassign(stage, [3, 2, 1])
    stage.send(stage.producer())
    old, successor = stage.leader(), stage.follower(3)
    old.kill()
    stage.wait(lambda: successor.reign > old.reign)
    successor.freeze()
    for _ in range(3):
        assert isinstance(stage.append(stage.leader()), m.Appended)
    assert not successor.machine.connected_now
    ask(stage, m.ElectLeaders())
    stage.pause(0.05)
    successor.thaw()
    stage.wait(lambda: stage.leads(3))
    must_have_all(stage)


@pytest.mark.parametrize("how", ["killed", "silent"])
@pytest.mark.parametrize("who", ["successor", "old leader", "controller"])
def test_a_node_that_fails_in_a_handover_stops_nothing(who: str, how: str) -> None:
    stage = leader_is_ahead(60.0 if who != "controller" else LATE_S, planned_moves=False)
    successor = stage.follower(3)
    ask(stage, m.ElectLeaders())
    stage.wait(lambda: successor.machine.next_slice is not None)
    began = stage.engine.time
    if who == "controller":
        victim = next(each for each in stage.controllers() if each.member.is_active_controller)
        victim.kill() if how == "killed" else victim.freeze()
    else:
        (stage.down if how == "killed" else stage.isolate)(3 if who == "successor" else 2)
    stage.send(stage.producer())
    # The failed node may have led the quorum, whose election comes before the node's session ends.
    assert stage.engine.time < began + 4.0
    stage.calm()


def test_a_successor_that_hears_nothing_leads_after_the_deadline() -> None:
    stage = leader_is_ahead(60.0, planned_moves=False)
    began = stage.engine.time
    ask(stage, m.ElectLeaders())
    stage.send(stage.producer())
    assert stage.leads(3) and HANDOVER_S < stage.engine.time - began < HANDOVER_S + 0.5
    stage.calm()

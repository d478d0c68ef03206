"""Unclean elections in the simulator: what they may lose, and who has to decide."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from logeion.actors import messages as m
from logeion.actors.controller import brokers
from tests.sim.stage import Stage
from tests.sim.unclean_seeds import run_some
from tests.sim.world.engine import Stuck, Violated
from tests.sim.world.unclean_judge import Awaited, Line, UncleanJudge

pytestmark = pytest.mark.second_tier

ELECTED_S = 5.0


def test_seeds_of_this_class_lose_what_they_may_and_nothing_else() -> None:
    tally = run_some((0, 12))
    assert tally.failed == []
    assert {f"mode {mode}" for mode in ("on", "switched", "asked")} <= tally.counts.keys()
    for what in ("unclean", "lost_acks", "resets", "acks", "fault leave_behind", "fault fail_eligible"):
        assert tally.counts[what] > 2, what


def test_the_judge_sees_a_divergence_among_deleted_records() -> None:
    def batch(base, epoch):
        return SimpleNamespace(base=base, next=base + 1, epoch=epoch, body=b"")

    truth = SimpleNamespace(start=3, end=3, batches={1: batch(1, 0), 2: batch(2, 1)})
    log = SimpleNamespace(refresh=lambda: None, batches=[batch(base, 0) for base in range(3)])
    assert UncleanJudge.agreed(log, truth) == 2


@pytest.mark.parametrize(("is_superseded", "held"), [(True, 3), (False, 5)])
def test_the_second_of_two_unclean_leaders_may_first_follow_the_first(is_superseded: bool, held: int) -> None:
    """Node 3 was elected in epoch 8, and node 4 in epoch 9. Node 4 has not heard of that, and truncates its log."""
    stage = alone("on")
    judge, lines = stage.judge, stage.judge._lines(stage.key)
    lines.add(Line(stage.truth, 8))
    lines.superseded = [Awaited(8, 3, 3)] if is_superseded else []
    second = judge.awaited[stage.key] = Awaited(9, 4, 5)
    judge.on_truncation(4, stage.key, 8, 3)
    assert second.held == held


def alone(unclean: str) -> Stage:
    """Node 2 leads and is alone in the ISR, with five batches that nobody else has."""
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4], min_isr=1, lag_time_max_s=0.5, session_s=0.6, unclean=unclean)
    producer = stage.producer()
    stage.send(producer, 5)
    for node in (3, 4):
        stage.down(node)
    stage.wait(lambda: stage.isr == [2] and not stage.truth.newest.elr, "the others are still waited for")
    stage.send(producer, 5)
    assert stage.truth.end == 10
    return stage


def test_nobody_leads_until_an_admin_decides() -> None:
    """The only one left in the ISR has lost its storage, and nothing says that others may lead."""
    stage = alone("asked")
    stage.wipe(2)
    for node in (2, 3, 4):
        stage.hosts[node].start()
    stage.pause(ELECTED_S)
    newest, judge = stage.truth.newest, stage.judge
    assert newest is not None and (newest.leader, newest.isr, newest.elr) == (-1, [], [])
    assert isinstance(judge, UncleanJudge) and not judge.unclean
    controller = stage.hosts[1].processes["controller"]
    wish = m.PartitionToElect(topic="t", partition=0)
    answer = stage.ask(controller, m.ElectLeaders(partitions=[wish], unclean=True))
    assert isinstance(answer, m.PartitionsDecided) and [result.code for result in answer.results] == [0]
    leader = stage.leader()
    assert (judge.unclean, judge.wishes_granted) == (1, 1)
    stage.append(leader)
    stage.calm()
    # In the order of the assignment, as in Kafka: nothing says that the first of them has come back empty.
    assert (leader.host, judge.lost_batches, judge.lost_acks) == (2, 10, 10)


def test_where_it_is_allowed_whoever_lives_leads_at_once_and_the_old_leader_cuts_its_log() -> None:
    stage = alone("on")
    stage.hosts[3].start()
    stage.wait(lambda: stage.judge.image.is_eligible_for_isr(3), "node 3 is not back")
    # It may have fetched what it missed: node 2 goes before.
    stage.isolate(2)
    stage.wait(lambda: stage.leads(3), "node 3 does not lead", ELECTED_S)
    judge = stage.judge
    assert isinstance(judge, UncleanJudge) and judge.unclean == 1 and not judge.wishes_granted
    stage.append(stage.leader())
    stage.calm()
    assert stage.isr == [2, 3, 4]


def test_an_election_that_is_allowed_and_does_not_come_is_seen(monkeypatch: pytest.MonkeyPatch) -> None:
    stage = alone("on")
    stage.down(2)
    stage.wait(lambda: stage.truth.newest is not None and stage.truth.newest.leader == -1, "node 2 still leads")
    monkeypatch.setattr(brokers, "elect_for_returned_node", lambda image, node: [])
    stage.hosts[3].start()
    with pytest.raises(Stuck, match=r"although \[3\] could"):
        stage.pause(ELECTED_S)


def replaced_uncleanly() -> Stage:
    """Node 2 is down with ten committed records. Node 3 leads with the first five, and has written eight others."""
    stage = alone("on")
    stage.down(2)
    stage.wait(lambda: not stage.isr)
    stage.hosts[3].start()
    stage.send(stage.producer(), 8)
    return stage


def test_the_old_leader_cuts_committed_records_that_the_new_leader_lacks() -> None:
    stage = replaced_uncleanly()
    stage.calm()
    assert stage.said("2:replica/t-0 truncates from 10 to 5") == 1


def old_leader_with_an_unseen_watermark() -> Stage:
    """The judge has last seen node 2's watermark at 5."""
    stage = replaced_uncleanly()
    stage.judge.replica(2, stage.truth).high_watermark = 5
    return stage


def test_the_judge_allows_a_watermark_of_the_old_history_that_a_new_process_finds() -> None:
    stage = old_leader_with_an_unseen_watermark()
    stage.calm()
    assert stage.said("2:replica/t-0 truncates from 10 to 5") == 1


@pytest.mark.parametrize(
    ("found", "raised_to", "verdict"),
    [(11, None, "watermark 11, which none had"), (7, 10, "holds at offset 5 a batch of epoch 0")],
    ids=["found above all commits", "raised over lost records"],
)
def test_the_judge_allows_no_other_watermark_after_a_start(found, raised_to, verdict) -> None:
    stage = old_leader_with_an_unseen_watermark()
    stage.judge.reopened(2, stage.truth)
    if raised_to:
        stage.judge.watermark(2, stage.truth, found, leading=False)
    with pytest.raises(Violated, match=verdict):
        stage.judge.watermark(2, stage.truth, raised_to or found, leading=False)


def test_an_eligible_replica_is_elected_before_one_that_is_out_of_sync() -> None:
    stage = Stage(nodes=4, voters=1, assigned=[2, 3, 4], unclean="on")
    producer = stage.producer()
    for node in (3, 4):
        stage.cut(2, node)
        stage.give(producer)
        stage.wait(lambda node=node: node not in stage.isr)
    stage.down(2)
    stage.wait(lambda: stage.leads(4))
    stage.calm()

"""Processes that get little CPU are not killed, and blame nobody. Those that are gone still go. Time is virtual."""

from __future__ import annotations

import logging
from typing import Any

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.messages import Suspect
from logeion.wire.errors import UnknownMemberIdError
from tests.sim.clients.groups import Site
from tests.sim.clients.members import ClassicMember, ConsumerMember
from tests.sim.cluster_world import run_seed
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS
from tests.sim.faults.starvation import starve
from tests.sim.stage import Stage
from tests.sim.test_groups_on_cluster import Scene
from tests.sim.test_scenarios_queues import QueueStage
from tests.sim.test_scenarios_transactions import Client, TransactionStage
from tests.sim.world.configs import PACE

pytestmark = pytest.mark.second_tier

SESSION_S = PACE.session_ms / 1000


def staged() -> tuple[Stage, Any, Any]:
    """A stage, the leader's worker, and its Node."""
    stage = Stage(workers=1, voters=1, starves=True, **DEFAULT_TIMEOUTS)
    worker = stage.leader().resident.worker
    return stage, worker, worker.on.processes["node"]


def suspect(node: Any, worker: Any) -> None:
    node.run(node.step, Suspect(actor=worker.hello.actor, incarnation=worker.hello.incarnation))


@pytest.mark.parametrize(("worker_gap_s", "node_gap_s"), [(12.0, 0.0), (2.0, 0.55)])
def test_a_starved_worker_is_not_killed(worker_gap_s: float, node_gap_s: float) -> None:
    stage, worker, node = staged()
    starve(worker, worker_gap_s, worker_gap_s)
    suspect(node, worker)
    if node_gap_s:
        starve(node, node_gap_s, worker_gap_s)
    stage.pause(worker_gap_s + 1.0)
    stage.send(stage.producer(), 3)
    stage.calm()
    assert worker.alive


def test_a_new_node_waits_for_the_hello_of_a_starved_worker() -> None:
    stage, worker, node = staged()
    starve(worker, 7.0, 7.0)
    node.kill()
    stage.pause(8.0)
    stage.calm()
    assert worker.alive


def test_a_node_that_is_always_late_still_replaces_a_hung_worker() -> None:
    stage, worker, node = staged()
    worker.freeze()
    suspect(node, worker)
    starve(node, 0.7, 30.0)
    stage.wait(lambda: not worker.alive, "Node does not kill the worker", 25.0)


@pytest.mark.parametrize("whole_worker", [True, False])
def test_a_kill_logs_its_reason(whole_worker: bool, caplog: pytest.LogCaptureFixture) -> None:
    stage, worker, node = staged()
    victim = worker if whole_worker else stage.leader()
    logging.disable(logging.INFO)  # a fixture has silenced all levels, and restores them
    victim.freeze()
    suspect(node, victim)
    stage.wait(lambda: not victim.alive, "Node does not kill the hung actor", 25.0)
    warnings = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert any(line.startswith(f"killing {victim.hello.actor}: no sign of life for ") for line in warnings), warnings


def test_the_world_of_a_seed_starves_processes() -> None:
    assert run_seed(52).faults.counts["starve"]


def members_of(scene: Scene) -> set[str]:
    return set(scene.coordinator().shell.service.machine.membership.members)


@pytest.mark.parametrize("kind", [ClassicMember, ConsumerMember])
def test_a_stalled_coordinator_keeps_its_members(kind) -> None:
    scene = Scene(kind)
    coordinator, before = scene.coordinator(), (scene.member.member_id, scene.member.epoch)
    starve(coordinator, 2 * SESSION_S, 2 * SESSION_S)
    scene.stage.pause(3 * SESSION_S)
    scene.commits(3)
    assert coordinator.alive and (scene.member.member_id, scene.member.epoch) == before


@pytest.mark.parametrize("kind", [ClassicMember, ConsumerMember])
def test_a_stall_does_not_use_up_the_rebalance_timeout(kind) -> None:
    scene = Scene(kind)
    first, epoch = scene.member.member_id, scene.member.epoch
    scene.join()
    group = scene.coordinator().shell.service.machine.membership
    scene.wait(lambda: len(group.members) == 2 and (kind is ClassicMember or group.members[first].revoking))
    # The timer of the rebalance is not late: the stall ends just before it, and the member then needs a moment.
    stall_s = PACE.rebalance_ms / 1000 - 0.05
    scene.member.paused_until = scene.site.time + stall_s + 0.1
    starve(scene.coordinator(), stall_s, stall_s)
    scene.wait(lambda: first not in group.members or (scene.member.epoch > epoch and scene.site.settled))
    assert first in group.members


@pytest.mark.parametrize("kind", [ClassicMember, ConsumerMember])
def test_a_coordinator_that_is_always_late_removes_only_the_member_that_is_gone(kind) -> None:
    scene = Scene(kind)
    gone = scene.join()
    scene.wait(lambda: gone.owned and scene.site.settled)
    coordinator, stays = scene.coordinator(), scene.member.member_id
    # A heartbeat waits behind a commit, which takes two turns. A member that gave up sooner would send none at all.
    scene.site.pace = replace(PACE, answer_s=5.0)
    gone.crash()
    starve(coordinator, 0.7, 60.0)
    scene.wait(lambda: gone.member_id not in members_of(scene))
    assert coordinator.alive and members_of(scene) == {stays}


def test_a_stalled_coordinator_keeps_the_workers_of_a_queue() -> None:
    scene = Scene()
    site = Site(scene.stage.groups, "jobs", ConsumerMember)
    worker = {"group": "jobs", "member_id": "worker", "client_id": "c", "client_host": "h", "subscribed_topics": ["t"]}

    def beat(epoch: int) -> Any:
        answers: list[Any] = []
        site.ask("worker", m.ShareHeartbeat(**worker, member_epoch=epoch), answers.append, 10.0)
        scene.wait(lambda: answers)
        return answers[0]

    epoch = beat(0).member_epoch
    coordinator = next(process for process in scene.stage.made if process.hello.actor == "coordinator/jobs")
    starve(coordinator, 2 * SESSION_S, 2 * SESSION_S)
    scene.stage.pause(1.5 * SESSION_S)
    assert beat(epoch).code == 0 and coordinator.alive
    scene.stage.pause(1.1 * SESSION_S)
    assert beat(epoch).code == UnknownMemberIdError.code


def test_a_stalled_queue_takes_the_acknowledgement_that_has_waited() -> None:
    stage = QueueStage(jobs=1)
    lock = stage.take(worker := stage.worker())
    starve(stage.actor("queue"), 2.0, 2.0)
    stage.pause(1.5)
    assert stage.end(worker, lock) == [0]
    stage.finish()


def test_a_queue_that_is_always_late_still_ends_a_lock() -> None:
    stage = QueueStage(jobs=1)
    stage.take(stage.worker())
    queue = stage.actor("queue")
    starve(queue, 0.7, 60.0)
    stage.wait(lambda: not queue.shell.machine.locked.all, "the lock stays")
    assert queue.alive


@pytest.mark.parametrize("commits", [True, False])
def test_a_stalled_transaction_coordinator_reads_a_commit_before_it_aborts(commits: bool) -> None:
    stage = TransactionStage()
    client = Client(stage)
    client.open()
    stage.pause(2.5)
    coordinator = stage.coordinator()
    starve(coordinator, 0.9, 60.0)
    stage.pause(0.3)
    if commits:
        client.end(commit=True)
    stage.wait(lambda: not coordinator.shell.machine.has_deadline_before(0), "the transaction stays open", 2.0)


def slow_quorum() -> tuple[Stage, list[Any]]:
    """Three voters that get the CPU only every 0.6 to 0.8 s, which is longer than the election timeout."""
    stage = Stage(workers=1, voters=3, starves=True, **DEFAULT_TIMEOUTS)
    stage.controller()
    voters = [host.processes["controller"] for host in stage.hosts.values() if "controller" in host.processes][:3]
    for voter, gap_s in zip(voters, (0.6, 0.7, 0.8), strict=True):
        starve(voter, gap_s, 120.0)
    stage.pause(30.0)
    return stage, [voter.shell.member for voter in voters]


def test_slow_voters_keep_their_leader_and_fence_nobody_but_still_replace_one_that_is_gone() -> None:
    stage, members = slow_quorum()
    leader, term, applied = members[0].leader, members[0].raft.term, members[0].applied
    stage.pause(30.0)
    assert leader > 0 and {(member.leader, member.raft.term) for member in members} == {(leader, term)}
    assert members[0].applied == applied and not members[0].image.fenced
    stage.isolate(leader)
    other = next(member for member in members if member.me != leader)
    stage.wait(lambda: leader in other.image.fenced, "the lost leader is not replaced and fenced", 40.0)


def test_one_long_pause_of_a_voter_hardly_lengthens_its_timeouts() -> None:
    stage = Stage(workers=1, voters=3, starves=True, **DEFAULT_TIMEOUTS)
    stage.controller()
    voters = [host.processes["controller"] for host in stage.hosts.values()]
    [leader] = [voter for voter in voters if voter.shell.member.is_active_controller]
    starve(leader, 20.0, 20.0)
    stage.pause(21.0)
    assert max(voter.shell.member.raft.timeout_slack_s(voter.loop.time()) for voter in voters) <= 0.05

"""Consumer groups on the whole cluster in the simulator."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.group_index import actor as index_actor
from logeion.actors.rules import expiry_delay
from tests.sim.clients.groups import Site
from tests.sim.clients.members import ClassicMember, ConsumerMember, MemberBase
from tests.sim.cluster_world import GROUPS, ClusterWorld, trace_of, worlds_with
from tests.sim.stage import FAR, Stage
from tests.sim.world.coordinators import CoordinatorProcess
from tests.sim.world.engine import Violated
from tests.sim.world.group_judge import GroupJudge


@pytest.mark.release
def test_another_process_tells_the_same_history_of_groups() -> None:
    assert trace_of(27, hash_seed=1) == trace_of(27, hash_seed=2)


def have_both_kinds_of_member(worlds: list[ClusterWorld]) -> bool:
    return {site.kind for world in worlds for site in world.groups.sites} == {ClassicMember, ConsumerMember}


@pytest.mark.release
def test_a_world_with_groups_has_what_its_seeds_are_for() -> None:
    events = ("will be killed, and is heard late", "serves in epoch 2", "coordinator/group-0 is killed", "crashed")
    worlds = worlds_with(events, first=11, step=GROUPS, least=20, until=have_both_kinds_of_member)
    judges = [world.groups.judge for world in worlds if world.groups is not None]
    assert min(sum(judge.acks for judge in judges), sum(judge.fetches for judge in judges)) > 2.5 * len(judges)


class Scene:
    """One group of one member on a cluster where nothing happens by itself.

    With ``several``, the group begins with a commit without a member, and one to three more members join.
    """

    def __init__(self, kind: type[ClassicMember | ConsumerMember] = ClassicMember, *, several: bool = False) -> None:
        self.stage = Stage(groups=1, gateways=1, voters=3, partitions=3)
        groups = self.stage.groups
        assert groups is not None
        groups.until = FAR
        self.site = Site(groups, "group-0", kind)
        groups.sites.append(self.site)
        self.judge: GroupJudge = groups.judge
        if several:
            self.site.begin()
            self.wait(lambda: self.site.members)
        self.member = self.join()
        self.commits(3)

    def join(self) -> MemberBase:
        """One more member."""
        member = self.site.kind(self.site, len(self.site.members), None)
        self.site.members.append(member)
        member.start()
        return member

    def commits(self, count: int) -> None:
        """Wait until ``count`` more commits are acknowledged."""
        wanted = self.judge.acks + count
        self.wait(lambda: self.judge.acks >= wanted)

    def wait(self, condition: object) -> None:
        self.stage.wait(condition)  # type: ignore[arg-type]

    def coordinator(self) -> CoordinatorProcess | None:
        """The newest that serves."""
        found = [host.processes.get("coordinator/group-0") for host in self.stage.hosts.values()]
        serving = [process for process in found if isinstance(process, CoordinatorProcess) and process.serves]
        return max(serving, key=lambda process: process.spec.epoch or 0, default=None)


@pytest.fixture
def scene() -> Scene:
    return Scene()


def test_a_group_follows_its_coordinator_to_another_host() -> None:
    scene = Scene(several=True)
    scene.wait(lambda: sum(bool(member.owned) for member in scene.site.members) > 1)
    first = scene.coordinator()
    assert first is not None
    scene.stage.hosts[first.host].stop_tree()
    scene.commits(3)
    second = scene.coordinator()
    assert second is not None and second.host != first.host
    assert (second.spec.epoch or 0) > (first.spec.epoch or 0)
    scene.stage.hosts[first.host].start()
    scene.stage.calm()


def test_a_coordinator_that_is_cut_off_commits_nothing_while_another_one_does(scene: Scene) -> None:
    first = scene.coordinator()
    assert first is not None
    stage = scene.stage
    stage.isolate(first.host)
    commit = m.OffsetToCommit(topic="t", partition=0, offset=1_000_000, metadata="zombie")
    member = scene.member
    request = m.CommitOffsets(
        group="group-0", generation=member.epoch, member_id=member.member_id, offsets=[commit], instance_id=None
    )
    answers: list[m.Message | None] = []
    assert first.on is not None
    gateway = first.on.processes[f"gateway/{first.host}"]
    stage.network.dial(
        stage.admin, lambda: gateway, lambda lane: lane.call(request, answers.append, 10.0), lambda: None, first.host
    )
    scene.commits(3)
    second = scene.coordinator()
    assert second is not None and second.host != first.host
    scene.wait(lambda: answers)
    assert not isinstance(answers[0], m.OffsetsCommitted)
    stage.calm()


def test_a_host_that_is_cut_off_tells_no_older_position(scene: Scene) -> None:
    first = scene.coordinator()
    assert first is not None and first.on is not None
    stage = scene.stage
    stage.isolate(first.host)
    # Now nothing of the group waits for a commit there, and the index of that host answers.
    first.kill()
    scene.commits(3)
    second = scene.coordinator()
    assert second is not None and second.host != first.host
    gateway, request = first.on.processes[f"gateway/{first.host}"], m.FetchOffsets(group="group-0", partitions=None)
    answers: list[m.Message | None] = []
    stage.network.dial(
        stage.admin, lambda: gateway, lambda lane: lane.call(request, answers.append, 20.0), lambda: None, first.host
    )
    stage.wait(lambda: answers, limit=30.0)
    assert isinstance(answers[0], m.Refused), answers
    stage.calm()


def test_the_judge_sees_an_older_position_than_one_that_was_acknowledged(scene: Scene) -> None:
    judge = scene.judge
    group = judge.group("group-0")
    place = ("t", 0)
    scene.wait(lambda: group.acked.get(place, 0) > 1)
    floor = judge.floor("group-0")
    old = next(iter(group.commits[place]))
    stale = m.OffsetsFetched(offsets=[m.OffsetToCommit(topic="t", partition=0, offset=0, metadata=old)])
    with pytest.raises(Violated, match="was acknowledged before"):
        judge.fetched("group-0", floor, stale)


def test_a_dead_coordinators_late_append_is_refused() -> None:
    scene = Scene()
    first = scene.coordinator()
    held = scene.stage.delay(first, m.Append, 3.0)
    scene.wait(lambda: held)
    scene.stage.pause(0.01)
    first.kill()
    scene.commits(1)
    scene.stage.pause(3.0)
    scene.stage.calm()


def commit_in_the_epoch_before(scene: Scene) -> None:
    scene.member.epoch -= 1
    scene.member.commit()
    scene.member.epoch += 1
    scene.commits(2)


def test_a_commit_of_an_old_generation_is_refused() -> None:
    scene = Scene()
    scene.join()
    scene.wait(lambda: scene.member.epoch > 1 and scene.member.owned & scene.member.positions.keys())
    commit_in_the_epoch_before(scene)


def test_a_partition_changes_hands_once_it_is_given_up_and_older_epochs_cannot_commit_it() -> None:
    scene = Scene(ConsumerMember)
    scene.member = scene.join()
    scene.wait(lambda: scene.member.positions)
    commit_in_the_epoch_before(scene)


def test_a_new_coordinator_does_not_give_out_a_generation_again_that_has_no_assignments_yet() -> None:
    scene = Scene()
    second = scene.join()
    scene.wait(lambda: any(len(members) == 2 for members in scene.judge.group("group-0").generations.values()))
    scene.coordinator().kill()
    second.crash()
    scene.commits(2)
    scene.stage.calm()


def test_a_new_leader_tells_no_position_before_its_watermark_has_reached_the_last_commit() -> None:
    scene = Scene()
    stage, old = scene.stage, scene.coordinator().host
    [offsets] = [truth for truth in stage.judge.truths.values() if truth.key[0] != stage.key[0]]
    scene.member.crash()
    stage.down(old)
    stage.wait(lambda: offsets.newest.leader != old)
    [follower] = set(stage.hosts) - {old, offsets.newest.leader}
    stage.hosts[follower].processes[f"replica/{offsets.directory}"].freeze()
    stage.wait(lambda: stage.leader_of(offsets))
    assert stage.leader_of(offsets).machine.high_watermark < offsets.end
    fetches = scene.judge.fetches
    for _ in range(4):
        scene.site.read()
        stage.pause(0.5)
    assert scene.judge.fetches == fetches
    stage.calm()


@pytest.mark.second_tier
@pytest.mark.parametrize("has_coordinator", [False, True])
def test_after_a_long_stop_old_offsets_stay_until_consumers_could_return(has_coordinator, monkeypatch) -> None:
    monkeypatch.setattr(index_actor, "OFFSETS_CHECK_MS", 12_000)
    monkeypatch.setattr(expiry_delay, "DELAY_S", 12.0)
    scene = Scene()
    stage = scene.stage

    def ask(request):
        answers = []
        scene.site.connection("admin").ask(request, answers.append, 5.0)
        scene.wait(lambda: answers)
        return answers[0]

    def offsets():
        return ask(m.FetchOffsets(group="group-0", partitions=None)).offsets

    scene.member.crash()
    scene.wait(lambda: scene.judge.group("group-0").is_empty and not scene.coordinator())
    committed = offsets()
    assert committed
    for host in [stage.down(node) for node in stage.hosts]:
        host.wall_shift += 401 * 24 * 3_600_000
        host.start()
    scene.wait(lambda: stage.said("index/__consumer_offsets-0 serves") > 1)
    if has_coordinator:
        ask(m.LeaveGroup(group="group-0", members=[m.LeavingMember(member_id="unknown")]))
        assert scene.coordinator()
    stage.pause(6.0)
    assert not scene.coordinator()
    assert offsets() == committed
    stage.pause(12.0)
    assert offsets() == []

"""The watch of the groups' progress, in real group indexes on the simulated cluster."""

from __future__ import annotations

import pytest

from logeion.actors.storage.tail import STATE_S
from logeion.progress.states import STUCK_S
from logeion.progress.verdict import STUCK_MS, assess_progress
from tests.sim.test_groups_on_cluster import Scene
from tests.sim.world.coordinators import CoordinatorProcess

pytestmark = pytest.mark.second_tier


def wait_for_sample(scene: Scene) -> CoordinatorProcess:
    """The index that takes the group's next sample."""

    def list_samples() -> set[tuple[CoordinatorProcess, float]]:
        return {
            (process, group.reader.sampled_at)
            for host in scene.stage.hosts.values()
            for process in host.processes.values()
            if isinstance(process, CoordinatorProcess) and process.spec.kind == "index" and process.serves
            for group in process.shell.index.watch.groups.values()
            if group.reader.sampled_at is not None
        }

    before = list_samples()
    scene.wait(lambda: list_samples() - before)
    return (list_samples() - before).pop()[0]


def test_an_index_skips_its_samples_while_its_partition_is_silent() -> None:
    scene = Scene()
    scene.stage.pause(6)  # the first upkeep
    index = wait_for_sample(scene)
    group = index.shell.index.watch.groups["group-0"]
    sampled_at = group.reader.sampled_at
    index.partition_port().delay(STATE_S + 5)
    scene.stage.pause(STATE_S + 4)
    assert index.alive and group.reader.sampled_at == sampled_at
    assert wait_for_sample(scene) is index


def test_a_lagging_group_is_still_working_after_its_coordinator_has_moved(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(
        "tests.sim.world.nodes._Node._on_lane_opened"
    )  # Nodes dial each other for logs, not for repairs
    scene = Scene()
    stage, first = scene.stage, wait_for_sample(scene)
    key = (scene.site.topic_id, 0)
    stage.append(stage.leader_of(stage.judge.truths[key]), acks=-1, batch=stage.batch(-1, -1, 2_000))
    stage.down(first.host)
    scene.commits(3)
    until = stage.engine.time + STUCK_S + 5
    while stage.engine.time < until:
        second = wait_for_sample(scene)
        group = second.shell.index.watch.groups["group-0"]
        known = group.reader.partitions[key]
        history = group.reader.make_history(key, group.reader.sampled_at)
        assert not history.missed and history.activity in ("reading", "away") and history.assigned_ms < STUCK_MS
    assert second.host != first.host and history.behind
    assert assess_progress("", 0, known.committed, known.log, known.member, history).progress == "working"


def test_a_sample_knows_each_commit_that_came_before_the_logs_figures(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a trim just after a commit would count the committed records as lost."""
    monkeypatch.setattr("logeion.actors.storage.tail.FOLLOW_S", 3600)
    scene = Scene()
    scene.stage.pause(6)  # the first upkeep
    index = wait_for_sample(scene).shell.index

    def sum_sampled_offsets() -> int:
        return sum(known.committed or 0 for known in index.watch.groups["group-0"].reader.partitions.values())

    before = sum_sampled_offsets()
    scene.commits(3)
    wait_for_sample(scene)
    assert sum_sampled_offsets() > before

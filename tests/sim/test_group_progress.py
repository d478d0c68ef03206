"""The watch of the groups' progress, in real group indexes on the simulated cluster."""

from __future__ import annotations

from logeion.actors.storage.tail import STATE_S
from tests.sim.test_groups_on_cluster import Scene
from tests.sim.world.coordinators import CoordinatorProcess


def wait_for_sample(scene: Scene) -> CoordinatorProcess:
    """The index that takes the group's next sample."""

    def list_samples() -> set[tuple[CoordinatorProcess, float]]:
        return {
            (process, group.sampled_at)
            for host in scene.stage.hosts.values()
            for process in host.processes.values()
            if isinstance(process, CoordinatorProcess) and process.spec.kind == "index" and process.serves
            for group in process.shell.index.watch.groups.values()
            if group.sampled_at is not None
        }

    before = list_samples()
    scene.wait(lambda: list_samples() - before)
    return (list_samples() - before).pop()[0]


def test_an_index_skips_its_samples_while_its_partition_is_silent() -> None:
    scene = Scene()
    scene.stage.pause(6)  # the first upkeep
    index = wait_for_sample(scene)
    group = index.shell.index.watch.groups["group-0"]
    sampled_at = group.sampled_at
    index.partition_port().delay(STATE_S + 5)
    scene.stage.pause(STATE_S + 4)
    assert index.alive and group.sampled_at == sampled_at
    assert wait_for_sample(scene) is index

"""A rolled-back voter, and a voter that was away, form a majority without the newest metadata (Q8)."""

from __future__ import annotations

import pytest

from logeion.actors.controller import history
from logeion.actors.controller.cluster_id import ClusterIdCheck, Seen
from logeion.actors.messages import Subscribe
from logeion.actors.metadata.image import MetadataImage
from tests.sim.faults.bad_disk import restore, snapshot
from tests.sim.test_damage import Rotting
from tests.sim.world.quorum_judge import DIRECTORY

pytestmark = pytest.mark.second_tier


def rolled_back(seed, *, same_term=False, **settings):
    """All are down. Only node 1 has the newest records and the topic `new`: 3 was away, and 2 is rolled back."""
    stage = Rotting(seed, scrub_ms=0, **settings)
    saved = snapshot(stage.hosts[2].disk)
    stage.down(3)
    if same_term:
        for host in [stage.down(1), stage.down(2)]:
            host.start()
    stage.send(stage.writer, 5)
    stage.create_topic("new")
    stage.pause(2)
    stage.sound = stage.content(1)
    for node in stage.hosts:
        stage.down(node, power=node != 1)
    restore(stage.hosts[2].disk, saved)
    return stage


def logs(host):
    files = snapshot(host.disk)
    return {(path, name): data for path in files for name, data in files[path].items() if name.endswith(".log")}


def forget_history(stage):
    """The judge knows of one history only."""
    for name in ("published", "answered", "altered", "restored"):
        setattr(stage.judge, name, lambda *arguments: None)


@pytest.mark.parametrize("seed", range(6))
def test_voters_that_start_together_elect_the_newest_log(seed):
    stage = rolled_back(seed)
    for host in stage.hosts.values():
        host.start()
    stage.leader()
    stage.restored()


@pytest.mark.parametrize("snapshot_bytes", [1_048_576, 1_500])
@pytest.mark.parametrize("same_term", [False, True])
def test_the_nodes_that_return_later_remove_nothing_and_the_loss_is_noted(same_term, snapshot_bytes):
    stage = rolled_back(1, same_term=same_term, snapshot_bytes=snapshot_bytes, nodes=4, assigned=[1, 2, 3])
    forget_history(stage)
    before = logs(stage.hosts[1])
    assert any(path == DIRECTORY for path, _ in before) and "/data/new-0" in stage.hosts[1].disk.names
    for nodes in ((2, 3), (1, 4)):
        for node in nodes:
            stage.hosts[node].start()
        stage.pause(12)
    image = stage.controller().image
    assert sorted(image.unacknowledged_losses) == ["node 1", "node 4"] and sorted(image.brokers) == [2, 3]
    assert logs(stage.hosts[1]) == before and stage.crashes == []
    host = stage.down(1)
    host.disk.remove(DIRECTORY)
    host.lose_directory()
    host.start()
    stage.wait(lambda: stage.controller().image.partition(*stage.key).isr == [1, 2, 3])


def fork_without_a_commit(stage):
    """Nodes 2 and 3 have just elected a leader. Returns its follower."""
    stage.isolate(1)
    for host in stage.hosts.values():
        host.start()

    def leaders():
        return [controller.host for controller in stage.controllers() if controller.member.leader == controller.host]

    for _ in range(2):
        stage.wait(leaders)
        [leader] = leaders()
        stage.hosts[leader].processes["controller"].kill()
    stage.wait(leaders)
    return 5 - leaders()[0]


def test_a_forked_leader_cuts_nothing_before_its_first_commit():
    stage = rolled_back(1)
    forget_history(stage)
    before = logs(stage.hosts[1])
    stage.down(fork_without_a_commit(stage))
    stage.network.heal()
    stage.pause(5)
    after = logs(stage.hosts[1])
    assert all(after[file].startswith(data) for file, data in before.items())


def test_a_voter_that_has_lost_only_the_end_of_its_log_elects_no_older_log():
    stage = Rotting(scrub_ms=0)
    old = snapshot(stage.hosts[2].disk)[DIRECTORY]
    stage.down(3)
    stage.send(stage.writer)
    stage.pause(1)
    stage.sound = stage.content(1)
    late, host = stage.down(1), stage.down(2)
    restore(host.disk, {**snapshot(host.disk), DIRECTORY: old})
    for node in (2, 3):
        stage.hosts[node].start()
    stage.pause(10)
    assert not any(controller.member.is_active_controller for controller in stage.controllers())
    late.start()
    stage.restored()


def test_a_history_is_bounded_and_contradicts_none_of_its_own_earlier_states():
    image, states = MetadataImage(), [history.History(5)]
    for offset in range(10, 3000, 10):
        image.apply_all(history.next_part_records(image, offset, str(offset)))
        states.append(history.from_image(image, offset + 5))
    assert len(states[-1].parts) == history.PARTS_MAX
    assert not any(states[-1].contradicts(state) or state.contradicts(states[-1]) for state in states)
    assert history.History(states[-9].end + 6, states[-9].parts).contradicts(states[-1])


def test_a_node_of_another_cluster_is_no_fork():
    belonging = ClusterIdCheck("ours", Seen(history.History(20, ((10, 1),))))
    stamp = ClusterIdCheck("", Seen(history.History(20, ((10, 2),)))).stamp
    assert belonging.is_forked(Subscribe(from_offset=0, cluster="ours", history=stamp))
    assert not belonging.is_forked(Subscribe(from_offset=0, cluster="theirs", history=stamp))


@pytest.mark.parametrize("seed", range(6))
def test_a_node_that_has_followed_the_forked_leader_does_not_put_that_leader_out(seed):
    stage = rolled_back(seed)
    forget_history(stage)
    follower = fork_without_a_commit(stage)
    stage.network.heal()
    stage.isolate(follower)
    stage.pause(0.3)
    stage.network.heal()
    stage.pause(15)
    assert list(stage.controller().image.unacknowledged_losses) == ["node 1"]

"""A voter whose disk is full, and the partitions that its node leads (L15)."""

from __future__ import annotations

import pytest

from tests.sim.stage import Stage

pytestmark = pytest.mark.second_tier


def test_a_leader_with_a_full_disk_hands_over() -> None:
    stage = Stage()
    producer, full = stage.producer(), stage.leader().host
    stage.hosts[full].disk.full = True
    stage.send(producer)
    assert full not in stage.isr
    stage.calm()


def test_a_leader_with_a_full_disk_goes_on_serving_while_its_isr_changes() -> None:
    stage = Stage(nodes=5, voters=5, replicas=2)
    stage.send(stage.producer(), 3)
    leader, [follower] = stage.leader(), stage.followers()
    stage.hosts[leader.host].disk.full = True
    host = stage.down(follower)
    stage.pause(3.0)
    host.start()
    stage.pause(5.0)
    assert stage.leader() is leader and follower in stage.isr
    stage.calm()


def test_the_leader_stays_while_all_disks_are_full_and_hands_over_once_the_others_have_room() -> None:
    stage = Stage()
    producer = stage.producer()
    stage.send(producer)
    for host in stage.hosts.values():
        host.disk.free = 200 << 20
    stage.give(producer)
    stage.pause(2.0)
    leader = stage.leader()
    stage.pause(5.0)
    assert stage.leader() is leader and len(stage.isr) == 3
    for node in stage.followers():
        stage.hosts[node].disk.free = 1 << 39
    stage.send(producer)
    assert stage.leader().host != leader.host
    stage.hosts[leader.host].disk.free = 1 << 39
    stage.calm()

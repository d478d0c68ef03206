"""What the controller makes of reports that a node's cluster port cannot be reached."""

from __future__ import annotations

import pytest

from logeion.actors import messages as m
from logeion.actors.controller.machine import ControllerMachine, Settings
from logeion.actors.controller.reach import COMPARE_S, PROBED_S, should_quorum_leader_resign
from logeion.actors.metadata.features import OFFERED
from logeion.actors.metadata.reach import failing_links
from logeion.wire.errors import BrokerNotAvailableError, PreferredLeaderNotAvailableError
from tests.actors.controller.controller_world import World


class Probing(World):
    """Heartbeats report the ``failing`` links, and leave the ``doubted`` ones open. ``old`` nodes report nothing."""

    def __init__(self, nodes: int = 3) -> None:
        self.failing: set[tuple[int, int]] = set()
        self.doubted: set[tuple[int, int]] = set()
        self.old: set[int] = set()
        super().__init__(nodes, settings=Settings(rebalance_s=0.3, together_s=0))

    def register(self, node: int, **how) -> m.Message:
        return super().register(node, features=OFFERED, **how)

    def beat(self, node: int, *, stopping: bool = False, applied: int | None = None) -> m.HeartbeatAnswered:
        reach = m.Reach(
            reached=[epoch for other, epoch in self.epochs.items() if (node, other) not in self.failing | self.doubted],
            unreachable=[other for witness, other in self.failing if witness == node],
        )
        reach = None if node in self.old else reach
        epoch = self.epochs[node]
        return self.ask(
            m.Heartbeat(node=node, broker_epoch=epoch, applied=len(self.log), stopping=stopping, reach=reach)
        )

    def go_on(self, seconds: float = 0.7) -> None:
        self.elapse(seconds, beating=sorted(self.image.brokers.keys() - self.image.fenced))

    def close_port(self, node: int) -> None:
        self.failing |= {(other, node) for other in self.epochs if other != node}
        self.go_on()

    def resigns(self, node: int) -> bool:
        return should_quorum_leader_resign(self.image, node, [1, 2, 3], self.machine.handovers)


@pytest.mark.parametrize(("replicas", "min_isr"), [([3, 1, 2], 1), ([3, 1, 2], 3), ([3, 1], 1), ([3, 1], 2)])
def test_an_unreachable_leader_gives_way_once_stays_in_sync_and_returns_when_reached(replicas, min_isr) -> None:
    world = Probing()
    world.topic("t", replicas, min_insync_replicas=min_isr)
    world.topic("single", [3])
    world.close_port(3)
    assert (world.shown(), world.state().leader_epoch, world.state(0, "single").leader) == ((1, replicas, []), 1, 3)
    world.failing.clear()
    world.go_on()
    assert world.state().leader == 3 and not failing_links(world.image)


def test_an_unreachable_node_is_the_last_choice_everywhere_also_for_the_next_controller() -> None:
    world = Probing()
    world.close_port(3)
    old = world.machine
    world.machine = ControllerMachine(
        old.defaults, old.new_id, old.image.build_from_snapshot(old.image.snapshot_records()), old.settings
    )
    world.machine.next_offset = old.next_offset
    world.machine.begin_leading(world.now)
    world.topic("t", [3, 1, 2], [1, 3, 2])
    assert world.state().leader == 1
    assert world.ask(m.ElectLeaders()).results[0].code == PreferredLeaderNotAvailableError.code
    world.beat(1, stopping=True)
    assert [world.state(number).leader for number in (0, 1)] == [2, 2]
    # The witness restarts, and has no result yet.
    world.failing.remove((1, 3))
    world.doubted.add((1, 3))
    world.beat(2)
    world.up(1)
    world.propose([3, 1, 2])
    assert (1, 3) in failing_links(world.image)
    world.kill(2)
    assert [world.state(number).leader for number in (0, 1)] == [1, 3]


def test_a_node_gets_no_leader_back_before_it_was_reached_since_its_start() -> None:
    world = Probing()
    world.topic("t", [3, 1, 2])
    world.doubted = {(1, 3), (2, 3)}
    world.up(3)
    world.propose([3, 1, 2])
    world.go_on()
    assert world.state().leader == 1


def test_a_requested_election_waits_for_the_probes_after_each_restart_but_not_for_ever() -> None:
    world = Probing()
    world.topic("t", [3, 1, 2])
    for is_reached in (True, True, False):
        world.go_on(PROBED_S)
        world.doubted = {(1, 3), (2, 3)}
        world.up(3)
        assert world.ask(m.ElectLeaders()).results[0].reason.endswith("is not in sync, or not there")
        world.propose([3, 1, 2])
        # The Gateway repeats a request that is refused with this code.
        assert world.ask(m.ElectLeaders()).code == BrokerNotAvailableError.code
        if is_reached:
            world.doubted.clear()
            world.beat(1)
            assert not world.ask(m.ElectLeaders()).results[0].code and world.state().leader == 3
    world.go_on(PROBED_S + 0.1)
    assert world.ask(m.ElectLeaders()).results[0].code == PreferredLeaderNotAvailableError.code


def test_the_quorums_leader_resigns_only_for_voters_that_are_reached() -> None:
    world = Probing()
    world.doubted = {(2, 1), (3, 1)}
    world.close_port(3)
    assert not world.resigns(3)
    world.doubted.clear()
    world.go_on()
    assert world.resigns(3)


@pytest.mark.parametrize("isr", [[3, 1, 2], [3, 2], [3]])
def test_one_witness_moves_no_leader_while_a_third_node_runs(isr: list[int]) -> None:
    world = Probing()
    world.topic("t", [3, 1, 2], min_insync_replicas=2)
    world.propose(isr)
    world.failing = {(1, 2), (1, 3)}
    world.go_on()
    assert world.state().leader_epoch == 0 and not world.resigns(3)


def test_the_only_other_node_moves_a_leader_only_if_that_takes_no_records() -> None:
    world = Probing(2)
    world.topic("t", [2, 1], min_insync_replicas=2)
    world.close_port(2)
    assert world.state().leader == 2
    world.propose([2])
    world.go_on()
    assert world.shown() == (1, [1], [2])


def test_no_leader_moves_if_no_node_can_be_reached() -> None:
    world = Probing()
    world.topic("t", [3, 1, 2])
    world.doubted = {(witness, node) for witness in (1, 2, 3) for node in (1, 2, 3) if witness != node}
    for node in (3, 1, 2):
        world.close_port(node)
    assert world.state().leader_epoch == 0 and not world.resigns(3)


@pytest.mark.parametrize("unclean", [False, True])
def test_a_leader_stays_if_no_other_replica_has_all_acknowledged_records(unclean: bool) -> None:
    world = Probing()
    world.topic("t", [3, 1, 2], min_insync_replicas=1, unclean_leader_election_enable=unclean)
    world.propose([3])
    world.close_port(3)
    assert world.state().leader_epoch == 0


def restarted_followers(**configs: object) -> Probing:
    """Node 3 leads alone, and its port is closed. The others are in the ELR, and have restarted."""
    world = Probing()
    world.topic("t", [3, 1, 2], min_insync_replicas=2, **configs)
    world.propose([3])
    world.up(1)
    world.up(2)
    world.close_port(3)
    return world


def test_a_restarted_replica_takes_over_only_after_a_comparison() -> None:
    world = restarted_followers()
    world.report_log(3, 12)
    world.report_log(1, 7)
    assert world.state().leader == -1
    world.report_log(2, 10)
    assert world.shown() == (2, [2], [3, 1])


def test_unclean_elections_do_not_replace_a_running_leader_by_an_unchecked_log() -> None:
    assert restarted_followers(unclean_leader_election_enable=True).state().leader_epoch == 0


def test_without_a_comparison_the_leader_returns_and_stays() -> None:
    world = restarted_followers()
    world.go_on(COMPARE_S + 1.0)
    assert (world.state().leader, world.state().leader_epoch) == (3, 2)


def test_the_reports_of_a_node_end_with_its_rollback_or_its_removal() -> None:
    world = Probing()
    world.close_port(3)
    world.old.add(1)
    world.go_on(0.2)
    assert failing_links(world.image) == [(2, 3)]
    world.ask(m.UnregisterNode(node=2))
    assert not failing_links(world.image)


def test_a_node_without_heartbeats_is_not_reported() -> None:
    world = Probing()
    world.kill(3)
    world.close_port(3)
    assert not failing_links(world.image)

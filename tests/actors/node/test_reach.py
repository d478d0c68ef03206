"""When the probes of a cluster port make its node unreachable, and when that ends."""

from __future__ import annotations

from logeion.actors.node.machine.reach import FORGOTTEN_S, STEADY_MAX_S, PeerReach

EPOCH = 7


def fail(peer: PeerReach, *times: float, both_run: bool = True, reported: bool = False) -> bool:
    for began in times:
        peer.on_failure("refused", began, both_run=both_run, reported=reported)
    return peer.unreachable


def test_only_failures_that_last_while_both_nodes_run_count() -> None:
    peer = PeerReach(2.0)
    assert not fail(peer, 0.0, 1.9)
    peer.on_success(EPOCH, 2.0)
    assert not fail(peer, 3.0, 4.0, reported=True)
    assert not fail(peer, 5.0, 9.0, both_run=False)
    assert not fail(peer, 10.0)
    peer.on_registration_changed(runs=True)
    assert not fail(peer, 12.0) and peer.reached is None
    assert fail(peer, 14.0)


def test_a_node_that_was_fenced_must_be_reached_again() -> None:
    peer = PeerReach(2.0)
    peer.on_success(EPOCH, 0.0)
    peer.on_registration_changed(runs=False)
    assert peer.reached is None


def test_a_witness_that_has_just_started_confirms_a_report_at_once() -> None:
    assert fail(PeerReach(2.0), 0.0, reported=True)


def test_each_relapse_doubles_the_time_for_which_the_port_must_work() -> None:
    peer, now, waits = PeerReach(2.0), 0.0, []
    for pause_s in (1, 1, 1, 1, 1, 1, FORGOTTEN_S):
        now += pause_s + 2
        assert fail(peer, now - 2, now)
        opened = now
        peer.on_success(EPOCH, now)
        while peer.reached is None:
            now += 1
            peer.on_success(EPOCH, now)
        waits.append(now - opened)
    assert waits == [4, 8, 16, 32, STEADY_MAX_S, STEADY_MAX_S, 4]

"""Which nodes serve after an orderly stop of the cluster."""

from __future__ import annotations

import pytest

from tests.sim.stage import Stage

pytestmark = pytest.mark.second_tier


def stopped(apart_s: float, **settings: object) -> Stage:
    """Nodes 1, 2 and 3 were told to stop in this order, while a producer wrote."""
    stage = Stage(**settings)
    stage.drained = lambda host: stage.engine.after(0.05, host.stop_tree)
    producer = stage.producer()
    stage.send(producer, 3)
    for host in stage.hosts.values():
        host.processes["node"].drain(10.0)
        stage.give(producer, 2)
        stage.pause(apart_s)
    stage.wait(lambda: not any(host.up for host in stage.hosts.values()), "a node waits for its timeout", 5.0)
    return stage


@pytest.mark.parametrize("pair", [(1, 2), (1, 3), (2, 3)])
@pytest.mark.parametrize(("apart_s", "settings"), [(0.0, {}), (0.35, {}), (0.1, {"min_isr": 1})])
def test_any_two_serve_after_all_three_were_stopped_together(pair, apart_s, settings) -> None:
    stage = stopped(apart_s, **settings)
    for node in pair:
        stage.hosts[node].start()
    stage.wait(lambda: stage.isr == list(pair))
    stage.send(stage.producer())
    stage.calm()


def test_the_last_two_are_needed_after_the_nodes_were_stopped_one_by_one() -> None:
    stage = stopped(4.0)
    stage.hosts[1].start()
    stage.hosts[3].start()
    stage.pause(10.0)
    assert stage.isr == []
    stage.down(1)
    stage.hosts[2].start()
    stage.wait(lambda: stage.isr == [2, 3])
    stage.calm()

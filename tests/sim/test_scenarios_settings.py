"""Nodes whose files differ."""

from __future__ import annotations

from logeion.actors import messages as m
from logeion.actors.metadata.safety import FLUSH, MIN_ISR, SAFETY_VERSION
from tests.sim.stage import Stage


def careless_leader() -> Stage:
    return Stage(nodes=4, voters=1, assigned=[4, 2, 3], files={4: {MIN_ISR: None, FLUSH: "os"}})


def test_a_leader_with_a_less_safe_file_syncs_and_acknowledges_nothing_alone() -> None:
    stage = careless_leader()
    producer = stage.producer()
    stage.send(producer, 3)
    stage.isolate(2)
    stage.isolate(3)
    stage.wait(lambda: stage.isr == [4])
    stage.give(producer, 3)
    stage.pause(2.0)
    assert len(producer.waiting) == 3
    stage.down(4, power=True)
    stage.calm()
    assert stage.truth.end == 6


def test_a_running_leader_follows_the_feature_level() -> None:
    stage = careless_leader()
    machine = stage.leader().machine
    for level, upgrade, expected in ((0, 3, (1, False)), (1, 1, (2, True))):
        stage.administer(m.UpdateFeatures(changes=[m.FeatureChange(name=SAFETY_VERSION, level=level, upgrade=upgrade)]))
        stage.wait(lambda expected=expected: (machine.progress.min_isr, machine.durable) == expected)
    stage.calm()

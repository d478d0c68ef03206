"""What a fault of one actor, or of its worker, does to the other actors of that worker."""

from __future__ import annotations

import pytest

from tests.sim.stage import Stage

pytestmark = pytest.mark.second_tier


@pytest.mark.parametrize("fault", ["the actor crashes", "the worker dies", "the worker hangs"])
def test_neighbours_end_only_with_their_worker_and_all_come_back(fault: str) -> None:
    stage = Stage(partitions=3, workers=1)
    producer = stage.producer()
    stage.send(producer, 3)
    leader = stage.leader()
    assert leader.resident is not None
    worker = leader.resident.worker
    others = [worker, *(process for process in worker.inside if process is not leader)]
    stage.give(producer, 3)
    {"the actor crashes": leader.kill, "the worker dies": worker.kill, "the worker hangs": worker.freeze}[fault]()
    stage.wait(lambda: not leader.alive, "Node does not end the worker", 30.0)
    stage.send(producer, 3)
    stage.calm()
    assert [other.alive for other in others] == [fault == "the actor crashes"] * 3
    assert stage.truth.end == 9

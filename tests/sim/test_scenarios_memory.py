"""The state of an ended Coordinator or Queue is freed without the garbage collector, which a large worker puts off."""

from __future__ import annotations

import gc
import weakref

import pytest

from logeion.wire.apis import ACK_REJECT
from tests.sim.clients.members import ConsumerMember
from tests.sim.test_groups_on_cluster import Scene
from tests.sim.test_scenarios_queues import QueueStage

pytestmark = pytest.mark.second_tier


@pytest.fixture(autouse=True)
def no_collector():
    gc.disable()
    yield
    gc.enable()


def kept_after_the_end(stage, process, parts_of) -> list[str]:
    parts = [weakref.ref(part) for part in parts_of(process.shell)]
    process.kill()
    stage.pause(1.0)
    # A real worker does this for each actor that has ended.
    process.shell.break_reference_cycles()
    return [type(part()).__name__ for part in parts if part() is not None]


def test_an_ended_coordinator_is_freed() -> None:
    scene = Scene(ConsumerMember)

    def parts_of(shell):
        return shell.service.machine, shell.service._store, shell.writer, shell.topics

    assert kept_after_the_end(scene.stage, scene.coordinator(), parts_of) == []


def test_an_ended_queue_is_freed() -> None:
    stage = QueueStage(jobs=2)
    worker = stage.worker()
    assert stage.end(worker, stage.take(worker), ACK_REJECT) == [0]
    stage.take(worker)

    def parts_of(shell):
        return shell.machine, shell._batches._view, shell._dead_letters

    assert kept_after_the_end(stage, stage.actor("queue"), parts_of) == []

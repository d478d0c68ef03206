"""Processes that get little CPU are not killed, and hung ones still are. Time is virtual."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors.node.machine.events import Suspected
from tests.sim.cluster_world import run_seed
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS
from tests.sim.faults.starvation import starve
from tests.sim.stage import Stage


def staged() -> tuple[Stage, Any, Any]:
    """A stage, the leader's worker, and its Node."""
    stage = Stage(workers=1, voters=1, starves=True, **DEFAULT_TIMEOUTS)
    worker = stage.leader().resident.worker
    return stage, worker, worker.on.processes["node"]


def suspect(node: Any, worker: Any) -> None:
    node.run(node.step, Suspected(actor=worker.hello.actor, incarnation=worker.hello.incarnation))


@pytest.mark.parametrize(("worker_gap_s", "node_gap_s"), [(12.0, 0.0), (2.0, 0.55)])
def test_a_starved_worker_is_not_killed(worker_gap_s: float, node_gap_s: float) -> None:
    stage, worker, node = staged()
    starve(worker, worker_gap_s, worker_gap_s)
    suspect(node, worker)
    if node_gap_s:
        starve(node, node_gap_s, worker_gap_s)
    stage.pause(worker_gap_s + 1.0)
    stage.send(stage.producer(), 3)
    stage.calm()
    assert worker.alive


def test_a_new_node_waits_for_the_hello_of_a_starved_worker() -> None:
    stage, worker, node = staged()
    starve(worker, 7.0, 7.0)
    node.kill()
    stage.pause(8.0)
    stage.calm()
    assert worker.alive


def test_a_node_that_is_always_late_still_replaces_a_hung_worker() -> None:
    stage, worker, node = staged()
    worker.freeze()
    suspect(node, worker)
    starve(node, 0.7, 30.0)
    stage.wait(lambda: not worker.alive, "Node does not kill the worker", 25.0)


def test_the_world_of_a_seed_starves_processes() -> None:
    assert run_seed(52).faults.counts["starve"]

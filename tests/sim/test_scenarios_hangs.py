"""Peers that are connected but silent, with the default timeouts. Time is virtual."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.controller.actor import ControllerShell
from logeion.actors.controller.observer import LAST_RETRY_S
from tests.sim.faults.hangs import DEFAULT_TIMEOUTS, LIMIT_S, hang
from tests.sim.stage import Stage
from tests.sim.world.system import SimSystem

pytestmark = pytest.mark.second_tier


def subscription(stage: Stage, node: int) -> Any:
    """The lane on which this node without a vote follows the metadata log."""
    observer = stage.hosts[node].processes["controller"].shell.observer
    stage.wait(lambda: observer._lane.lane is not None and observer._leaderless_since is None, "it follows no voter")
    return observer._lane.lane


def outlast(stage: Stage, part: str, *nodes: int) -> None:
    hang(stage, part, *(stage.hosts[node] for node in nodes))
    stage.pause(LIMIT_S + 0.1)
    stage.calm()


def test_a_broker_without_a_vote_leaves_a_voter_that_hangs() -> None:
    stage = Stage(nodes=4, assigned=[1, 4, 2], **DEFAULT_TIMEOUTS)
    outlast(stage, "host", subscription(stage, 4).peer.node)


def test_a_broker_without_a_vote_leaves_a_voter_whose_disk_hangs() -> None:
    stage = Stage(nodes=4, assigned=[1, 4, 2], **DEFAULT_TIMEOUTS)
    outlast(stage, "disk", subscription(stage, 4).peer.node)


@pytest.mark.parametrize("down_s", [4.0, 5.0, 6.0])
def test_a_broker_without_a_vote_finds_its_returned_voter_after_one_pause(down_s: float) -> None:
    """Meanwhile it asks the other brokers, which refuse."""
    stage = Stage(nodes=5, voters=1, assigned=[2, 3, 4], **DEFAULT_TIMEOUTS)
    voter = stage.down(1)
    stage.pause(down_s)
    voter.start()
    stage.controller()
    began = stage.engine.time
    for node in 2, 3, 4, 5:
        subscription(stage, node)
    assert stage.engine.time - began < LAST_RETRY_S + 0.2
    stage.calm()


def test_a_leader_whose_disk_hangs_is_replaced_and_returns_with_its_disk() -> None:
    outlast(Stage(nodes=4, assigned=[4, 1, 2], **DEFAULT_TIMEOUTS), "disk", 4)


def test_a_node_whose_disk_hangs_has_its_gateways_refuse_clients_without_a_gap() -> None:
    stage = Stage(gateways=1, **DEFAULT_TIMEOUTS)
    spans: list[tuple[float, float]] = []
    stage.a_gateway(1).shell.port.refuse_connections_for = lambda seconds, _: spans.append(
        (now := stage.engine.time, now + seconds)
    )
    over = stage.hosts[1].disk.hangs_until = stage.engine.time + 8.0
    stage.pause(10.0)
    assert spans[0][0] < over - 2.5 and over < spans[-1][1] < over + 1.1
    assert all(begins < ends for (_, ends), (begins, _) in pairwise(spans))


def test_a_second_hung_voter_does_not_cost_the_timeout_of_a_handshake() -> None:
    stage = Stage(nodes=6, voters=5, **DEFAULT_TIMEOUTS)
    old = subscription(stage, 6)
    began = stage.engine.time
    hang(stage, "host", stage.hosts[old.peer.node], stage.hosts[old.peer.node % 5 + 1])
    stage.wait(lambda: old.closed)
    subscription(stage, 6)
    assert stage.engine.time < began + 4.0


def test_a_voter_that_is_slow_to_dial_is_reached(monkeypatch: pytest.MonkeyPatch) -> None:
    stage, dial = Stage(nodes=4, **DEFAULT_TIMEOUTS), SimSystem.dial_host

    async def slowly(system: SimSystem, *arguments: Any, **named: Any) -> Any:
        connected = asyncio.Event()
        system.process.later(3.0, connected.set)
        await connected.wait()
        return await dial(system, *arguments, **named)

    old = subscription(stage, 4)
    monkeypatch.setattr(SimSystem, "dial_host", slowly)
    old.port.process.run(old.close)
    assert subscription(stage, 4) is not old


@pytest.mark.parametrize("older", [False, True])
def test_an_idle_voter_is_not_left_even_if_its_release_refuses_pings(
    older: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    honest = ControllerShell.on_message

    def on_message(shell: ControllerShell, lane: Any, request: int, message: Any, frame: Any) -> None:
        honest(shell, lane, request, m.Done() if older and isinstance(message, m.Ping) else message, frame)

    monkeypatch.setattr(ControllerShell, "on_message", on_message)
    stage = Stage(nodes=4, **DEFAULT_TIMEOUTS)
    lane = subscription(stage, 4)
    stage.pause(4.0)
    assert not lane.closed


@pytest.mark.parametrize(
    ("voters", "node", "seconds", "limit_ms"),
    [(3, 4, 3.5, 4_000), (1, 1, 8.0, 4_000), (3, 4, 8.0, 0)],
    ids=["a short hang", "the only voter", "turned off"],
)
def test_a_hung_disk_that_changes_no_leader(voters: int, node: int, seconds: float, limit_ms: int) -> None:
    stage = Stage(nodes=4, voters=voters, assigned=[node, 2, 3], disk_hung_ms=limit_ms, **DEFAULT_TIMEOUTS)
    leader = stage.leader()
    stage.hosts[node].disk.hangs_until = stage.engine.time + seconds
    stage.pause(seconds + 1.0)
    assert stage.leader() is leader


def test_a_node_stays_fenced_while_each_sync_is_a_little_over_the_limit() -> None:
    stage = Stage(nodes=4, assigned=[4, 1, 2], **DEFAULT_TIMEOUTS)
    usual = stage.disk_time
    stage.disk_time = lambda process: 4.5 if process.host == 4 else usual(process)
    stage.pause(LIMIT_S)
    for _ in range(12):
        assert stage.isr == [1, 2]
        stage.pause(0.5)
    stage.disk_time = usual
    stage.wait(lambda: 4 in stage.isr)
    stage.calm()


@pytest.mark.parametrize(("assigned", "hung"), [([1, 2, 3], [1, 2, 3]), ([1], [1])], ids=["all disks", "one replica"])
def test_a_partition_whose_every_disk_hangs_goes_on_without_a_loss(assigned: list[int], hung: list[int]) -> None:
    stage = Stage(assigned=assigned, **DEFAULT_TIMEOUTS)
    producer = stage.producer()
    stage.send(producer, 3)
    for node in hung:
        stage.hosts[node].disk.hangs_until = stage.engine.time + 8.0
    stage.send(producer, 3)
    stage.calm()
    assert not stage.hosts[2].processes["node"].shell.machine.image.unacknowledged_losses

"""Who asks for a group's coordinator is held until there is one, for a client that is refused waits a second."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.core import coordinator_topic
from logeion.actors.gateway.core.requests import Deadline
from logeion.actors.gateway.state import GatewayState
from logeion.actors.lanes.lane import LaneClosed, RefusedError
from logeion.actors.rules.offsets_topic import OFFSETS_TOPIC
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection
from logeion.wire.errors import CoordinatorNotAvailableError
from tests.actors.gateway.gateway_world import INTERNAL, RECORDS, partition

CLUSTER = Config(cluster=ClusterSection(voters=["1@127.0.0.1:1", "2@127.0.0.1:2", "3@127.0.0.1:3"]))
Scene = Callable[[GatewayState], Coroutine[Any, Any, None]]


def play(folder: Path, known: int, scene: Scene, config: Config = CLUSTER) -> None:
    """``scene`` with a gateway that has heard of the first ``known`` records."""

    async def run() -> None:
        gateway = GatewayState(node=1, config=config, data_dir=folder, loop=asyncio.get_running_loop())
        gateway.apply_metadata(0, known, RECORDS[:known], False)
        await scene(gateway)
        gateway.close()

    asyncio.run(run())


def hear(gateway: GatewayState, *records: Any) -> None:
    gateway.apply_metadata(gateway.cluster.applied, gateway.cluster.applied + len(records), list(records), False)


def test_a_client_waits_while_its_groups_partition_has_no_leader(tmp_path: Path) -> None:
    async def scene(gateway: GatewayState) -> None:
        hear(gateway, partition(INTERNAL, 0, leader=-1, epoch=4))
        asking = asyncio.create_task(gateway.groups.find_coordinator("g", Deadline(10)))
        await asyncio.sleep(0)
        assert not asking.done()
        hear(gateway, partition(INTERNAL, 0, leader=2, epoch=5))
        assert await asking == 2

    play(tmp_path, len(RECORDS), scene)


def test_a_client_is_not_held_for_ever(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(coordinator_topic, "LEADER_S", 0.01)

    async def scene(gateway: GatewayState) -> None:
        hear(gateway, partition(INTERNAL, 0, leader=-1, epoch=4))
        with pytest.raises(CoordinatorNotAvailableError, match="has no leader"):
            await gateway.groups.find_coordinator("g", Deadline(10))

    play(tmp_path, len(RECORDS), scene)


def test_the_first_client_of_all_waits_while_the_cluster_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coordinator_topic, "CREATE_AGAIN_S", 0.001)
    before = next(at for at, record in enumerate(RECORDS) if getattr(record, "topic_id", "") == INTERNAL)
    refusals: list[Exception] = [RefusedError(15, "1 of 3 voters have registered yet"), LaneClosed("it restarts")]

    async def scene(gateway: GatewayState) -> None:
        async def controller(message: m.Message, timeout_s: float) -> m.AnyMessage:
            assert isinstance(message, m.CreateTopics)
            if refusals:
                raise refusals.pop(0)
            hear(gateway, RECORDS[before], partition(INTERNAL, 0, leader=2))
            return m.TopicsChanged(
                results=[m.TopicResult(name=OFFSETS_TOPIC, topic_id=INTERNAL)], committed=gateway.cluster.applied
            )

        monkeypatch.setattr(gateway.cluster, "call_controller", controller)
        assert await gateway.groups.find_coordinator("g", Deadline(10)) == 2
        assert not refusals

    play(tmp_path, before, scene)


def test_a_node_that_is_alone_says_at_once_that_it_coordinates_and_has_the_topic_made(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = next(at for at, record in enumerate(RECORDS) if getattr(record, "topic_id", "") == INTERNAL)

    async def scene(gateway: GatewayState) -> None:
        asked = asyncio.Event()
        answer = asyncio.Event()

        async def controller(message: m.Message, timeout_s: float) -> m.AnyMessage:
            asked.set()
            await answer.wait()
            gateway.cluster.leaders[INTERNAL, 0] = 0
            hear(gateway, RECORDS[before], partition(INTERNAL, 0, leader=1))
            return m.TopicsChanged(results=[m.TopicResult(name=OFFSETS_TOPIC, topic_id=INTERNAL)], committed=0)

        monkeypatch.setattr(gateway.cluster, "call_controller", controller)
        assert await gateway.groups.find_coordinator("g", Deadline(10)) == 1
        await asyncio.wait_for(asked.wait(), 10)
        next_question = asyncio.create_task(gateway.groups.local_partition_for("g", Deadline(10)))
        answer.set()
        assert await next_question == (INTERNAL, 0)

    play(tmp_path, before, scene, Config())

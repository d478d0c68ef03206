"""Producers whose requests wait for a leader leave memory to the other clients."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from logeion.actors.lanes.intake import intake
from tests.actors.gateway.reading_world import Gateway, Node, batch, on_node
from tests.actors.gateway.test_quick_way import Client, fetch_of, produce_of
from tests.actors.lanes.lane_table_world import until
from tests.wire.quick_samples import FETCH, PRODUCE


@pytest.mark.parametrize("size", [10_000, 150_000])
def test_waiting_producers_leave_room_for_large_requests_to_another_partition(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    async def flood(client: Client) -> None:
        while True:
            await client.send(PRODUCE, 13, produce_of({0: batch(bytes(size))}))

    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.produce()
        gateway.source().link.held_batches.pause_sending()
        load, waits = gateway.state.clients.load, gateway.state.cluster.limit_reports.waits
        load.limit = 16_000_000
        monkeypatch.setattr(intake, "requests", load)
        other, *waiting = (Client(gateway) for _ in range(7))
        floods = [asyncio.create_task(flood(client)) for client in waiting]
        await until(lambda: len(waits) >= len(waiting))
        assert load.limit / 2 < load.bytes < load.limit
        for _ in range(3):
            await other.ask(PRODUCE, 13, produce_of({1: batch(bytes(500_000))}))
        assert len(node.written(1)) > 1_500_000
        for task in floods:
            task.cancel()
        await asyncio.wait(floods)
        for client in other, *waiting:
            client.close()
        assert not waits

    on_node(tmp_path, body, partitions=2)


def test_small_requests_pass_a_full_memory_until_the_reserve_is_full_too(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        await gateway.produce()
        load, waits = gateway.state.clients.load, gateway.state.cluster.limit_reports.waits
        load.limit = 80_000
        assert not load.add_request_bytes(10 * load.limit)
        reader = Client(gateway)
        for _ in range(3):
            assert node.written() in await reader.ask(FETCH, 13, fetch_of())
        assert not waits
        assert load.add_request_bytes(10_000)
        await reader.ask(FETCH, 13, fetch_of())
        assert len(waits) == 1
        load.release_request_bytes(10_000, True)
        assert node.written() in await reader.ask(FETCH, 13, fetch_of())
        assert not waits
        reader.close()

    on_node(tmp_path, body)

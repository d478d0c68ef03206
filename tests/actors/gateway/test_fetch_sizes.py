"""When a fetch has enough records, and how much fetches may load from the disk."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from logeion.actors.gateway.records import loaded_fetches
from tests.actors.gateway.reading_world import HOUR_MS, Gateway, Node, batch, on_node
from tests.actors.lanes.lane_table_world import until
from tests.harness.fetch_fakes import stalled_connection

MIB = 2**20
BATCH = batch(bytes(300_000))


@pytest.mark.parametrize("isolation_level", [0, 1])
@pytest.mark.parametrize(
    ("min_bytes", "max_bytes", "segment_bytes"),
    [(MIB, 50 * MIB, 50 * MIB), (9 * MIB, MIB, 50 * MIB), (9 * MIB, 50 * MIB, MIB)],
    ids=["the partition's limit", "the response's limit", "the segment's end"],
)
def test_a_fetch_does_not_wait_for_records_that_would_not_fit(
    tmp_path: Path, min_bytes: int, max_bytes: int, segment_bytes: int, isolation_level: int
) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        for _ in range(3):
            await gateway.produce(BATCH)
        limits = {"min_bytes": min_bytes, "max_bytes": max_bytes, "isolation_level": isolation_level}
        reader = gateway.fetch({0: 0}, wait_ms=HOUR_MS, **limits)
        await until(lambda: gateway.source().live and gateway.source().waiters)
        assert not reader.answers
        await gateway.produce(BATCH)
        [row] = await reader.rows()
        assert row.records == node.written()[: 3 * len(BATCH)]

    on_node(tmp_path, body, configs={"segment.bytes": str(segment_bytes)})


def test_a_response_stays_within_its_share_but_has_one_batch(tmp_path: Path) -> None:
    async def body(node: Node, gateway: Gateway) -> None:
        for _ in range(3):
            await gateway.produce(BATCH)
        for most, batches in (700_000, 2), (1_000, 1):
            gateway.state.partitions.loaded.response_max = most
            [row] = await gateway.fetch({0: 0}, wait_ms=HOUR_MS, min_bytes=MIB).rows()
            assert len(row.records) == batches * len(BATCH)

    on_node(tmp_path, body)


async def room_for_one_cold_fetch(gateway: Gateway) -> loaded_fetches.LoadedFetches:
    await gateway.watch()
    await gateway.produce(BATCH)
    gateway.files.is_in_page_cache = Mock(return_value=False)
    gateway.state.partitions.loaded.limit = 1
    return gateway.state.partitions.loaded


@pytest.mark.parametrize("small", [False, True], ids=["in steps", "at once"])
def test_connections_take_turns_to_load_records(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, small: bool) -> None:
    monkeypatch.setattr(loaded_fetches, "SEND_S", 3_600.0)
    monkeypatch.setattr(loaded_fetches, "SLOW_S", 3_600.0)

    async def body(node: Node, gateway: Gateway) -> None:
        loaded, greedy = await room_for_one_cold_fetch(gateway), stalled_connection(gateway.state)
        connections = greedy, greedy, greedy, None, None
        first, second, third, gone, other = (gateway.fetch({0: 0}, small=small, connection=c) for c in connections)
        await until(lambda: len(loaded._waiting[False]) == 3)
        gone.leave()
        for client in first, second, other, third:
            assert loaded.bytes == len(BATCH)
            [row] = await client.rows()
            assert row.records == node.written()
        assert loaded.bytes == 0 and not gone.answers

    on_node(tmp_path, body)


def test_a_client_that_does_not_read_blocks_no_other_fetch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loaded_fetches, "SEND_S", 0.01)

    async def body(node: Node, gateway: Gateway) -> None:
        loaded = await room_for_one_cold_fetch(gateway)
        stalled, other = gateway.fetch({0: 0}), gateway.fetch({0: 0})
        for client in other, stalled:
            [row] = await client.rows()
            assert row.records == node.written() and loaded.bytes == 0

    on_node(tmp_path, body)


def test_responses_shrink_so_that_no_reader_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loaded_fetches, "SEND_S", 3_600.0)
    monkeypatch.setattr(loaded_fetches, "SHRUNK_MIN", 1)

    async def body(node: Node, gateway: Gateway) -> None:
        loaded = await room_for_one_cold_fetch(gateway)
        for _ in range(2):
            await gateway.produce(BATCH)
        loaded.limit = 12 * len(BATCH)
        stalled = [gateway.fetch({0: 0}) for _ in range(6)]
        [row] = await gateway.fetch({0: 0}).rows()
        assert len(row.records) == len(BATCH) and loaded.bytes < loaded.limit
        assert [len((await client.rows())[0].records) // len(BATCH) for client in stalled] == [3, 2, 1, 1, 1, 1]
        [row] = await gateway.fetch({0: 0}).rows()
        assert row.records == node.written()

    on_node(tmp_path, body)


def test_slow_readers_of_single_batches_leave_room_for_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(loaded_fetches, "SEND_S", 3_600.0)
    monkeypatch.setattr(loaded_fetches, "SLOW_S", 0.0)

    async def body(node: Node, gateway: Gateway) -> None:
        loaded = await room_for_one_cold_fetch(gateway)
        loaded.limit = 4 * len(BATCH)
        connections = [stalled_connection(gateway.state) for _ in range(8)]
        for connection in connections:
            await gateway.fetch({0: 0}, connection=connection).rows()
        slow = [gateway.fetch({0: 0}, connection=connection) for connection in connections]
        for client in gateway.fetch({0: 0}), *slow:
            assert loaded.bytes <= loaded.limit
            [row] = await client.rows()
            assert row.records == node.written()
        assert loaded.bytes == 0

    on_node(tmp_path, body)

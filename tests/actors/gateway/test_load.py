"""What all clients' requests together may hold: many connections do not add up to more memory than there is."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from logeion.actors.gateway.port.load import Load
from logeion.actors.lanes.buffers import Frame
from logeion.actors.lanes.intake import intake
from logeion.actors.settings.sections import LimitsSection
from tests.actors.gateway.gateway_world import ORDERS
from tests.actors.gateway.test_poisoned_buffers import IN_FLIGHT, Node, contents, request
from tests.harness.async_polling import until


@pytest.mark.plain_build
def test_whoever_waits_for_room_is_called_once_when_there_is_some() -> None:
    load = Load(100, Mock())
    called: list[str] = []
    a, b = (lambda: called.append("a")), (lambda: called.append("b"))
    load.add_request_bytes(60)
    assert not load.full
    load.add_request_bytes(60)
    assert load.full
    load.add_waiter(a)
    load.add_waiter(a)
    load.add_waiter(b)
    load.remove_waiter(b)
    load.release_request_bytes(10)
    assert called == []
    load.release_request_bytes(50)
    load.release_request_bytes(60)
    assert called == ["a"] and load.bytes == 0


@pytest.mark.plain_build
def test_a_frame_says_once_that_it_is_not_needed_any_more() -> None:
    ended: list[int] = []
    frame = Frame(memoryview(bytearray(b"scratch")), None)
    frame.retain()
    frame.owner = SimpleNamespace(on_frame_released=lambda: ended.append(1))
    frame.retain()
    frame.release()
    assert ended == []
    frame.release()
    frame.free_unless_retained()
    assert ended == [1]


def test_connections_stop_reading_while_too_much_of_all_of_them_waits_for_a_leader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        node = Node(tmp_path)
        node.gateway.clients.load.limit = 2_000_000
        monkeypatch.setattr(intake, "requests", node.gateway.clients.load)
        await until(lambda: node.leader._listener.lanes and (ORDERS, 0) in node.gateway.partitions.links)
        for lane in node.leader._listener.lanes:
            lane._multiplexer._stream.pause_reading()
        clients = [await node.client() for _ in range(30)]
        sending = [
            asyncio.ensure_future(
                node.loop.sock_sendall(sock, b"".join(request(producer, number) for number in range(IN_FLIGHT)))
            )
            for producer, sock in enumerate(clients)
        ]
        await until(lambda: node.gateway.clients.load.full)
        highest = 0
        for _ in range(100):
            await asyncio.sleep(0.001)
            highest = max(highest, node.gateway.clients.load.bytes)
        # Frames that are huge for this limit leave half of it to the others. One of each kind may exceed its part.
        assert (
            highest
            < 3_000_000 + 400_000 + 125_000
            < sum(map(len, (request(p, n) for p in range(30) for n in range(5))))
        )
        assert {setting for _, setting, _ in node.gateway.cluster.limit_reports.waits.values()} == {"node.memory_bytes"}
        for lane in node.leader._listener.lanes:
            lane._multiplexer._stream.resume_reading()
        await asyncio.gather(*sending)
        await until(lambda: node.leader.log.end_offset == IN_FLIGHT * len(clients))
        assert contents(node.leader.log) == {producer: list(range(IN_FLIGHT)) for producer in range(len(clients))}
        await until(lambda: node.gateway.clients.load.bytes == 0)
        assert not node.gateway.cluster.limit_reports.waits
        for sock in clients:
            sock.close()
        await until(lambda: node.connections == 0)
        node.close()

    asyncio.run(asyncio.wait_for(run(), 200))


@pytest.mark.parametrize("setting", ["in_flight_bytes", "in_flight_requests"])
def test_a_connection_at_its_own_limit_is_reported_until_it_goes_on(tmp_path: Path, setting: str) -> None:
    async def run() -> None:
        node = Node(tmp_path)
        cluster = node.gateway.cluster
        cluster.config = replace(cluster.config, limits=LimitsSection(**{setting: 1}))
        await until(lambda: node.leader._listener.lanes and (ORDERS, 0) in node.gateway.partitions.links)
        [lane] = node.leader._listener.lanes
        lane._multiplexer._stream.pause_reading()
        with await node.client() as sock:
            await node.loop.sock_sendall(sock, request(0, 0))
            await until(lambda: [wait[1] for wait in cluster.limit_reports.waits.values()] == [f"limits.{setting}"])
            lane._multiplexer._stream.resume_reading()
            await until(lambda: not cluster.limit_reports.waits)
        await until(lambda: node.connections == 0)
        node.close()

    asyncio.run(asyncio.wait_for(run(), 200))

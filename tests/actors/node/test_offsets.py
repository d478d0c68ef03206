"""How Node gathers offsets from actors that answer, answer in part, or do not."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import msgspec
import pytest

from logeion.actors import messages as m
from logeion.actors.lanes import lane as lanes
from logeion.actors.lanes.lane import Lane, LaneListener, dial, socket_path
from logeion.actors.lanes.stream import Frame
from logeion.actors.node.monitor.lag import offsets as module
from logeion.actors.node.monitor.lag.offsets import OffsetsGathering
from logeion.actors.node.monitor.lag.verdicts import Offsets
from logeion.actors.node.monitor.peers import Peers
from logeion.actors.rules.offsets_topic import group_index_socket_name
from logeion.actors.runtime.system import System
from tests.actors.gateway.gateway_world import INTERNAL, ORDERS, World
from tests.harness import waiting_clock


@pytest.fixture(autouse=True)
def introduced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "POSITIONS_S", 0.3)
    monkeypatch.setattr(module, "LOGS_S", 0.3)
    me = m.Hello(actor="partition/orders-1", kind="partition", node=1, pid=os.getpid(), topic_id=ORDERS, partition=1)
    monkeypatch.setattr(lanes, "_myself", me)


GROUPS = [m.GroupPositions(name, 0, {ORDERS: [(1, 5)]}) for name in ("a", "b")]
LOG = m.LogDescribed(size=1, segments=1, log_start=3, high_watermark=9, end=10, synced_end=10, producers=0)


def gathered(run_dir: Path, pages: dict[str | None, m.PositionsListed], *, partition: bool = True) -> Offsets:
    """What Node makes of an index with these pages (another question is not answered) and of one Partition."""

    def on_message(lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.ListPositions) and message.after in pages:
            lane.reply(request, pages[message.after])
        elif isinstance(message, m.DescribeLogs):
            lane.reply(request, m.LogsDescribed(logs=[], closed=["partition/orders-1"]))
        elif isinstance(message, m.DescribeLog) and partition:
            lane.reply(request, LOG)

    def on_lane(lane: Lane) -> None:
        lane.on_message = on_message

    async def run() -> Offsets:
        loop = asyncio.get_running_loop()
        path = socket_path(run_dir, group_index_socket_name(INTERNAL, 0))
        listener = LaneListener(loop, path, on_lane)
        leader = await dial(loop, path)
        peers = Peers(System(loop), 1, run_dir, alone=True, image=lambda: World().image)
        gathering = OffsetsGathering(peers, {"worker/1.1": leader, "partition/orders-1": leader})
        try:
            first, second = await asyncio.wait_for(
                asyncio.gather(gathering.gather_cluster_offsets(), gathering.gather_cluster_offsets()), 10
            )
            assert first is second, "two that ask at once share the answer"
            return first
        finally:
            peers.close()
            leader.close()
            listener.close()

    return waiting_clock.run(run())


def test_all_pages_of_an_index_and_the_ends_of_logs_are_gathered(tmp_path: Path) -> None:
    pages = {None: m.PositionsListed(groups=GROUPS[:1], more=True), "a": m.PositionsListed(groups=GROUPS[1:])}
    found = gathered(tmp_path, pages)
    assert found.groups == GROUPS
    assert found.logs == {(ORDERS, 1): m.LogEnds(ORDERS, 1, 3, 9, 1)}


def test_what_has_come_is_kept_when_the_rest_does_not(tmp_path: Path) -> None:
    found = gathered(tmp_path, {None: m.PositionsListed(groups=GROUPS[:1], more=True)}, partition=False)
    assert found.groups == GROUPS[:1] and found.logs == {}


def test_without_an_index_there_are_still_logs(tmp_path: Path) -> None:
    found = gathered(tmp_path, {})
    assert found.groups == [] and len(found.logs) == 1


def test_a_node_that_knows_only_the_ends_of_logs_reads_ours_and_is_read() -> None:
    fields = [("topic_id", str), ("partition", int), ("start", int), ("end", int)]
    older = msgspec.defstruct("LogEnds", fields, array_like=True)
    read = msgspec.msgpack.decode(msgspec.msgpack.encode(m.LogEnds(ORDERS, 1, 3, 9, 100, 2, 5)), type=older)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(read), type=m.LogEnds) == m.LogEnds(ORDERS, 1, 3, 9)

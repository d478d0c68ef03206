"""Small frames of many lanes leave in one write, and each lane keeps its order."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from logeion.actors.lanes import carrier
from logeion.actors.lanes.lane import Lane
from logeion.actors.messages import Pong
from tests.actors.lanes.exchange_world import World, run, until


@pytest.fixture(autouse=True)
def _any_speed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(carrier, "GATHER_S", 60.0)


async def gathering(world: World, count: int) -> tuple[list[Lane], list[list[int]]]:
    """So many lanes, and the sizes of the payloads that arrive on each."""
    actor = world.actor("leader")
    lanes = [await world.dial("leader") for _ in range(count)]
    heard: dict[Lane, list[int]] = {lane: [] for lane in actor.lanes}
    for near, far in zip(lanes, actor.lanes, strict=True):
        near.gathers = True
        far.on_message = lambda lane, request, message, frame: heard[lane].append(len(frame.view))
    return lanes, list(heard.values())


def test_a_lane_alone_sends_at_once_and_many_lanes_share_one_write(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        lanes, heard = await gathering(world, 100)
        assert lanes[0].carrier is not None
        stream = lanes[0].carrier._stream
        with mock.patch.object(stream, "write", wraps=stream.write) as write:
            for lane in (lanes[0], *lanes):
                lane.tell(Pong())
            assert write.call_count == 2
            await until(lambda: all(heard))
            assert write.call_count == 3

    run(tmp_path, body)


def test_neither_a_large_frame_nor_the_end_of_a_lane_overtakes_gathered_frames(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        for sizes in ([1, 2], [1, 30_000, 2, 1_000_000, 3]):
            lanes, heard = await gathering(world, 4)
            for size in sizes:
                for lane in lanes:
                    lane.tell(Pong(), [bytes(size)])
            for lane in lanes:
                lane.close()
            await until(lambda heard=heard, sizes=sizes: heard == [sizes] * 4)

    run(tmp_path, body)

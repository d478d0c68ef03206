"""The partitions of two workers share one fetch and one answer, and each lane keeps its order."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from logeion.actors.lanes import carrier
from logeion.actors.lanes.lane import Lane, unpack
from logeion.actors.messages import LogFetched, SharedFetch
from tests.actors.lanes.exchange_world import World, run, until

ANSWER = LogFetched(epoch=1, log_start=0, high_watermark=0, end=1)


@pytest.fixture(autouse=True)
def _any_speed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(carrier, "TOGETHER_S", 60.0)


async def gathering(world: World, count: int) -> tuple[list[Lane], list[list[int]]]:
    """So many lanes, and the sizes of the payloads that arrive on each."""
    actor = world.actor("leader")
    lanes = [await world.dial("leader") for _ in range(count)]
    heard: dict[Lane, list[int]] = {lane: [] for lane in actor.lanes}
    for far in actor.lanes:
        far.on_message = lambda lane, request, message, frame: heard[lane].append(len(frame.view))
    return lanes, list(heard.values())


def test_a_lane_alone_sends_at_once_and_many_lanes_share_one_message(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        lanes, heard = await gathering(world, 100)
        assert lanes[0].carrier is not None
        stream = lanes[0].carrier._stream
        with mock.patch.object(stream, "write", wraps=stream.write) as write:
            for lane in (lanes[0], *lanes):
                lane.tell(ANSWER)
            assert write.call_count == 2
            await until(lambda: all(heard))
            assert write.call_count == 3
            _, sent, _ = unpack(memoryview(b"".join(write.call_args.args[0])))
            assert len(sent.parts) == 99

    run(tmp_path, body)


def test_neither_a_large_frame_nor_the_end_of_a_lane_overtakes_gathered_frames(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        for sizes in ([1, 2], [1, 30_000, 2, 1_000_000, 3]):
            lanes, heard = await gathering(world, 4)
            for size in sizes:
                for lane in lanes:
                    lane.tell(ANSWER, [bytes(size)])
            for lane in lanes:
                lane.close()
            await until(lambda heard=heard, sizes=sizes: heard == [sizes] * 4)

    run(tmp_path, body)


def test_each_lane_gets_its_own_bytes_although_a_neighbour_has_closed(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        actor = world.actor("leader")
        lanes = [await world.dial("leader") for _ in range(300)]
        heard = []
        for far in actor.lanes:
            far.on_message = lambda lane, request, message, frame: heard.append((lane, bytes(frame.view)))
        expected = [(far, b"record %d" % index) for index, far in enumerate(actor.lanes)]
        for index, lane in enumerate(lanes):
            lane.tell(ANSWER, [b"record ", b"%d" % index])
        expected.pop(7)[0].close()
        await until(lambda: heard == expected)

    run(tmp_path, body)


@pytest.mark.parametrize("sizes", [[3], [5], [5, -1]])
def test_parts_that_do_not_add_up_end_the_connection(tmp_path: Path, sizes: list[int]) -> None:
    async def body(world: World) -> None:
        (lane,), heard = await gathering(world, 1)
        lane.tell(SharedFetch(parts=[(0, ANSWER, size) for size in sizes]), [b"four"])
        await until(lambda: lane.closed)
        assert heard == [[]]

    run(tmp_path, body)

"""LanePool: one dial for all who wait, and the limits that its users set."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from logeion.actors.lanes.errors import LaneBusy, NotReached
from logeion.actors.lanes.pool import LanePool
from logeion.actors.messages import Ping, Pong
from tests.actors.lanes.test_lane import Server, connected, introduced, run  # noqa: F401


def test_requests_share_one_dial_up_to_the_limit_and_an_idle_lane_closes(tmp_path: Path) -> None:
    async def body(server: Server, path: Path) -> None:
        pool, replies = LanePool(asyncio.get_running_loop(), connected, waiting_max=2, idle_s=3600), asyncio.Queue()
        for _ in range(3):
            pool.call(path, Ping(), replies.put_nowait, 60)
        assert [type(await replies.get()) for _ in range(3)] == [LaneBusy, Pong, Pong] and len(server.lanes) == 1
        pool._idle_s = 0
        lane = await pool.lane(path)
        while not lane.closed:
            await asyncio.sleep(0.001)
        assert not pool.in_use

    run(tmp_path, body)


def test_a_failed_dial_is_not_repeated_at_once_and_a_retired_dial_fails_its_requests(tmp_path: Path) -> None:
    async def body(server: Server, path: Path) -> None:
        pool, replies = LanePool(asyncio.get_running_loop(), connected, redial_s=3600), asyncio.Queue()
        for reason in ("No such file", "there is no lane now"):
            with pytest.raises(NotReached, match=reason):
                await pool.lane(tmp_path / "missing.sock")
        pool.call(path, Ping(), replies.put_nowait, 60)
        pool.retire(path, "given up")
        assert isinstance(await replies.get(), NotReached)
        assert await (await pool.lane(path)).request(Ping(), timeout_s=60) == Pong()
        pool.close()

    run(tmp_path, body)

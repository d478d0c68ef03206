"""LanePool: one dial for all who wait, and the limits that its users set."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

from logeion.actors.lanes.errors import LaneBusy, NotReached
from logeion.actors.lanes.lane import Lane
from logeion.actors.lanes.pool import MESSAGES_MAX, LanePool
from logeion.actors.messages import Ping, Pong, StateChanged
from tests.actors.lanes.lane_table_world import run_by
from tests.actors.lanes.test_lane import Server, connected, introduced, run, turns, until  # noqa: F401


@run_by(run)
async def test_requests_share_one_dial_up_to_the_limit_and_an_idle_lane_closes(server: Server, path: Path) -> None:
    pool, replies = LanePool(asyncio.get_running_loop(), connected, waiting_max=2, idle_s=3600), asyncio.Queue()
    for _ in range(3):
        pool.call(path, Ping(), replies.put_nowait, 60)
    assert [type(await replies.get()) for _ in range(3)] == [LaneBusy, Pong, Pong] and len(server.lanes) == 1
    pool._idle_s = 0
    lane = await pool.wait_for_lane(path)
    while not lane.closed:
        await asyncio.sleep(0.001)
    assert not pool.active_keys


def test_a_failed_dial_is_not_repeated_at_once_and_a_retired_dial_fails_its_requests(tmp_path: Path) -> None:
    async def body(server: Server, path: Path) -> None:
        pool, replies = LanePool(asyncio.get_running_loop(), connected, redial_s=3600), asyncio.Queue()
        for reason in ("No such file", "there is no lane now"):
            with pytest.raises(NotReached, match=reason):
                await pool.wait_for_lane(tmp_path / "missing.sock")
        pool.call(path, Ping(), replies.put_nowait, 60)
        pool.close_when_drained(path, "given up")
        assert isinstance(await replies.get(), NotReached)
        assert await (await pool.wait_for_lane(path)).request(Ping(), timeout_s=60) == Pong()
        pool.close()

    run(tmp_path, body)


@run_by(run)
async def test_the_newest_messages_wait_for_the_dial_in_order_and_only_the_peers_close_is_reported(
    server: Server, path: Path
) -> None:
    closed, messages = [], [StateChanged(state=str(number)) for number in range(MESSAGES_MAX + 2)]
    pool = LanePool(asyncio.get_running_loop(), connected, on_closed=closed.append)
    for message in messages[:-1]:
        pool.tell(path, message)
    await pool.wait_for_lane(path)
    pool.tell(path, messages[-1])
    await until(lambda: messages[-1] in server.heard)
    assert server.heard == messages[1:]
    server.lanes[0].close()
    await until(lambda: closed)
    lane = await pool.wait_for_lane(path)
    pool.close()
    await turns()
    assert lane.closed and closed == [path]


@run_by(run)
async def test_close_fails_waiting_users_and_closes_the_lane_of_a_dial_that_misses_its_cancellation(
    server: Server, path: Path
) -> None:
    async def stubborn(path: Path) -> Lane:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return await connected(path)

    pool, outcomes = LanePool(asyncio.get_running_loop(), stubborn), []
    pool.run_when_connected(path, outcomes.append, outcomes.append)
    await turns()
    pool.close()
    pool.run_when_connected(path, outcomes.append, outcomes.append)
    await until(lambda: server.closed)
    assert [type(outcome) for outcome in outcomes] == [NotReached, NotReached] and not pool.active_keys

"""A message of a newer release fails alone. Its connection and the other lanes go on."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from logeion.actors.lanes import lane as lanes
from logeion.actors.lanes.errors import LaneClosed, RefusedError
from logeion.actors.lanes.lane import Opening
from logeion.actors.lanes.multiplexer import Multiplexer
from logeion.actors.messages import Message, Ping, Pong, StateChanged
from tests.actors.lanes.lane_table_world import RAW, World, run, run_by, said, until
from tests.harness.error_codes import Code

# A failure by a timeout would outlast the test.
HOUR_S = 3600


class Newer(Message, frozen=True, kw_only=True):
    detail: int = 1


class WrongField(Message, frozen=True, kw_only=True, tag="StateChanged"):
    state: int


@pytest.mark.parametrize("is_shared", [True, False])
def test_an_unknown_request_is_refused_and_an_unknown_message_is_dropped(tmp_path: Path, is_shared, caplog) -> None:
    async def body(world: World) -> None:
        actor, _ = world.actor("partition"), world.actor("other")
        lane = await (world.dial("partition") if is_shared else lanes.dial(asyncio.get_running_loop(), actor.path))
        other = await world.dial("other")
        assert (lane.multiplexer is other.multiplexer) == is_shared
        with pytest.raises(RefusedError, match="does not know the message Newer") as refused:
            await lane.request(Newer(), [bytes(100_000)], timeout_s=HOUR_S)
        assert refused.value.code == Code.UNSUPPORTED_VERSION
        lane.tell(Newer())
        lane.tell(Newer())
        assert [await each.request(Ping(), timeout_s=HOUR_S) for each in (lane, other)] == [Pong(), Pong()]
        assert not actor.unanswered and not actor.closed

    lanes.warn_message_dropped_once.cache_clear()
    run(tmp_path, body)
    assert caplog.text.count("message dropped") == 1


@run_by(run)
async def test_an_unknown_answer_fails_its_request_at_once(world: World) -> None:
    actor = world.actor("partition")
    lane = await world.dial("partition")
    asked = asyncio.ensure_future(lane.request(StateChanged(state="wait"), timeout_s=HOUR_S))
    await until(lambda: actor.unanswered)
    theirs, request = actor.unanswered[0]
    theirs.reply(request, Newer())
    with pytest.raises(RefusedError, match="Newer"):
        await asked
    assert await lane.request(Ping(), timeout_s=HOUR_S) == Pong()


@run_by(run)
async def test_a_lane_that_begins_with_an_unknown_message_is_refused_alone(world: World) -> None:
    world.actor("partition")
    lane, loop = await world.dial("partition"), asyncio.get_running_loop()
    opening = Opening(loop, None, None)
    with pytest.raises(ConnectionRefusedError, match="Newer"):
        await opening.wait_until_open(lane.multiplexer, lane.multiplexer.open_lane(Newer(), opening))
    later = await world.dial("partition")
    assert later.multiplexer is lane.multiplexer and await later.request(Ping(), timeout_s=HOUR_S) == Pong()


@contextlib.asynccontextmanager
async def dialled_raw_peer() -> AsyncIterator[tuple[lanes.Lane, socket.socket]]:
    """The first lane of a shared connection, and the peer's socket."""
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    with theirs:
        opening = Opening(loop, None, None)
        multiplexer = Multiplexer(loop, ours, dialled=opening, process="ours.sock")
        theirs.sendall(said(0, RAW))
        with contextlib.closing(multiplexer):
            yield await opening.open_first_lane(multiplexer, RAW), theirs


@run_by(run)
async def test_an_unknown_answer_to_hello_fails_only_that_lane(world: World) -> None:
    async with dialled_raw_peer() as (lane, peer):
        opening = Opening(lane.loop, None, None)
        number = lane.multiplexer.open_lane(RAW, opening)
        peer.sendall(said(number, Newer()))
        with pytest.raises(LaneClosed, match="Newer"):
            await opening.wait_until_open(lane.multiplexer, number)
        assert not lane.closed


@pytest.mark.parametrize(
    "data",
    [said(0, WrongField(state=1), 1), said(0, Newer(), 1).replace(b"\x81", b"\x83"), said(7, Newer(), 1)],
    ids=["known-type", "cut-off", "unopened-lane"],
)
def test_a_damaged_frame_still_closes_the_connection(tmp_path: Path, data: bytes) -> None:
    async def body(world: World) -> None:
        async with dialled_raw_peer() as (lane, peer):
            peer.sendall(data)
            await until(lambda: lane.closed)

    run(tmp_path, body)

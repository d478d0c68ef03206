"""The lane table: all lanes between two processes on one connection, each with an end of its own."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from pathlib import Path

import pytest

from logeion.actors.lanes import multiplexer
from logeion.actors.lanes.blocking_lane import BlockingLane
from logeion.actors.lanes.lane import (
    Lane,
    LaneClosed,
    LaneError,
    LaneListener,
    dial,
    socket_path,
)
from logeion.actors.lanes.lane_table import LaneTable
from logeion.actors.lanes.stream import Frame
from logeion.actors.messages import AnyMessage, Ping, Pong, StateChanged
from logeion.actors.runtime.loop.actor_loop import ActorLoop, current_actor
from tests.actors.lanes.lane_table_world import Actor, World, hello, run, run_by, until


@run_by(run)
async def test_all_lanes_between_two_processes_are_on_one_connection(world: World) -> None:
    actors = [world.actor(f"partition-{number}") for number in range(20)]
    back = Actor("gateway", world.near, world.run_dir)
    lanes = await asyncio.gather(*(world.dial(actor.name) for actor in actors))
    for actor, lane in zip(actors, lanes, strict=True):
        assert lane.peer is not None and lane.peer.actor == actor.name
        assert actor.lanes[0].peer is not None and actor.lanes[0].peer.actor == "near/1"
        assert await lane.request(Ping(), timeout_s=5) == Pong()
    theirs = await world.far.dial(back.path, hello=hello("partition/0"))
    assert await theirs.request(Ping(), timeout_s=5) == Pong()
    assert (len(world.near._multiplexers), len(world.far._multiplexers)) == (1, 1)


@run_by(run)
async def test_a_lane_closed_by_its_dialler_ends_at_the_listener_only(world: World) -> None:
    actor = world.actor("partition")
    lane, other = await world.dial("partition"), await world.dial("partition")
    lane.call(StateChanged(state="silent"), on_reply=lambda reply: None, timeout_s=5)
    await until(lambda: actor.unanswered)
    lane.close("enough")
    await until(lambda: actor.closed == ["enough"])
    # An answer that comes too late is dropped, at either end.
    far, request = actor.unanswered[0]
    far.reply(request, Pong())
    assert await other.request(Ping(), timeout_s=5) == Pong()
    assert len(actor.listener.lanes) == 1


@run_by(run)
async def test_a_connection_that_dies_closes_all_its_lanes(world: World) -> None:
    actors = [world.actor(f"partition-{number}") for number in range(50)]
    closed: list[str] = []
    replies: list[object] = []
    for actor in actors:
        lane = await world.dial(actor.name, on_closed=lambda _, reason: closed.append(reason))
        lane.call(StateChanged(state="silent"), on_reply=replies.append, timeout_s=60)
    await until(lambda: sum(len(actor.unanswered) for actor in actors) == 50)
    next(iter(world.far._multiplexers)).close("killed")
    await until(lambda: len(closed) == 50)
    assert len(replies) == 50
    assert all(isinstance(reply, LaneClosed) for reply in replies)
    assert [actor.closed for actor in actors] == [["killed"]] * 50
    assert await (await world.dial("partition-7")).request(Ping(), timeout_s=5) == Pong()


@run_by(run)
async def test_nobody_of_that_name_is_not_up_yet_and_the_connection_stays(world: World) -> None:
    with pytest.raises(FileNotFoundError):
        await world.dial("partition")
    stale = socket_path(world.run_dir, "stale")
    stale.symlink_to("far.sock")
    for _ in range(3):
        with pytest.raises(ConnectionRefusedError, match="no actor listens here as stale"):
            await world.dial("stale")
    assert world.connections == 1
    # A peer that shares nothing is told as well.
    with pytest.raises(ConnectionRefusedError, match="no actor listens here as stale"):
        await dial(world.near.loop, stale)
    actor = world.actor("stale")
    assert await (await world.dial("stale")).request(Ping(), timeout_s=5) == Pong()
    actor.listener.close()
    assert not stale.exists()


def test_who_shares_no_connection_reaches_the_right_actor(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        for name in ("partition-1", "partition-2", "far"):
            world.actor(name)
        for name in ("partition-2", "partition-1", "far"):
            lane = await dial(world.near.loop, socket_path(tmp_path, name))
            assert lane.peer is not None and lane.peer.actor == name
            assert await lane.request(Ping(), timeout_s=5) == Pong()
            lane.close()
        answers: list[AnyMessage] = []

        def command() -> None:
            with BlockingLane(socket_path(tmp_path, "partition-2"), "command") as lane:
                answers.append(lane.request(Ping(), itertools.repeat(0.5)))

        await asyncio.to_thread(command)
        assert answers == [Pong()]
        await until(lambda: not world.far._multiplexers)

    run(tmp_path, body)


def test_a_listener_that_shares_no_connection_has_one_for_each_lane(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        peers: list[Lane] = []
        listener = LaneListener(world.near.loop, socket_path(tmp_path, "old"), peers.append)
        dialled = await asyncio.gather(*(world.dial("old") for _ in range(10)))
        assert world.connections == len(peers) == 10
        dialled[0].close()
        await until(lambda: len(listener.lanes) == 9)
        assert not dialled[1].closed
        listener.close()
        await until(lambda: all(lane.closed for lane in dialled))

    run(tmp_path, body)


@pytest.mark.second_tier
def test_an_actor_is_replaced_under_its_name_while_others_dial(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        third = LaneTable(world.near.loop, socket_path(tmp_path, "third"))
        path = socket_path(tmp_path, "partition")
        stop = False
        reached: set[str] = set()

        async def client() -> None:
            while not stop:
                try:
                    lane = await world.dial("partition")
                    assert await lane.request(Ping(), timeout_s=5) == Pong()
                except OSError, LaneError:
                    await asyncio.sleep(0)
                    continue
                assert lane.peer is not None
                reached.add(lane.peer.actor)
                lane.close()

        def on_lane(lane: Lane) -> None:
            lane.on_message = lambda lane, request, message, frame: lane.reply(request, Pong())

        clients = [asyncio.ensure_future(client()) for _ in range(5)]
        old: LaneListener | None = None
        for number in range(40):
            lane_table = (world.far, third)[number % 3 % 2]
            new = lane_table.listen(path, on_lane, hello=hello(f"partition/{number}"))
            if old is not None:
                old.close()
            old = new
            await until(lambda number=number: f"partition/{number}" in reached)
        stop = True
        await asyncio.gather(*clients)
        assert old is not None
        old.close()
        third.close()

    run(tmp_path, body)


def actor_loop(name: str, process: asyncio.AbstractEventLoop) -> ActorLoop:
    """An actor's loop whose futures the test's own task can await."""
    loop = ActorLoop(process, hello(name), on_exit=print, on_error=lambda error: pytest.fail(repr(error)))
    loop.create_future = process.create_future
    return loop


def test_callbacks_run_as_the_actor_whose_lane_it_is(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        ran: list[tuple[str, str]] = []

        def note(what: str) -> None:
            ran.append((what, actor.actor if (actor := current_actor()) else "nobody"))

        far = actor_loop("far", world.far.loop)
        near = actor_loop("near", world.near.loop)

        def on_message(lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
            note("message")
            lane.reply(request, Pong(), [b"x"], on_sent=lambda: note("sent"))

        def on_lane(lane: Lane) -> None:
            note("lane")
            lane.on_message = on_message
            lane.on_closed = lambda *_: note("closed")

        path = socket_path(tmp_path, "partition")
        world.far.listen(path, on_lane, hello=hello("far"), loop=far)
        lane = await world.near.dial(path, hello=hello("near"), loop=near, on_closed=lambda *_: note("over"))
        lane.call(Ping(), on_reply=lambda _: note("reply"), timeout_s=5)
        await until(lambda: len(ran) == 4)
        world.near.close_actor_lanes(near)
        await until(lambda: len(ran) == 6)
        assert sorted(ran) == [
            ("closed", "far"),
            ("lane", "far"),
            ("message", "far"),
            ("over", "near"),
            ("reply", "near"),
            ("sent", "far"),
        ]

    run(tmp_path, body)


def test_an_actor_that_ends_leaves_nothing_open(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        loop = actor_loop("crashed", world.far.loop)
        crashed = world.actor("partition-1", loop=loop)
        other = world.actor("partition-2")
        back = Actor("node", world.near, tmp_path)
        await world.far.dial(back.path, hello=hello("crashed"), loop=loop)
        survivor = await world.far.dial(back.path, hello=hello("other"))
        lane = await world.dial("partition-1")
        replies: list[object] = []
        lane.call(StateChanged(state="silent"), on_reply=replies.append, timeout_s=60)
        await until(lambda: crashed.unanswered)
        loop.end()
        world.far.close_actor_lanes(loop, "it crashed")
        await until(lambda: replies and back.closed)
        assert lane.closed and isinstance(replies[0], LaneClosed)
        assert back.closed == ["it crashed"]
        assert crashed.closed == [], "nothing runs for an actor that has ended"
        assert not crashed.path.exists()
        assert await survivor.request(Ping(), timeout_s=5) == Pong()
        assert await (await world.dial(other.name)).request(Ping(), timeout_s=5) == Pong()
        assert loop not in world.far._owned

    run(tmp_path, body)


@run_by(run)
async def test_who_gives_up_dialling_leaves_no_lane(world: World) -> None:
    actor = world.actor("partition")
    first = await world.dial("partition")
    for turns in range(12):
        attempt = asyncio.ensure_future(world.dial("partition"))
        for _ in range(turns):
            await asyncio.sleep(0)
        attempt.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            (await attempt).close()
    await until(lambda: len(actor.listener.lanes) == 1)
    assert await first.request(Ping(), timeout_s=5) == Pong()
    assert world.near._owned == {world.near.loop: {first}}


def test_a_listener_that_does_not_answer_is_given_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(multiplexer, "HELLO_S", 0.05)

    async def body(world: World) -> None:
        world.actor("partition")
        first = await world.dial("partition")
        (connection,) = world.far._multiplexers
        connection._stream.pause_reading()
        attempts = [asyncio.ensure_future(world.dial("partition")) for _ in range(3)]
        for attempt in attempts:
            with pytest.raises(LaneClosed, match="no Hello"):
                await attempt
        connection._stream.resume_reading()
        assert await first.request(Ping(), timeout_s=5) == Pong()
        assert world.connections == 1

    run(tmp_path, body)


@pytest.mark.second_tier
def test_ten_thousand_lanes_on_one_connection(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        actor = world.actor("partition")
        opened = [await world.dial("partition") for _ in range(10_000)]
        assert (world.connections, len(actor.listener.lanes)) == (1, 10_000)
        replies: list[object] = []
        for lane in opened:
            lane.call(Ping(), on_reply=replies.append, timeout_s=20)
        await until(lambda: len(replies) == 10_000)
        assert set(map(type, replies)) == {Pong}
        actor.listener.close()
        await until(lambda: all(lane.closed for lane in opened))
        assert len(actor.closed) == 10_000

    run(tmp_path, body, 60)


def test_actors_are_found_on_a_file_system_without_hard_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*paths: str, follow_symlinks: bool) -> None:
        raise PermissionError("no hard links")

    async def body(world: World) -> None:
        socket_path(world.run_dir, "moved").symlink_to("gone.sock")
        for name in ("new", "moved"):
            world.actor(name)
            assert await (await world.dial(name)).request(Ping(), timeout_s=5) == Pong()

    monkeypatch.setattr("os.link", refuse)
    run(tmp_path, body)

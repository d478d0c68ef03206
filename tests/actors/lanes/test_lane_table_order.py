"""Lanes that share a connection: each keeps its order, and none waits for all that others send."""

from __future__ import annotations

import asyncio
import os
import random
from pathlib import Path

import pytest

from logeion.actors.lanes import calls, multiplexer
from logeion.actors.lanes.lane import (
    Lane,
    LaneClosed,
    socket_path,
)
from logeion.actors.lanes.stream import Frame
from logeion.actors.messages import AnyMessage, Done, Ping, Pong, StateChanged
from logeion.wire.buffers import FileRange
from tests.actors.lanes.lane_table_world import World, hello, run, run_by, until


@run_by(run)
async def test_what_was_said_before_a_lane_closed_comes_before_its_end(world: World) -> None:
    actor = world.actor("partition")
    lane, other = await world.dial("partition"), await world.dial("partition")
    replies: list[object] = []
    # The connection is full of another lane's bytes when the actor answers and closes.
    for _ in range(20):
        other.call(StateChanged(state="silent"), on_reply=replies.append, timeout_s=5)
    await until(lambda: len(actor.unanswered) == 20)
    for far, request in actor.unanswered:
        far.reply(request, Pong(), [bytes(1_000_000)])
    order: list[object] = []
    lane.on_closed = lambda _, reason: order.append(reason)
    lane.call(Done(), on_reply=order.append, timeout_s=5)
    lane.call(StateChanged(state="silent"), on_reply=order.append, timeout_s=5)
    await until(lambda: len(order) == 3)
    assert order[0] == Done()
    assert isinstance(order[1], LaneClosed)
    assert order[2] == "that was the last word"
    assert lane.closed and not other.closed
    await until(lambda: len(replies) == 20)
    with pytest.raises(LaneClosed):
        await lane.request(Ping(), timeout_s=5)
    assert await other.request(Ping(), timeout_s=5) == Pong()


def test_a_lane_at_its_limit_does_not_hold_up_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "REQUESTS_MAX", 3)

    async def body(world: World) -> None:
        actor = world.actor("partition")
        full, free = await world.dial("partition"), await world.dial("partition")
        for _ in range(10):
            full.call(StateChanged(state="silent"), on_reply=lambda reply: None, timeout_s=5)
        assert await free.request(Ping(), timeout_s=5) == Pong()
        assert len(actor.unanswered) == 3

    run(tmp_path, body)


@run_by(run)
async def test_a_small_request_passes_the_megabytes_of_other_lanes(world: World) -> None:
    world.actor("partition")
    busy = [await world.dial("partition") for _ in range(5)]
    small = await world.dial("partition")
    answered: list[int] = []
    for lane in busy:
        for _ in range(20):
            lane.call(
                StateChanged(state="size"), [bytes(1_000_000)], timeout_s=10, on_reply=lambda _: answered.append(1)
            )
    assert await small.request(Ping(), timeout_s=10) == Pong()
    assert len(answered) < 20
    await until(lambda: len(answered) == 100)


@pytest.mark.parametrize("seed", range(6))
def test_each_lane_is_heard_in_order_to_its_end(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Frames of all sizes, more of them from within ``on_sent``, and lanes that close in the middle."""
    monkeypatch.setattr(multiplexer, "CONGESTED", 1 << 40)

    async def body(world: World) -> None:
        chance = random.Random(seed)
        heard: dict[str, list[int]] = {}
        ends: dict[str, str] = {}

        def on_message(lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
            assert isinstance(message, StateChanged)
            assert message.state not in ends
            heard.setdefault(message.state, []).append(int(message.cause))
            lane.on_closed = lambda _, reason: ends.setdefault(message.state, reason)

        def on_lane(lane: Lane) -> None:
            lane.on_message = on_message

        path = socket_path(tmp_path, "partition")
        world.far.listen(path, on_lane, hello=hello("partition"))
        lanes = {str(name): await world.dial("partition") for name in range(8)}
        said: dict[str, list[int]] = {name: [] for name in lanes}
        released = 0

        def say(name: str) -> None:
            number = len(said[name])
            said[name].append(number)
            size = chance.choice((0, 10, 5_000, 200_000, 900_000))

            def sent() -> None:
                nonlocal released
                released += 1
                if chance.random() < 0.4 and not lanes[name].closed:
                    say(name)

            lanes[name].tell(StateChanged(state=name, cause=str(number)), [bytes(size)], on_sent=sent)

        for _ in range(300):
            name = chance.choice(list(lanes))
            if not lanes[name].closed:
                say(name)
                if chance.random() < 0.01:
                    lanes[name].close("over")
            if chance.random() < 0.1:
                await asyncio.sleep(0)
        for lane in lanes.values():
            lane.close("over")
        await until(lambda: len(ends) == len(lanes) and released == sum(map(len, said.values())))
        assert heard == said
        assert set(ends.values()) == {"over"}

    run(tmp_path, body)


def test_a_congested_lane_drops_what_waits_when_it_is_closed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(multiplexer, "CONGESTED", 5_000_000)

    async def body(world: World) -> None:
        actor = world.actor("partition")
        lane, other = await world.dial("partition"), await world.dial("partition")
        released: list[int] = []
        for number in range(20):
            lane.tell(StateChanged(state="x"), [bytes(1_000_000)], on_sent=lambda n=number: released.append(n))  # type: ignore[misc]
        assert lane.congested and not other.congested
        lane.close("the peer does not read")
        await until(lambda: len(released) == 20)
        await until(lambda: actor.closed == ["the peer does not read"])
        assert 0 < len(actor.unanswered) < 20
        assert await other.request(Ping(), timeout_s=5) == Pong()

    run(tmp_path, body)


def test_a_lane_that_closes_needs_its_files_no_more(tmp_path_factory: pytest.TempPathFactory) -> None:
    """An actor that crashes has its files closed at once, and another file may get their numbers."""
    folder = tmp_path_factory.mktemp("files")
    good, bad = folder / "good", folder / "bad"
    good.write_bytes(b"g" * 3_000_000)
    bad.write_bytes(b"b" * 3_000_000)

    async def body(world: World) -> None:
        heard: list[bytes] = []

        def on_message(lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
            if isinstance(message, Ping):
                lane.reply(request, Pong())
            else:
                heard.append(bytes(frame.view))

        world.actor("partition")
        reader = world.near.listen(
            socket_path(world.run_dir, "reader"), lambda lane: setattr(lane, "on_message", on_message)
        )
        lane = await world.far.dial(reader.path)
        other = await world.far.dial(reader.path)
        fd = os.open(good, os.O_RDONLY)
        closed: list[int] = []
        for number in range(5):
            part = FileRange(fd, number * 100_000, 2_500_000)
            lane.tell(StateChanged(state="x"), [b"head", part], on_sent=lambda n=number: closed.append(n))  # type: ignore[misc]
        assert not closed
        lane.close("crashed")
        other_file = os.open(bad, os.O_RDONLY)
        os.dup2(other_file, fd)
        assert await other.request(Ping(), timeout_s=5) == Pong()
        await until(lambda: len(closed) == 5 and len(reader.lanes) == 1)
        assert heard == [b"head" + b"g" * 2_500_000]
        os.close(fd)
        os.close(other_file)

    run(tmp_path_factory.mktemp("run"), body)

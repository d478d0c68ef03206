"""Lanes that are dialled again and again."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from logeion.actors.lanes.kept_lane import KeptLane, dial_until_accepted
from logeion.actors.lanes.lane import Lane, LaneListener, dial, set_process_hello
from logeion.actors.messages import Hello, Ping
from logeion.errors import ConfigError


@pytest.fixture(autouse=True)
def hello() -> None:
    set_process_hello(Hello(actor="node/1", kind="node", node=1, pid=1))


def test_a_lane_is_there_again_when_its_peer_is_and_the_first_words_are_heard(tmp_path: Path) -> None:
    async def run() -> None:
        loop, path = asyncio.get_running_loop(), tmp_path / "peer.sock"
        opened: list[Lane] = []
        heard: list[Any] = []
        kept = KeptLane(
            loop,
            lambda **ends: dial(loop, path, **ends),
            on_open=opened.append,
            on_message=lambda lane, request, message, frame: heard.append(message),
        )
        for number in (1, 2):
            listener = LaneListener(loop, path, lambda lane: lane.tell(Ping()))
            while len(opened) < number or len(heard) < number:
                await asyncio.sleep(0.001)
            assert kept.lane is opened[-1]
            listener.close()
            while kept.lane is not None:
                await asyncio.sleep(0.001)
        kept.close()

    asyncio.run(asyncio.wait_for(run(), 10))


def test_an_error_that_dialling_cannot_mend_reaches_the_loop() -> None:
    async def run() -> list[Any]:
        loop, seen = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda loop, context: seen.append(context["exception"]))

        async def refuse(**ends: object) -> Lane:
            raise ConfigError("cluster.secret_file x: No such file or directory")

        kept = KeptLane(loop, refuse, on_open=lambda lane: None, on_message=lambda *_: None)
        while not seen:
            await asyncio.sleep(0.001)
        kept.close()
        return seen

    [error] = asyncio.run(asyncio.wait_for(run(), 10))
    assert isinstance(error, ConfigError)


def test_a_peer_that_is_not_the_right_one_is_left_and_dialled_again(tmp_path: Path) -> None:
    async def run() -> None:
        loop, path = asyncio.get_running_loop(), tmp_path / "peer.sock"
        listener = LaneListener(loop, path, lambda lane: None)
        seen: list[Lane] = []

        def third(lane: Lane) -> bool:
            seen.append(lane)
            return len(seen) == 3

        lane = await dial_until_accepted(lambda: dial(loop, path), third, longest_s=0.01)
        assert lane is seen[2] and [lane.closed for lane in seen] == [True, True, False]
        listener.close()

    asyncio.run(asyncio.wait_for(run(), 10))

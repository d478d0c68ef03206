"""An alarm goes off, however often its owner moves it."""

import asyncio
import math

import pytest

from logeion.actors.lanes.alarm import Alarm


@pytest.mark.parametrize("step_s", [0.0, 0.001])
def test_an_alarm_that_is_due_goes_off_although_it_is_moved_in_every_turn(step_s):
    """Otherwise a busy Node sends no heartbeat, and is fenced."""

    async def run():
        loop, rung = asyncio.get_running_loop(), []
        alarm, due = Alarm(loop, lambda: rung.append(True)), loop.time() - 1
        for turn in range(5):
            alarm.reschedule(due + turn * step_s)
            await asyncio.sleep(0)
        assert rung

    asyncio.run(run())


def test_an_alarm_that_is_not_due_moves_either_way_and_ends():
    async def run():
        loop = asyncio.get_running_loop()
        alarm, now = Alarm(loop, pytest.fail), loop.time()
        for at in (now + 2_000, now + 3_000, now + 1_000, None):
            alarm.reschedule(at)
            assert alarm.at == (at or math.inf)

    asyncio.run(run())

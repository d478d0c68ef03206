"""The turns of long work: one budget for all actors, and one claim of a kind at a time."""

from __future__ import annotations

import asyncio
import threading
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from logeion.actors.messages import Hello
from logeion.actors.runtime.loop.actor_loop import ActorLoop
from logeion.actors.runtime.loop.pacer import BEHIND_MAX, TURN_S, Line, Pacer
from logeion.actors.runtime.system import System
from logeion.log.steps import Claim, Steps, run_in_thread
from tests.actors.partition.test_leader import running


@running
async def test_many_lines_together_take_one_turn_at_a_time(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    pacer, taken, seen = System(loop).pacer, list[int](), 0

    def job(number: int) -> Steps[None]:
        for _ in range(2):
            time.sleep(TURN_S)
            taken.append(number)
            yield None

    for number in range(20):
        Line(pacer, loop, background=bool(number % 2)).add_job(job(number))
    while seen < 40:
        assert len(taken) - seen <= 1
        seen = len(taken)
        await asyncio.sleep(0)
    assert set(taken[:21]) == set(range(20))


@running
async def test_a_claim_passes_on_when_its_holder_is_done_or_its_actor_has_ended(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    hello = Hello(actor="a", kind="test", node=1, pid=1)
    actor = ActorLoop(loop, hello, on_exit=print, on_error=print)  # type: ignore[abstract]
    pacer, events = System(loop).pacer, list[str]()
    pacer.turn_s = 60

    def job(name: str) -> Steps[None]:
        with Claim("memory") as claim:
            yield claim
            events.append(name)
            assert (yield from run_in_thread(threading.get_ident)) != threading.get_ident()
            events.append(name.upper())

    Line(pacer, actor).add_job(job("a"))
    given_up = Line(pacer, loop)
    given_up.add_job(job("b"))
    given_up.close()
    actor.end()
    loop.call_later(0.01, pacer.release_actor_claims, actor)
    await asyncio.gather(*(Line(pacer, loop).run_job(job(name)) for name in "cd"))
    assert "".join(events) in ("acCdD", "adDcC")
    with pytest.raises(ZeroDivisionError):
        await Line(pacer, loop).run_job(run_in_thread(lambda: 1 / 0))


@running
async def test_the_claims_of_a_paused_actor_hold_up_no_neighbour(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    hello = Hello(actor="a", kind="test", node=1, pid=1)
    actor = ActorLoop(loop, hello, on_exit=print, on_error=print)  # type: ignore[abstract]
    pacer, done = System(loop).pacer, list[str]()
    pacer.turn_s = 60

    def job(name: str) -> Steps[None]:
        with Claim("memory") as claim:
            yield claim
            yield from run_in_thread(threading.get_ident)
            done.append(name)

    for name in ("holds", "waits"):
        Line(pacer, actor).add_job(job(name))
    actor.pause()
    await Line(pacer, loop).run_job(job("neighbour"))
    assert done == ["neighbour"]
    actor.resume()
    while len(done) < 3:
        await asyncio.sleep(0.001)


@running
async def test_a_line_that_cannot_refuse_keeps_its_limit_and_its_order(tmp_path: Path) -> None:
    loop = asyncio.get_running_loop()
    pacer, done = System(loop).pacer, list[int]()
    pacer.turn_s = 0
    line = Line(pacer, loop)
    for number in range(BEHIND_MAX + 5):
        line.add_with_backpressure(run_in_thread(partial(done.append, number), long=False))
    assert line.job_count == BEHIND_MAX
    assert await line.run_job(run_in_thread(done.copy, long=False)) == [*range(BEHIND_MAX + 5)]


@pytest.mark.parametrize(("urgency", "share"), [(0, 2 / 6), (0.5, 5 / 7.5), (1, 8 / 9)])
def test_urgent_background_work_gets_more_of_a_busy_loop(urgency: float, share: float) -> None:
    now = worked = 0.0
    calls = []

    def plan(delay_s: float, *call: object) -> None:
        calls.append((delay_s, partial(*call)))

    def job() -> Steps[None]:
        nonlocal now, worked
        while True:
            now, worked = now + 1e-5, worked + 1e-5
            yield None

    # Clients take half a millisecond of each iteration.
    loop = SimpleNamespace(time=lambda: now, call_soon=partial(plan, 0.0005), call_later=plan)
    pacer = Pacer(loop, print)
    line = Line(pacer, loop, background=True)
    pacer.set_urgency(line, urgency)
    line.add_job(job())
    while now < 0.3:
        delay_s, call = calls.pop()
        now += delay_s
        call()
    assert worked / now == pytest.approx(share, abs=0.02)
    line.close()
    assert not pacer.urgency

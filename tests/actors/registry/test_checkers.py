"""The limits on the processes that parse and compare."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Awaitable, Callable

import pytest

from logeion.actors.registry import checkers
from logeion.actors.registry.checkers import Checkers
from logeion.actors.registry.errors import Code, RegistryError
from logeion.host import child_pids, running_pids
from tests.harness.checker_jobs import Crash, Endless, Greedy, Pid
from tests.harness.polling import until
from tests.harness.tools import ROOT

pytestmark = pytest.mark.second_tier

Run = Callable[[Callable[[Checkers], Awaitable[None]]], None]


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Run:
    """Runs a test, and waits until the idle checkers have ended."""
    monkeypatch.setattr(checkers, "IDLE_S", 0.5)
    monkeypatch.setattr(checkers, "JOB_S", 200.0)
    monkeypatch.syspath_prepend(ROOT)
    before = set(child_pids(os.getpid()))

    async def whole(test: Callable[[Checkers], Awaitable[None]]) -> None:
        await test(Checkers(asyncio.get_running_loop(), "checker"))
        await asyncio.to_thread(until, lambda: set(child_pids(os.getpid())) <= before, 60)

    return lambda test: asyncio.run(whole(test))


def test_an_endless_job_is_ended_and_holds_up_no_other(run: Run) -> None:
    async def test(pool: Checkers) -> None:
        endless = asyncio.create_task(pool.run_job(Endless()))
        await asyncio.sleep(0)
        assert await pool.run_job(Pid()) and not endless.done()
        with pytest.raises(RegistryError, match="5 s of CPU time") as refusal:
            await endless
        assert refusal.value.code is Code.TOO_LARGE

    run(test)


def test_a_checker_is_replaced_after_a_crash_a_kill_and_a_late_job(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(pool: Checkers) -> None:
        with pytest.raises(RegistryError, match="status 7"):
            await pool.run_job(Crash())
        killed = await pool.run_job(Pid())
        os.kill(killed, signal.SIGKILL)
        until(lambda: not running_pids([killed]), 60)
        late = await pool.run_job(Pid())
        assert await pool.run_job(Pid()) == late != killed
        with monkeypatch.context() as patch, pytest.raises(RegistryError, match="no checker has finished"):
            patch.setattr(checkers, "JOB_S", 0.05)
            await pool.run_job(Endless())
        assert await pool.run_job(Pid()) != late
        if sys.platform == "linux":
            with pytest.raises(RegistryError, match="1024 MiB"):
                await pool.run_job(Greedy())

    run(test)

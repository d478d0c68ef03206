"""Intensity, period and back-off."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock, patch

import pytest

from logeion.actors.kinds import BY_NODE, MIRROR_JOB
from logeion.actors.mirror.local import LocalMirror
from logeion.actors.restarts import Restarts, Rule
from logeion.actors.tree.supervisor import Supervisor
from tests.harness import waiting_clock


def test_the_first_exits_are_answered_at_once_and_the_next_ever_later() -> None:
    child = Restarts(Rule(by="a test", exits_max=100, free=2, first_s=0.1, longest_s=1.0))
    assert [child.on_actor_exit(0.001 * n) for n in range(8)] == [0.0, 0.0, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0]


def test_one_too_many_within_the_period_gives_up() -> None:
    child = Restarts(Rule(by="a test", exits_max=3, period_s=10.0))
    assert [child.on_actor_exit(at) is None for at in (0.0, 3.0, 6.0, 9.0)] == [False, False, False, True]


def test_the_supervisor_gives_up_with_the_cause() -> None:
    supervisor = Mock(_fixed={"node/1": Restarts(Rule(by="a test", exits_max=0, period_s=10.0))})
    Supervisor._restart_with_backoff(supervisor, "node/1")
    supervisor._exit_with_failure.assert_called_once_with("node/1 ended once within 10 s")


def test_exits_older_than_the_period_are_forgotten() -> None:
    child = Restarts(Rule(by="a test", exits_max=1, period_s=10.0))
    assert [child.on_actor_exit(at) for at in (0.0, 10.0, 20.0)] == [0.0, 0.0, 0.0]


def test_thousands_of_exits_neither_overflow_nor_gather() -> None:
    child = Restarts(Rule(by="a test", exits_max=10**9, period_s=1.0, free=0))
    for n in range(5000):
        assert child.on_actor_exit(n * 1e-6) is not None
    assert child.on_actor_exit(1e6) == child.rule.first_s
    assert child.format_give_up_reason("it") == "it ended once within 1 s"


def test_failed_starts_count_in_a_row_however_long_they_take() -> None:
    child = Restarts(BY_NODE)
    pauses = [child.on_actor_exit(100.0 * n, served=False) for n in range(8)]
    assert pauses == [0.0, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, None]
    assert (child.on_actor_exit(900.0), child.on_actor_exit(900.1, served=False)) == (0.0, 0.0)


def test_a_failed_job_of_a_mirror_starts_again_after_the_pause_of_its_rule() -> None:
    async def starts() -> list[float]:
        loop, found = asyncio.get_running_loop(), []

        async def job() -> None:
            found.append(loop.time())
            raise OSError("no route") if len(found) < 3 else asyncio.CancelledError

        with pytest.raises(asyncio.CancelledError):
            await LocalMirror._run_with_restarts(Mock(loop=loop, _failures={}), "copy records", job)
        return found

    with patch.object(MIRROR_JOB, "first_s", 0.02):
        first, second, third = waiting_clock.run(starts())
    assert (second - first, third - second) == pytest.approx((0.02, 0.04), abs=0.008)

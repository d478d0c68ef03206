"""To an actor, a suspension looks like a blocking call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from logeion.actors.lanes.lane import Lane, dial, set_process_hello, socket_path
from logeion.actors.lanes.stream import Frame
from logeion.actors.messages import AnyMessage, DescribeLog, Hello, Ping, Pong
from logeion.actors.runtime import resident
from logeion.actors.runtime.loop.actor_scope import do_nothing
from tests.actors.runtime.test_resident import House, Quiet

pytestmark = pytest.mark.anyio


class Suspended(House):
    """``lane`` was dialled after the suspension of ``actor`` began."""

    hangs_up = False

    async def begin(self) -> None:
        self.heard: list[AnyMessage] = []
        self.actor, path = self.start("a", Quiet), socket_path(self.folder / "run", "a")
        await self.until(lambda: self.actor.has_served)
        self.actor.loop.enter(self.actor.system.listen, path, self._accept)
        self.actor.system.suspend()
        self.lane = await dial(self.loop, path)

    def _accept(self, lane: Lane) -> None:
        lane.on_message = self._hear

    def _hear(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        self.heard.append(message)
        if self.hangs_up:
            lane.close()


@pytest.fixture
async def house(tmp_path: Path) -> AsyncIterator[Suspended]:
    set_process_hello(Hello(actor="test", kind="gateway", node=1, pid=1))
    (tmp_path / "run").mkdir()
    house = Suspended(tmp_path)
    await house.begin()
    yield house
    house.lane.close()
    house.actor.kill()
    house.lane_table.close()
    house.pool.shutdown()


@pytest.mark.parametrize("hangs_up", [False, True])
async def test_the_messages_of_a_new_lane_arrive_until_the_actor_closes_it(house: Suspended, hangs_up: bool) -> None:
    house.hangs_up = hangs_up
    for _ in range(2):
        house.lane.tell(DescribeLog())
    await house.until(lambda: house.actor.loop.work_metrics().waiting == 2)
    house.actor.system.resume(do_nothing)
    assert house.heard == [DescribeLog()] * (1 if hangs_up else 2)


async def test_a_timer_that_became_due_meanwhile_can_still_be_cancelled(house: Suspended) -> None:
    rung, passed = list[str](), asyncio.Event()
    timers = [house.actor.loop.call_later(0, rung.append, name) for name in ("cancelled", "kept")]
    house.loop.call_later(0.001, passed.set)
    await passed.wait()
    house.actor.system.resume(timers[0].cancel)
    assert rung == ["kept"]


@pytest.mark.parametrize(("limit_s", "states", "alive"), [(600, "RR", True), (0, "RD", True), (0, "RR", False)])
async def test_a_ping_is_answered_unless_the_job_is_overdue_without_waiting_for_a_disk(
    house: Suspended, monkeypatch: pytest.MonkeyPatch, limit_s: float, states: str, alive: bool
) -> None:
    monkeypatch.setattr(resident, "HUNG_S", limit_s)
    monkeypatch.setattr(house.actor.system, "process_activity", lambda pid: (states, 0))
    replies: list[object] = []
    house.lane.call(Ping(), on_reply=replies.append, timeout_s=60)
    await house.until(lambda: replies or house.actor.loop.work_metrics().waiting)
    assert replies == [Pong()] * alive

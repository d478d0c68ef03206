"""Which topics a Coordinator believes to be there, with a Controller that knows more or less of them."""

from __future__ import annotations

import asyncio
import gc
import os
import weakref
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, LaneListener, set_process_hello, socket_path
from logeion.actors.lanes.scopes import running
from logeion.actors.lanes.stream import Frame
from logeion.actors.runtime import shared_metadata as module
from logeion.actors.runtime.cluster.topics import Topics
from logeion.actors.runtime.shell import Shell
from logeion.actors.runtime.system import System
from logeion.actors.tree.worker import WorkerShell
from tests.actors.gateway.gateway_world import RECORDS
from tests.actors.tree.test_worker import start, worker_in
from tests.harness.error_codes import Code


class Controller:
    """It has just started: ``end`` is what it knows, ``committed`` what a leader says once there is one."""

    def __init__(self, folder: Path) -> None:
        set_process_hello(m.Hello(actor="controller/1", kind="controller", node=1, pid=os.getpid()))
        self.end = 0
        self.committed: int | None = None
        self.asked = 0
        self.lanes: list[Lane] = []
        self.listener = LaneListener(asyncio.get_running_loop(), socket_path(folder, "controller"), self._on_lane)

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._on_message
        self.lanes.append(lane)

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.Subscribe):
            known = RECORDS[message.from_offset : self.end]
            lane.reply(
                request,
                m.Committed(offset=message.from_offset, next_offset=self.end, records=known, known_end=self.end),
            )
        elif isinstance(message, m.DescribeQuorum):
            self.asked += 1
            if self.committed is None:
                lane.reply(request, m.Refused(code=Code.NOT_CONTROLLER, reason="nobody leads the metadata quorum"))
            else:
                lane.reply(request, m.QuorumDescribed(leader=2, term=1, committed=self.committed, voters=[]))

    def learn(self, end: int) -> None:
        for lane in self.lanes:
            lane.tell(m.Committed(offset=self.end, next_offset=end, records=RECORDS[self.end : end]))
        self.end = end


def test_nobody_is_told_of_topics_before_it_is_certain_that_none_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "COMMITTED_AGAIN_S", 0.01)

    async def run() -> None:
        controller = Controller(tmp_path)
        told: list[int] = []
        topics = Topics(System(asyncio.get_running_loop()), tmp_path, lambda: told.append(len(topics.image.topics)))
        topics.start()
        while controller.asked < 3:
            await asyncio.sleep(0.005)
        assert not topics.known.is_set() and told == []
        controller.committed = len(RECORDS)
        asked = controller.asked
        while controller.asked == asked:
            await asyncio.sleep(0.005)
        controller.learn(len(RECORDS) - 1)
        controller.learn(len(RECORDS))
        await topics.known.wait()
        assert told == [2]
        assert controller.asked == asked + 1
        controller.listener.close()

    asyncio.run(asyncio.wait_for(run(), 10))


def test_a_snapshot_that_leads_back_makes_no_topic_disappear(tmp_path: Path) -> None:
    async def run() -> None:
        controller = Controller(tmp_path)
        controller.end = controller.committed = len(RECORDS)
        told: list[int] = []
        topics = Topics(System(asyncio.get_running_loop()), tmp_path, lambda: told.append(len(topics.image.topics)))
        topics.start()
        await topics.known.wait()
        [lane] = controller.lanes
        lane.tell(m.Committed(offset=0, next_offset=0, records=[], snapshot=True))
        while len(controller.lanes) < 2:
            await asyncio.sleep(0.005)
        assert set(told) == {2}
        controller.listener.close()

    asyncio.run(asyncio.wait_for(run(), 10))


class Reader(Shell):
    """An actor that notes how far the metadata was applied at each change."""

    tells_node = False

    async def start(self) -> None:
        self.told: list[int] = []
        self.crashes = False
        self.topics = Topics(self.system, Path(self.spec.data_dir), self._changed)
        self.topics.start()

    def _changed(self) -> None:
        assert running.loop is self.loop and not self.crashes
        self.told.append(self.topics.applied_offset)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(30):
        while not condition():
            await asyncio.sleep(0.002)


async def reader_in(worker: WorkerShell, incarnation: int) -> Any:
    resident = worker.residents[start(worker, incarnation)]
    await until(lambda: resident.has_served)
    return resident.shell


@pytest.mark.anyio
async def test_the_actors_of_a_worker_share_one_image_and_none_harms_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Reader)
    controller, worker, end = Controller(tmp_path), worker_in(tmp_path), len(RECORDS)
    controller.end = controller.committed = end - 2
    crashing, paused, other = [await reader_in(worker, number) for number in (1, 2, 3)]
    await until(lambda: crashing.told and paused.told and other.told)
    assert (
        len(controller.lanes) == 1
        and paused.topics.topic_ids_and_partition_counts is other.topics.topic_ids_and_partition_counts
    )

    crashing.crashes = True
    paused.loop.pause()
    controller.learn(end - 1)
    controller.learn(end)
    await until(lambda: len(other.told) == 3 and len(worker.residents) == 2)
    assert other.told == [end - 2, end - 1, end] and paused.told == [end - 2]
    paused.loop.resume()
    assert paused.told == [end - 2, end]

    # A new one, because pytest keeps the traceback of the crash, and with it the readers of that moment.
    ended = weakref.ref((await reader_in(worker, 4)).topics)
    await until(lambda: ended().known.is_set())
    worker.residents["partition/orders-4"].kill()
    await until(lambda: gc.collect() >= 0 and ended() is None)
    controller.listener.close()


@pytest.mark.anyio
async def test_a_later_actor_does_not_trust_an_image_that_has_fallen_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Reader)
    controller, worker, end = Controller(tmp_path), worker_in(tmp_path), len(RECORDS)
    controller.end = controller.committed = end - 2
    first = await reader_in(worker, 1)
    await until(lambda: first.told)
    controller.committed = end
    later = await reader_in(worker, 2)
    await until(lambda: controller.asked == 2)
    controller.learn(end - 1)
    controller.learn(end)
    await until(lambda: later.told)
    assert later.told == [end]
    controller.listener.close()


@pytest.mark.anyio
async def test_a_commit_drops_the_cached_partition_counts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Reader)
    controller, worker = Controller(tmp_path), worker_in(tmp_path)
    controller.end = controller.committed = 1
    reader = await reader_in(worker, 1)
    await until(lambda: reader.told)
    assert reader.topics.topic_ids_and_partition_counts == {}
    controller.learn(len(RECORDS))
    await until(lambda: len(RECORDS) in reader.told)
    assert "orders" in reader.topics.topic_ids_and_partition_counts
    controller.listener.close()

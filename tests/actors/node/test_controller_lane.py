"""Node's lane to the Controller: who does not answer there is suspected like any other actor."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.lanes import suspicion
from logeion.actors.lanes.lane import Lane, LaneListener, set_process_hello, socket_path
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.node.controller_lane import ControllerLane
from logeion.actors.node.machine.events import AnyEvent, Beat
from logeion.actors.node.voter_lanes import make_voter_lane_pool
from logeion.actors.runtime.system import System
from logeion.wire.errors import NotControllerError
from tests.harness import waiting_clock

REGISTRATION = m.RegisterNode(node=1, incarnation="a", directory_id="d", host="localhost", port=9092, admin="")


@pytest.mark.anyio
async def test_a_heartbeat_to_a_voter_without_an_address_fails() -> None:
    replies = asyncio.Queue[object]()
    make_voter_lane_pool(System(asyncio.get_running_loop()), dict).call(2, m.Ping(), replies.put_nowait, 2.0)
    assert "no lane to the controller of node 2" in str(await replies.get())


@pytest.mark.parametrize("answers", [True, False])
def test_a_controller_that_leaves_heartbeats_unanswered_is_suspected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answers: bool
) -> None:
    monkeypatch.setattr(suspicion, "PATIENCE_S", 0.05)

    async def run() -> list[AnyEvent]:
        loop = asyncio.get_running_loop()
        set_process_hello(m.Hello(actor="controller/1", kind="controller", node=1, pid=os.getpid(), incarnation=7))
        beaten: list[int] = []

        def on_lane(lane: Lane) -> None:
            def on_message(lane: Lane, request: int, message: m.AnyMessage, frame: object) -> None:
                if isinstance(message, m.Subscribe):
                    lane.reply(request, m.Committed(offset=0, next_offset=0, records=[], leader=1))
                elif isinstance(message, m.RegisterNode):
                    lane.reply(request, m.NodeRegistered(broker_epoch=1, committed=0))
                elif isinstance(message, m.Heartbeat):
                    beaten.append(request)
                    if answers:
                        lane.reply(request, m.HeartbeatAnswered(fenced=False))

            lane.on_message = on_message

        listener = LaneListener(loop, socket_path(tmp_path, "controller"), on_lane)
        events: list[AnyEvent] = []
        following = ControllerLane(
            System(loop),
            tmp_path,
            step=events.append,
            image=MetadataImage,
            applied=lambda: 0,
            registration=lambda: REGISTRATION,
        )
        partition = Mock()
        following.relay_isr_proposal(partition, 5, Mock())  # before there is a lane
        while not any(isinstance(event, m.NodeRegistered) for event in events):
            await asyncio.sleep(0.002)
        following.send_heartbeat(Beat(attempt=1, message=m.Heartbeat(node=1, broker_epoch=1, applied=0), voter=None))
        deadline = loop.time() + 0.3
        while loop.time() < deadline and not any(isinstance(event, m.Suspect) for event in events):
            await asyncio.sleep(0.002)
        assert len(beaten) == 1 and partition.reply.call_args.args[1].code == NotControllerError.code
        following.close()
        listener.close()
        return events

    found = [event for event in waiting_clock.run(run()) if isinstance(event, m.Suspect)]
    assert found == ([] if answers else [m.Suspect(actor="controller/1", incarnation=7)])


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_the_newest_address_is_registered_last_whatever_the_order_of_the_commits(tmp_path: Path, order) -> None:
    async def run() -> list[int]:
        loop = asyncio.get_running_loop()
        set_process_hello(m.Hello(actor="controller/1", kind="controller", node=1, pid=os.getpid(), incarnation=7))
        asked, committed, events, port = asyncio.Queue(), [], asyncio.Queue(), 0

        def on_message(lane: Lane, request: int, message: m.AnyMessage, frame: object) -> None:
            if isinstance(message, m.Subscribe):
                lane.reply(request, m.Committed(offset=0, next_offset=0, records=[], leader=1))
            elif isinstance(message, m.RegisterNode | m.Heartbeat):
                asked.put_nowait((lane, request, message))

        async def commit(lane: Lane, request: int, message: m.RegisterNode) -> None:
            committed.append(message.port)
            lane.reply(request, m.NodeRegistered(broker_epoch=1, committed=len(committed)))
            while not isinstance(await events.get(), m.NodeRegistered):
                pass

        path = socket_path(tmp_path, "controller")
        listener = LaneListener(loop, path, lambda lane: setattr(lane, "on_message", on_message))
        following = ControllerLane(
            System(loop),
            tmp_path,
            step=events.put_nowait,
            image=MetadataImage,
            applied=lambda: 0,
            registration=lambda: replace(REGISTRATION, port=port),
        )
        waiting = [await asked.get()]
        port = 40000
        following.register_node()
        waiting.append(await asked.get())
        for index in order:
            await commit(*waiting[index])
        # The lane keeps its order, so a further registration comes before this heartbeat.
        following.send_heartbeat(Beat(attempt=1, message=m.Heartbeat(node=1, broker_epoch=1, applied=0), voter=None))
        while isinstance((request := await asked.get())[2], m.RegisterNode):
            await commit(*request)
        following.close()
        listener.close()
        return committed

    assert waiting_clock.run(run()) == ([0, 40000] if order == (0, 1) else [40000, 0, 40000])

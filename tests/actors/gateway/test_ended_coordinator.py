"""Requests for a Coordinator that has ended, while Node still says that it runs."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from logeion.actors import messages as m
from logeion.actors.gateway.groups import routing
from tests.actors.gateway.gateway_world import INTERNAL, World
from tests.harness import waiting_clock

pytestmark = pytest.mark.plain_build


class LateNode(World):
    """Node names incarnation ``named``. Only incarnation 2 can listen."""

    def __init__(self, listens: bool) -> None:
        super().__init__()
        self.listens, self.named, self.dials = listens, 1, 0
        self.received: list[m.Message] = []
        self.system.dial = self.dial
        self.suspicion = self

    def notify_changed(self) -> None:
        pass

    def tell_node(self, wish: m.EnsureCoordinator) -> None:
        self.loop.call_soon(self.name_coordinator)

    def name_coordinator(self) -> None:
        running = m.CoordinatorRunning(group="g", topic_id=INTERNAL, partition=0, epoch=3, incarnation=self.named)
        self.groups.on_node_message(running)

    async def dial(self, path):
        self.dials += 1
        if not self.listens:
            raise ConnectionRefusedError
        return SimpleNamespace(peer=SimpleNamespace(incarnation=2), closed=False, close=lambda reason: None)

    async def request_with_hang_detection(self, lane, message, timeout_s):
        self.received.append(message)
        return m.GroupsListed(groups=[])


@pytest.mark.parametrize("listens", [False, True], ids=["nobody listens", "the next one listens"])
def test_dials_pause_until_node_names_the_next_coordinator(listens: bool) -> None:
    async def run() -> None:
        world = LateNode(listens)
        requests = [m.ListGroups(after=str(number)) for number in range(5)]
        answers = asyncio.gather(
            *(world.groups.call_coordinator("g", request, m.GroupsListed, 1.0) for request in requests)
        )
        await asyncio.wait([answers], timeout=routing.REDIAL_S * 2.5)
        assert world.dials == 3 and not answers.done()

        world.listens, world.named, began = True, 2, waiting_clock.now()
        world.name_coordinator()
        await answers
        assert waiting_clock.now() - began < routing.REDIAL_S / 10, "the news ends the pause"
        assert world.received == requests

    waiting_clock.run(run())

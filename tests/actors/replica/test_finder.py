"""The followers of a worker find their leaders together, over real sockets and a real cluster port."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from logeion.actors.lanes import lookups
from logeion.actors.lanes.bind import bind
from logeion.actors.lanes.cluster_port import HostPort
from logeion.actors.lanes.lane import Lane, LaneError, LaneTimeout, socket_path
from logeion.actors.messages import LEADERS, LeadersFound, Ping, Pong, WantedLeader
from logeion.actors.replica import finder
from logeion.actors.runtime.system import System
from tests.actors.lanes.lane_table_world import SECRET, World, run, run_by, until


class Hosts(System):
    """A worker with followers, and the port of their leaders' host. ``dialled`` are the dials by that port."""

    def __init__(self, world: World) -> None:
        super().__init__(world.near.loop, lane_table=world.near)
        self._secret = SECRET
        self.world = world
        self.port = HostPort(self.loop, bind(["127.0.0.1"], 0), world.run_dir, SECRET)
        self.address = self.port.addresses[0]
        self.node = world.far.listen(socket_path(world.run_dir, LEADERS), self._on_lane)
        self.finder = finder.Finder(self)
        self.pids: dict[int, int] = {}
        self.dialled: list[str] = []
        self.questions: list[int] = []

    def _on_lane(self, lane: Lane) -> None:
        lane.on_message = self._answer

    def _answer(self, lane: Lane, request: int, message: Any, frame: object) -> None:
        self.questions.append(len(message.leaders))
        lane.reply(request, LeadersFound(pids=[self.pids.get(leader.partition, 0) for leader in message.leaders]))

    async def dial_host(self, host: str, port: int, target: str, **how: Any) -> Lane:
        self.dialled.append(target)
        return await super().dial_host(host, port, target, **how)

    def lead(self, *partitions: int) -> None:
        for partition in partitions:
            self.world.actor(f"partition-t-{partition}")
            self.pids[partition] = os.getpid()

    def follow(self, partition: int, node: int = 1) -> asyncio.Task[Lane]:
        leader = WantedLeader("t", partition, 0)
        return self.loop.create_task(
            self.finder.dial_leader(self, node, *self.address, leader, lambda *_: None, lambda *_: None)
        )


@contextlib.contextmanager
def two_hosts(world: World) -> Iterator[Hosts]:
    hosts = Hosts(world)
    with contextlib.closing(hosts.port):
        yield hosts


@run_by(run)
async def test_an_address_at_which_another_node_answers_is_dialled_again_and_logged_once(world: World) -> None:
    lookups._failure_record_for.cache_clear()
    with two_hosts(world) as hosts, mock.patch.object(lookups.log, "warning") as warning:
        following = hosts.follow(0, node=2)
        await until(lambda: hosts.dialled.count(LEADERS) >= 3)
        assert not hosts.questions and following.cancel()
    warning.assert_called_once_with(mock.ANY, "node 1 answers at the address of node 2")


@run_by(run)
async def test_a_hundred_followers_ask_together_and_need_two_handshakes(world: World) -> None:
    with two_hosts(world) as hosts:
        hosts.lead(*range(100))
        for partition, lane in enumerate(await asyncio.gather(*map(hosts.follow, range(100)))):
            assert lane.peer is not None and lane.peer.actor == f"partition-t-{partition}"
            assert await lane.request(Ping(), timeout_s=5) == Pong()
        assert hosts.dialled == [LEADERS, "partition-t-0"] and set(hosts.questions) == {100}


@run_by(run)
async def test_a_late_leader_and_a_follower_that_gives_up_hold_up_no_other(world: World) -> None:
    with two_hosts(world) as hosts:
        hosts.lead(2)
        given_up, late, ready = map(hosts.follow, range(3))
        await until(lambda: hosts.questions)
        given_up.cancel()
        await ready
        await until(lambda: hosts.questions[-1] == 1)
        assert not late.done()
        hosts.lead(1)
        assert await (await late).request(Ping(), timeout_s=5) == Pong()


@run_by(run)
async def test_a_connection_that_has_ended_is_made_again(world: World) -> None:
    with two_hosts(world) as hosts:
        hosts.lead(0)
        multiplexer = (await hosts.follow(0)).multiplexer
        assert multiplexer is not None
        multiplexer.close()
        assert await (await hosts.follow(0)).request(Ping(), timeout_s=5) == Pong()


def test_a_dead_host_is_dialled_for_all_followers_together_until_their_time_is_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finder, "WAIT_S", 0.1)

    async def body(world: World) -> None:
        with two_hosts(world) as hosts:
            hosts.port.close()
            errors = await asyncio.gather(*map(hosts.follow, range(100)), return_exceptions=True)
            assert {type(error) for error in errors} == {LaneTimeout}
            assert set(hosts.dialled) == {LEADERS} and len(hosts.dialled) < 30

    run(tmp_path, body)


def test_a_host_that_refuses_the_question_fails_its_followers_with_the_cause(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        with two_hosts(world) as hosts:
            hosts.node.close()
            with pytest.raises(LaneError, match=f"no {LEADERS} here"):
                await hosts.follow(0)

    run(tmp_path, body)

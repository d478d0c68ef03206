"""The lane table and other hosts: Node names the actor that a connection is for."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest

from logeion.actors.lanes import lane as lanes
from logeion.actors.lanes.bind import bind
from logeion.actors.lanes.cluster_port import HostPort, connect_and_authenticate, has_actor_ended
from logeion.actors.lanes.handover import Inbox
from logeion.actors.messages import Hello, Ping, Pong
from tests.actors.lanes.hosts import dial_host
from tests.actors.lanes.lane_table_world import SECRET, World, hello, run, said, until


def test_connections_of_other_hosts_reach_the_actor_that_node_names(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        listening = bind(["127.0.0.1"], 0)
        port = HostPort(world.far.loop, listening, tmp_path, SECRET)
        for name in ("controller", "partition-a-0", "partition-a-1", "far"):
            world.actor(name)
        host, number = port.addresses[0]
        for name in ("partition-a-1", "controller", "partition-a-0", "far"):
            lane = await dial_host(world.near.loop, host, number, name, secret=SECRET)
            assert lane.peer is not None and lane.peer.actor == name
            assert await lane.request(Ping(), timeout_s=5) == Pong()
            lane.close()
        assert not await has_actor_ended(world.near.loop, host, number, "controller", secret=SECRET)
        # The actor has ended, but its links were left: no lane, and no proof that a process has ended.
        (tmp_path / "gone.in").symlink_to("far.in")
        with pytest.raises(lanes.LaneError):
            await dial_host(world.near.loop, host, number, "gone", secret=SECRET)
        assert not await has_actor_ended(world.near.loop, host, number, "gone", secret=SECRET)
        (tmp_path / "gone.in").unlink()
        # A socket that nobody holds is the proof, also behind a link.
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as dead:
            dead.bind(str(tmp_path / "worker.in"))
        (tmp_path / "gone.in").symlink_to("worker.in")
        assert await has_actor_ended(world.near.loop, host, number, "gone", secret=SECRET)
        assert await has_actor_ended(world.near.loop, host, number, "worker", secret=SECRET)
        (tmp_path / "gone.in").unlink()
        (tmp_path / "worker.in").unlink()
        port.close()

    run(tmp_path, body)


def test_two_processes_of_different_hosts_have_one_connection(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        loop = world.near.loop
        port = HostPort(loop, bind(["127.0.0.1"], 0), tmp_path, SECRET)
        host, number = port.addresses[0]
        actors = [world.actor(f"partition-a-{index}") for index in range(20)]
        old: list[lanes.Lane] = []
        listener = lanes.LaneListener(loop, lanes.socket_path(tmp_path, "old"), old.append)

        async def far(name: str) -> lanes.Lane:
            sock = await connect_and_authenticate(loop, host, number, name, secret=SECRET)
            return await world.near.open_lane_on_socket(sock, hello=hello("replica"))

        # All at once, and one after another.
        dialled = await asyncio.gather(*(far(actor.name) for actor in actors))
        dialled += [await far(actor.name) for actor in actors]
        await until(lambda: (world.connections, len(world.far._multiplexers)) == (1, 1))
        for actor, lane in zip(actors * 2, dialled, strict=True):
            assert lane.peer is not None and lane.peer.actor == actor.name
            assert await lane.request(Ping(), timeout_s=5) == Pong()
        assert [len(actor.lanes) for actor in actors] == [2] * 20
        alone = await far("old"), await far("old")
        assert world.connections == 3
        with pytest.raises(lanes.LaneError):
            await far("nobody")
        alone[0].close()
        await until(lambda: world.connections == 2)
        assert not alone[1].closed
        port.close()
        listener.close()

    run(tmp_path, body)


def test_who_speaks_before_he_is_greeted_loses_the_connection(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        port = HostPort(world.near.loop, bind(["127.0.0.1"], 0), tmp_path, SECRET)
        host, number = port.addresses[0]
        greeting = said(0, Hello(actor="x", kind="test", node=1, pid=1))
        taken: list[socket.socket] = []

        def take(sock: socket.socket, target: str, welcome: bytes) -> None:
            sock.send(welcome + greeting + said(0, Ping(), 1))
            taken.append(sock)

        inbox = Inbox(world.near.loop, tmp_path / "rude.in", take)
        sock = await connect_and_authenticate(world.near.loop, host, number, "rude", secret=SECRET)
        with pytest.raises(lanes.LaneClosed):
            await world.near.open_lane_on_socket(sock)
        assert world.connections == 0
        taken[0].close()
        inbox.close()
        port.close()

    run(tmp_path, body)

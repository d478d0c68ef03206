"""Controllers of several hosts in one process, with real lanes, cluster ports and disks between them."""

from __future__ import annotations

import asyncio
import contextvars
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from logeion.actors import messages as m
from logeion.actors.controller.actor import ControllerShell
from logeion.actors.lanes import acceptor, handover
from logeion.actors.lanes import lane as lanes
from logeion.actors.lanes.cluster_port import HostPort
from logeion.actors.lanes.lane import Lane, LaneError, RefusedError, dial, socket_path
from logeion.actors.lanes.stream import Frame
from logeion.actors.metadata.features import SUPPORTED
from logeion.actors.metadata.image import MetadataImage
from logeion.actors.runtime.specs import ActorSpec
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import ClusterSection, ControllerSection, StorageSection
from logeion.wire.errors import DuplicateVoterError, VoterNotFoundError
from tests.harness import async_polling, waiting_clock
from tests.harness.error_codes import Code

SECRET = b"correct horse battery staple"
# Several hosts share this process's one loop, and this machine its cores with others.
ELECTION_MS = 300

_hello: contextvars.ContextVar[m.Hello] = contextvars.ContextVar("hello")


until = partial(async_polling.until, seconds=10)


async def as_actor(actor: str, node: int, what: Callable[[], Awaitable[Any]]) -> Any:
    """Run this under the name of an actor: its lanes, now and later, say so."""
    context = contextvars.copy_context()
    kind = actor.partition("/")[0]
    context.run(_hello.set, m.Hello(actor=actor, kind=kind, node=node, pid=os.getpid(), protocol=m.PROTOCOL))

    async def run() -> Any:
        return await what()

    return await asyncio.get_running_loop().create_task(run(), context=context)


class Follower:
    """A Node's or Gateway's lane to its Controller: the image it follows, and requests."""

    def __init__(self, host: Host, kind: str) -> None:
        self.host = host
        self.kind = kind
        self.image = MetadataImage()
        self.applied = 0
        self.snapshots = 0
        self.leader = -1
        self.lane: Lane | None = None

    async def connect(self) -> Follower:
        async def open_it() -> Lane:
            return await dial(
                asyncio.get_running_loop(),
                socket_path(self.host.spec.run_dir, "controller"),
                on_message=self._on_message,
            )

        self.lane = await as_actor(f"{self.kind}/{self.host.node}", self.host.node, open_it)
        return self

    def subscribe(self) -> None:
        assert self.lane is not None
        self.lane.call(m.Subscribe(from_offset=self.applied), on_reply=self._on_reply, timeout_s=20.0)

    async def ask(self, message: m.Message, seconds: float = 15.0) -> Any:
        assert self.lane is not None
        return await self.lane.request(message, timeout_s=seconds)

    def _on_reply(self, reply: m.AnyMessage | LaneError) -> None:
        if isinstance(reply, m.Committed):
            self._apply(reply)

    def _on_message(self, lane: Lane, request: int, message: m.AnyMessage, frame: Frame) -> None:
        if isinstance(message, m.Committed):
            self._apply(message)

    def _apply(self, message: m.Committed) -> None:
        if message.snapshot:
            self.snapshots += 1
            assert message.next_offset >= self.applied, "the past"
            self.image = self.image.build_from_snapshot(message.records)
        else:
            assert message.offset == self.applied, f"{message.offset} after {self.applied}"
            self.image.apply_all(message.records)
        self.applied = message.next_offset
        self.leader = message.leader


class Host:
    """One host: a cluster port, and a Controller that can be killed and started again."""

    def __init__(self, quorum: Quorum, node: int) -> None:
        self.quorum = quorum
        self.node = node
        self.directory = quorum.directory / str(node)
        (self.directory / "run").mkdir(parents=True)
        self.socket = socket.create_server(("127.0.0.1", 0))
        self.address: tuple[str, int] = self.socket.getsockname()[:2]
        self.shell: ControllerShell | None = None
        self.port: HostPort | None = None
        self.failed: list[BaseException] = []

    @property
    def spec(self) -> ActorSpec:
        config = Config(
            cluster=ClusterSection(
                id="a-cluster",
                secret_file=str(self.quorum.secret_file),
                voters=[
                    f"{n}@{self.quorum.hosts[n].address[0]}:{self.quorum.hosts[n].address[1]}"
                    for n in self.quorum.voters
                ],
            ),
            controller=ControllerSection(election_ms=ELECTION_MS, session_ms=60_000),
            storage=StorageSection(metadata_snapshot_bytes=self.quorum.snapshot_bytes),
        )
        return ActorSpec(
            actor=f"controller/{self.node}",
            kind="controller",
            node=self.node,
            incarnation=1,
            data_dir=str(self.directory),
            config=config.encode(),
        )

    async def start(self) -> None:
        async def start_it() -> ControllerShell:
            loop = asyncio.get_running_loop()
            if self.port is None:
                self.port = HostPort(loop, [self.socket.dup()], self.spec.run_dir, SECRET)
            shell = ControllerShell(self.spec, System(loop, Config.decode(self.spec.config)))
            await shell.start()
            return shell

        self.shell = await as_actor(f"controller/{self.node}", self.node, start_it)

    def kill(self) -> None:
        """As by SIGKILL: nothing is said, nothing is finished."""
        shell = self.shell
        assert shell is not None
        self.shell = None
        shell._process_events = lambda: None  # type: ignore[method-assign]
        # A turn that the loop has been given already finds nothing to do.
        shell._next_event = lambda: None  # type: ignore[method-assign]
        assert shell.listener is not None
        # The sockets' names stay, as nobody removes them.
        with (
            mock.patch.object(acceptor, "unlink_own_unix_socket"),
            mock.patch.object(handover, "unlink_own_unix_socket"),
        ):
            shell.listener.close()
        shell.peers.close()
        shell.stopping = True
        shell.observer.start_or_stop_following(False)
        shell.observer.start_or_stop_following = lambda _: None  # type: ignore[method-assign]
        shell._alarm.cancel()
        history = shell._history
        assert history is not None
        for component in (shell, shell.probe, history):
            component.cancel_tasks()
        # A thread cannot be killed. The files are the test's, or the next Controller's, once it has returned.
        history._thread.shutdown(wait=True, cancel_futures=True)
        if shell.storage is not None:
            shell.storage.close(clean=False)

    def isolate(self) -> None:
        """Cut off from all others: its cluster port accepts nobody, and its lanes are broken."""
        assert self.port is not None and self.shell is not None
        self.port.close()
        self.port = None
        shell = self.shell
        shell.peers.close()
        assert shell.listener is not None
        for lane in list(shell.listener.lanes):
            if lane.peer is not None and lane.peer.kind == "controller":
                lane.close("cut")

    async def follow(self, kind: str = "node") -> Follower:
        follower = await Follower(self, kind).connect()
        follower.subscribe()
        return follower

    async def register(self, follower: Follower, boot_id: str = "") -> m.NodeRegistered:
        answer = await follower.ask(
            m.RegisterNode(
                node=self.node,
                incarnation="i",
                directory_id=f"{self.node:032x}",
                host="127.0.0.1",
                port=9092,
                cluster_host=self.address[0],
                cluster_port=self.address[1],
                features=SUPPORTED,
                boot_id=boot_id,
            )
        )
        assert isinstance(answer, m.NodeRegistered)
        return answer


class Quorum:
    """``voters`` of ``hosts``; the others observe."""

    def __init__(self, directory: Path, voters: int, hosts: int, snapshot_bytes: int) -> None:
        self.directory = directory
        self.snapshot_bytes = snapshot_bytes
        self.secret_file = directory / "secret"
        self.secret_file.write_bytes(SECRET)
        self.secret_file.chmod(0o600)
        self.voters = tuple(range(1, voters + 1))
        self.hosts: dict[int, Host] = {}
        for node in range(1, hosts + 1):
            self.hosts[node] = Host(self, node)

    @property
    def running(self) -> list[Host]:
        return [host for host in self.hosts.values() if host.shell is not None]

    def leading(self) -> Host | None:
        """The host that decides, if the others agree."""
        leaders = [host for host in self.running if host.shell is not None and host.shell.member.is_active_controller]
        return leaders[0] if len(leaders) == 1 else None

    async def leader(self) -> Host:
        found: Host = await until(self.leading, what="a leader")
        return found

    def others(self, host: Host) -> list[Host]:
        return [other for other in self.hosts.values() if other is not host]


@asynccontextmanager
async def quorum(
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    voters: int = 3,
    hosts: int = 0,
    snapshot_bytes: int = 4_194_304,
) -> AsyncIterator[Quorum]:
    """All hosts started; whatever fails in a callback fails the test."""
    monkeypatch.setattr(lanes, "current_actor_hello", _hello.get)
    failures: list[dict[str, Any]] = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: failures.append(context))
    world = Quorum(directory, voters, hosts or voters, snapshot_bytes)
    try:
        await asyncio.gather(*(host.start() for host in world.hosts.values()))
        yield world
        for failure in failures:
            raise failure.get("exception") or AssertionError(failure["message"])
    finally:
        for host in world.hosts.values():
            if host.shell is not None:
                host.kill()
            if host.port is not None:
                host.port.close()
            host.socket.close()


def run(test: Callable[[], Awaitable[None]]) -> None:
    waiting_clock.run(test(), 60)


async def ids(follower: Follower) -> int:
    """The cheapest request that commits something; the first of the ids it got."""
    answer = await follower.ask(m.AllocateProducerIds(node=follower.host.node))
    assert isinstance(answer, m.ProducerIdsAllocated)
    return answer.first


async def ids_in_the_end(follower: Follower) -> int:
    """As whoever may ask twice: one that may have been with the leader that died is asked again."""
    while True:
        try:
            return await ids(follower)
        except RefusedError as refused:
            if refused.code != Code.REQUEST_TIMED_OUT:
                raise


async def change(follower: Follower, wish: m.ChangeVoters) -> None:
    """As an admin who is not told whether it was done, and asks again until it was."""
    while True:
        try:
            await follower.ask(wish)
            return
        except RefusedError as refused:
            if refused.code in (DuplicateVoterError.code, VoterNotFoundError.code):
                return

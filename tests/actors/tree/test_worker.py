"""What a worker tells Node, and what it does with an actor that does not end at once."""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar, NoReturn

import pytest

from logeion.actors.lanes.lane import RefusedError
from logeion.actors.messages import ActorExited, ActorsListed, Message, MoveLeader, StartActor, StopActor
from logeion.actors.messages.exit_codes import EXIT_LOST
from logeion.actors.runtime import resident as module
from logeion.actors.runtime.companion import CompanionShell
from logeion.actors.runtime.shell import Shell, load_shell_class
from logeion.actors.runtime.specs import ActorSpec
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.tree.worker import WorkerShell
from tests.actors.specs import follower_spec


class Alive(System):
    """The system of a process that must not end."""

    def set_process_title(self, title: str) -> None:
        pass

    def exit(self, status: int) -> NoReturn:
        raise AssertionError(f"the worker ends with status {status}")


def worker_in(folder: Path) -> WorkerShell:
    loop = asyncio.get_running_loop()
    spec = ActorSpec(
        actor="worker/1.1", kind="worker", node=1, incarnation=1, data_dir=str(folder), config=Config().encode()
    )
    return WorkerShell(spec, Alive(loop), lambda message: None)


def start(worker: WorkerShell, incarnation: int) -> str:
    """Have an actor started, as Node does."""
    actor = f"partition/orders-{incarnation}"
    spec = ActorSpec(actor=actor, kind="partition", node=1, incarnation=0, data_dir=worker.spec.data_dir, config=b"")
    worker.dispatch(None, 0, StartActor(actor=actor, kind="partition", incarnation=incarnation, spec=spec.encode()))
    return actor


@pytest.mark.anyio
async def test_a_new_node_hears_which_incarnations_were_used(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Quiet(Shell):
        tells_node = False

    class NodeLane:
        said: ClassVar[list[Any]] = []

        def tell(self, message: Message) -> None:
            self.said.append(message)

    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Quiet)
    worker = worker_in(tmp_path)
    for incarnation in (7, 5):
        worker.dispatch(None, 0, StopActor(actor=start(worker, incarnation), incarnation=incarnation, force=True))
    assert not worker.residents
    worker.node_lane = NodeLane()  # type: ignore[assignment]
    worker.on_node_lane()
    assert NodeLane.said == [ActorsListed(actors=[], highest=7)]


@pytest.mark.anyio
async def test_a_long_recovery_ends_no_worker_and_keeps_none_from_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, may_end = asyncio.Event(), threading.Event()

    class Recovering(Shell):
        tells_node = False

        async def start(self) -> None:
            begun.set()
            await self.loop.run_in_executor(self.system.create_executor(1, "recovery"), may_end.wait, 10)

    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Recovering)
    monkeypatch.setattr(module, "HUNG_S", 0.0)
    loop = asyncio.get_running_loop()
    failures: list[object] = []
    loop.set_exception_handler(lambda _, context: failures.append(context))
    worker = worker_in(tmp_path)
    actor = start(worker, 2)
    await begun.wait()
    worker.dispatch(None, 0, StopActor(actor=actor, incarnation=2, force=True))
    looked = asyncio.Event()
    loop.call_later(0.001, looked.set)  # after the worker has looked whether a thread hangs
    await looked.wait()
    assert list(worker.residents) == [actor] and not failures
    async with asyncio.timeout(5):
        await worker.stop()
    may_end.set()


@pytest.mark.anyio
async def test_the_followers_of_a_worker_share_one_finder(tmp_path, monkeypatch):
    finders = asyncio.Queue()

    class Follower(load_shell_class("replica")):
        tells_node = False

        async def start(self):
            finders.put_nowait(self.finder)

    monkeypatch.setattr("logeion.actors.tree.worker.ReplicaShell", Follower)
    worker = worker_in(tmp_path)
    for partition in (0, 1):
        worker.make_resident(follower_spec(tmp_path, partition))
    assert await finders.get() is await finders.get() is not None


@pytest.mark.anyio
async def test_a_planned_stop_makes_no_start_a_failure(tmp_path, monkeypatch, caplog):
    class Overtaken(CompanionShell):
        tells_node = False

        async def start(self):
            raise RefusedError(6, "this leader has resigned")

    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Overtaken)
    worker, said = worker_in(tmp_path), asyncio.Queue()
    worker.node_lane = SimpleNamespace(
        tell=lambda message: isinstance(message, ActorExited) and said.put_nowait(message.status)
    )
    start(worker, 1)
    assert await said.get() == EXIT_LOST
    await worker.stop()
    start(worker, 2)
    assert await said.get() == 0
    assert {record.levelname for record in caplog.records} <= {"DEBUG", "INFO"}


@pytest.mark.anyio
async def test_only_the_incarnation_that_node_names_moves(tmp_path, monkeypatch):
    serving, moved = asyncio.Event(), asyncio.Queue()

    class Leader(Shell):
        tells_node = False

        async def start(self):
            serving.set()

        def move_to_other_worker(self):
            moved.put_nowait(self.spec.incarnation)

    monkeypatch.setattr("logeion.actors.tree.worker.load_shell_class", lambda kind: Leader)
    worker = worker_in(tmp_path)
    first, second = start(worker, 1), start(worker, 2)
    await serving.wait()
    for actor in (first, second):
        worker.dispatch(None, 0, MoveLeader(actor=actor, incarnation=2))
    assert await moved.get() == 2 and moved.empty()
    await worker.stop()

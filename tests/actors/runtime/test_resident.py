"""An actor inside a worker: what it does is its own business, and so is its end."""

from __future__ import annotations

import asyncio
import errno
import gc
import logging
import os
import socket
import threading
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from logeion.actors.lanes.lane import dial, set_process_hello, socket_path
from logeion.actors.lanes.lane_table import LaneTable
from logeion.actors.lanes.stream import Frame
from logeion.actors.messages import Hello
from logeion.actors.messages.exit_codes import EXIT_CRASH, EXIT_STORAGE
from logeion.actors.runtime import resident as resident_module
from logeion.actors.runtime.files.own_files import OwnFiles
from logeion.actors.runtime.loop.pacer import Pacer
from logeion.actors.runtime.loop.shared_threads import SharedThreads
from logeion.actors.runtime.output.log_format import make_formatter
from logeion.actors.runtime.resident import KILLED, Resident
from logeion.actors.runtime.shell import Shell
from logeion.actors.runtime.system import System
from logeion.actors.storage.shared_syncs import SharedSyncs
from logeion.actors.storage.shell import LogShell
from logeion.actors.storage.syncer import LogSyncer
from logeion.log.formats.names import RECOVERY_POINT
from logeion.log.log import Log
from logeion.log.restart.opening import read_topic_id
from logeion.wire.errors import StorageError
from tests.actors.specs import leader_spec
from tests.harness import async_polling
from tests.harness.worker_parts import shared_of
from tests.log.world import append, open_log


class Quiet(Shell):
    """It has no Node, and serves at once."""

    tells_node = False


class House:
    """A worker's loop with actors, and the order in which they ended."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.loop = asyncio.get_running_loop()
        self.pacer = Pacer(self.loop, lambda most, name: self.pool)
        self.pool = ThreadPoolExecutor(4)
        self.lane_table = LaneTable(self.loop, socket_path(folder / "run", "house"))
        self.ended: list[tuple[str, int]] = []
        self.hung: list[str] = []
        self.changed = asyncio.Event()

    def start(self, name: str, shell: type[Shell], partition: int = 0, **more: Any) -> Resident:
        return Resident(
            leader_spec(self.folder, name, partition, **more),
            shell,
            process=asyncio.get_running_loop(),
            pool=self.pool,
            pacer=self.pacer,
            lane_table=self.lane_table,
            on_end=self._ended,
            on_hung=lambda resident: self.hung.append(resident.spec.actor),
        )

    def _ended(self, resident: Resident, status: int) -> None:
        self.ended.append((resident.spec.actor, status))
        self.changed.set()

    until = staticmethod(partial(async_polling.until, seconds=60))


@pytest.fixture
async def house(tmp_path: Path) -> AsyncIterator[House]:
    (tmp_path / "run").mkdir()
    found = House(tmp_path)
    yield found
    found.pool.shutdown()
    found.lane_table.close()


@pytest.mark.anyio
async def test_what_an_actor_raises_ends_it_alone(house: House) -> None:
    beats: list[str] = []

    class Beating(Quiet):
        async def start(self) -> None:
            self.beat()

        def beat(self) -> None:
            beats.append(self.spec.actor)
            self.loop.call_later(0.001, self.beat)

    class Failing(Beating):
        def beat(self) -> None:
            if beats.count(self.spec.actor) == 3:
                raise ValueError("a bug")
            super().beat()

    class Leaving(Beating):
        async def start(self) -> None:
            await asyncio.sleep(0)
            self.system.exit(EXIT_STORAGE)

    steady, _, _ = house.start("steady", Beating), house.start("failing", Failing), house.start("leaving", Leaving)
    await house.until(lambda: len(house.ended) == 2)
    assert dict(house.ended) == {"partition/failing": EXIT_CRASH, "partition/leaving": EXIT_STORAGE}
    before = beats.count("partition/steady")
    await house.until(lambda: beats.count("partition/steady") > before + 3)
    assert beats.count("partition/failing") == 3
    steady.stop()
    await house.until(lambda: len(house.ended) == 3)
    assert house.ended[2] == ("partition/steady", 0)


@pytest.mark.anyio
@pytest.mark.parametrize("how", ["cancels", "crashes", "crashes while paused"])
async def test_a_refused_connection_that_its_actor_has_given_up_does_not_end_the_worker(house: House, how: str) -> None:
    # A worker ends at anything that reaches this handler.
    reported: list[dict[str, Any]] = []
    house.loop.set_exception_handler(lambda loop, context: reported.append(context))
    refused: list[OSError] = []

    async def connect(resident: Resident, address: tuple[str, int]) -> None:
        with socket.socket() as sock:
            sock.setblocking(False)
            try:
                await resident.loop.sock_connect(sock, address)
            except ConnectionRefusedError as error:
                refused.append(error)

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        closed_at = closed.getsockname()
    # The actor gives up in each turn of the loop, from the call until after the refusal.
    for turns in range(1, 16):
        resident = house.start(f"dialling{turns}", Quiet)
        await house.until(lambda resident=resident: resident.has_served)
        task = resident.shell.spawn(connect(resident, closed_at))
        await asyncio.sleep(0)
        if how == "crashes while paused":
            resident.loop.pause()
        for _ in range(turns - 1):
            await asyncio.sleep(0)
        if how == "cancels":
            task.cancel()
            await house.until(task.done)
        resident.kill()
    await house.until(lambda: len(house.ended) == 15)
    del resident, task
    gc.collect()
    assert reported == [] and {status for _, status in house.ended} == {KILLED}
    assert bool(refused) == (how != "crashes while paused")


@pytest.mark.anyio
async def test_files_stay_open_until_the_last_thread_has_returned(
    house: House, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(resident_module, "HUNG_S", 0.01)
    may_go_on, begun = threading.Event(), threading.Event()
    opened: list[int] = []

    class Syncing(Quiet):
        async def start(self) -> None:
            opened.append(self.system.files.open(str(house.folder / "log"), os.O_RDWR | os.O_CREAT))
            threads = self.system.create_executor(1, "sync")
            threads.submit(lambda: (begun.set(), may_go_on.wait(10)))
            threads.submit(opened.append, -1)  # has not begun when the actor ends, and never will

    resident = house.start("syncing", Syncing)
    await house.until(begun.is_set)
    looks = ["RD", "RD", "RS"]
    monkeypatch.setattr(resident.system, "process_activity", lambda pid: (looks.pop(0), 0))
    resident.kill()
    await house.until(lambda: house.hung)
    assert looks == [], "a thread that waits for the disk does not hang"
    assert house.ended == []
    os.fstat(opened[0])  # its number can be nobody else's
    may_go_on.set()
    await house.until(lambda: house.ended)
    assert house.ended == [("partition/syncing", KILLED)] and len(opened) == 1
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(opened[0])


@pytest.mark.anyio
async def test_a_crash_closes_its_lanes_and_none_of_its_code_hears_of_that(house: House) -> None:
    heard: list[str] = []

    class Serving(Quiet):
        async def start(self) -> None:
            def on_lane(lane: object) -> None:
                lane.on_closed = lambda *_: heard.append("the crashed actor")  # type: ignore[attr-defined]

            self.system.listen(socket_path(self.spec.run_dir, self.spec.actor.partition("/")[2]), on_lane)

    residents = [house.start(name, Serving) for name in ("one", "other")]
    set_process_hello(Hello(actor="test", kind="test", node=1, pid=os.getpid()))
    loop = asyncio.get_running_loop()
    lanes = []
    for name in ("one", "other"):
        path = socket_path(house.folder / "run", name)
        await house.until(path.exists)
        lanes.append(await dial(loop, path, on_closed=lambda lane, _: heard.append(lane.peer.actor)))
    assert [lane.peer.actor for lane in lanes if lane.peer is not None] == ["partition/one", "partition/other"]
    residents[0].kill()
    await house.until(lambda: heard)
    assert heard == ["partition/one"] and not lanes[1].closed
    residents[1].kill()
    await house.until(lambda: len(house.ended) == 2)


@pytest.mark.anyio
async def test_a_paused_actor_does_nothing_until_it_may_go_on(house: House) -> None:
    numbers: list[int] = []

    passed = asyncio.Event()

    class Counting(Quiet):
        async def start(self) -> None:
            resident.loop.pause()
            for number in range(3):
                self.loop.call_later(number / 1000, numbers.append, number)
            resident.loop.process.call_later(0.01, passed.set)

    resident = house.start("counting", Counting)
    await passed.wait()
    assert numbers == []
    resident.loop.resume()
    await house.until(lambda: len(numbers) == 3)
    assert numbers == [0, 1, 2]
    resident.kill()


@pytest.mark.anyio
async def test_what_is_said_to_a_paused_actor_reaches_it_unchanged_and_in_order(house: House) -> None:
    resident = house.start("listening", Quiet)
    heard: list[bytes] = []

    def hear(frame: Frame) -> None:
        heard.append(bytes(frame.view))

    scratch = bytearray(b"first")
    resident.loop.pause()
    resident.loop.enter(hear, Frame(memoryview(scratch), None))
    scratch[:] = b"other"
    resident.loop.resume()
    resident.loop.enter(hear, Frame(memoryview(scratch), None))
    assert heard == [b"first", b"other"]
    resident.kill()


def test_a_share_of_threads_that_shuts_down_cancels_the_calls_that_wait() -> None:
    share = SharedThreads(Mock(), 1)
    waiting = share.submit(print)
    share.shutdown(wait=False, cancel_futures=True)
    assert waiting.cancelled()


@pytest.mark.anyio
async def test_a_callback_that_is_cancelled_ends_its_actor_alone(house: House) -> None:
    class Cancelled(Quiet):
        async def start(self) -> None:
            future = self.loop.create_future()
            future.add_done_callback(lambda _: future.result())
            future.cancel()

    house.start("cancelled", Cancelled)
    await house.until(lambda: house.ended)
    assert house.ended == [("partition/cancelled", EXIT_CRASH)]


@pytest.mark.anyio
async def test_nothing_is_done_after_a_sync_that_ends_the_actor(house: House) -> None:
    done: list[str] = []

    class Failing(OwnFiles):
        def fdatasync(self, fd: int) -> None:
            raise OSError(errno.EIO, "the disk is broken")

    class Writing(Quiet):
        async def start(self) -> None:
            log = open_log(Failing(), house.folder / "orders-0")
            log.become_leader(0)
            syncs = SharedSyncs(System(house.loop), others_busy=lambda: False)
            syncer = LogSyncer(log, self.system, done=print, fatal=self._fatal, syncs=syncs)
            append(log, b"v")
            syncer.sync(1, 1)
            done.append("something else")

        def _fatal(self, error: StorageError) -> None:
            self.system.exit(EXIT_STORAGE)

    house.start("writing", Writing)
    await house.until(lambda: house.ended)
    assert house.ended == [("partition/writing", EXIT_STORAGE)] and not done


@pytest.mark.anyio
async def test_a_socket_may_get_the_number_of_one_that_an_ended_actor_was_reading(house: House) -> None:
    gc.collect()  # or a socket of an earlier test may free a lower number meanwhile
    numbers: list[int] = []

    class Dialling(Quiet):
        async def start(self) -> None:
            sock, self.peer = socket.socketpair()
            sock.setblocking(False)
            self.loop.call_later(0.001, numbers.append, sock.fileno())
            with sock:
                await self.loop.sock_recv(sock, 1)

    resident = house.start("dialling", Dialling)
    await house.until(lambda: numbers)
    resident.kill()
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert ours.fileno() == numbers[0]
        heard = asyncio.Event()
        house.loop.add_reader(ours, heard.set)
        theirs.send(b"x")
        async with asyncio.timeout(60):
            await heard.wait()
        house.loop.remove_reader(ours)


@pytest.mark.anyio
async def test_the_check_of_a_large_log_does_not_hold_up_the_neighbours(house: House) -> None:
    folder = house.folder / "orders-0"
    log = open_log(None, folder)
    append(log, b"v")
    log.close(clean=False)
    (folder / RECOVERY_POINT).unlink()  # Logeion has never opened it
    neighbour, found = threading.Event(), []

    class Checking(LogShell[Any]):
        tells_node = False

        def open_log(self) -> Log:
            assert neighbour.wait(5), "the neighbour waits for the log"
            return open_log(self.system.files, folder)

        async def start(self) -> None:
            house.loop.call_soon(neighbour.set)
            await self.open_and_serve(lambda log: found.append(log.end_offset))
            self.system.exit(0)

    shell = partial(Checking, shared=shared_of(System(house.loop)))
    house.start("orders-0", shell, topic_id=read_topic_id(log.store.files, str(folder)))
    await house.until(lambda: house.ended)
    assert found == [1]


@pytest.mark.anyio
async def test_log_lines_name_the_actor_whose_code_runs(house: House) -> None:
    lines: list[str] = []
    record = logging.LogRecord("test", logging.INFO, __file__, 1, "it happened", None, None)

    class Speaking(Quiet):
        async def start(self) -> None:
            lines.append(make_formatter("text", "worker/1.1").format(record))

    resident = house.start("speaking", Speaking)
    await house.until(lambda: lines)
    assert lines[0].endswith("partition/speaking it happened")
    assert make_formatter("text", "worker/1.1").format(record).endswith("worker/1.1 it happened")
    resident.kill()

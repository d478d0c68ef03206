"""A leader in a worker opens its log when somebody first needs it, and nobody notices the difference."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from logeion.actors import messages as m
from logeion.actors.lanes.lane import Lane, dial, set_process_hello, socket_path
from logeion.actors.messages.exit_codes import EXIT_MOVED, EXIT_STORAGE
from logeion.actors.partition import moving
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.runtime.specs import LeaderSpec
from logeion.actors.runtime.system import System
from logeion.actors.settings.config import Config
from logeion.actors.storage import commits, openings
from logeion.actors.storage.openings import Openings
from logeion.log.disk.store import DamageError
from logeion.log.formats import names
from logeion.log.formats.checkpoints import State
from tests.actors.partition.test_leader import batch
from tests.harness.async_polling import until
from tests.harness.error_codes import Code
from tests.harness.worker_parts import shared_of

TOPIC = "a" * 32


@pytest.fixture(autouse=True)
def no_quiet_moment(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pause of the process must not open a log that a test expects to be closed."""
    monkeypatch.setattr(openings, "UNUSED_S", 3_600.0)


class Ended(Exception):
    """The actor has ended."""


class OwnSystem(System):
    """The exit of the actor is not that of the test."""

    statuses: list[int]

    def exit(self, status: int) -> Any:
        self.statuses.append(status)
        raise Ended(status)


class Leader(PartitionShell):
    def log_error_and_exit(self, error: BaseException, *, starting: bool = False) -> Any:
        assert isinstance(error, Ended), error


def slice(*replicas: int) -> m.Slice:
    return m.Slice(
        topic_id=TOPIC,
        partition=0,
        leader=1,
        leader_epoch=3,
        partition_epoch=1,
        replicas=list(replicas),
        isr=[1],
        broker_epoch=1,
        journal=True,
    )


class World:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.loop = asyncio.get_running_loop()
        self.openings = Openings(self.loop, lambda: False)
        (folder / "run").mkdir()

    @property
    def directory(self) -> Path:
        return self.folder / "orders-0"

    async def leader(self, *, topic: str = "orders", replicas: tuple[int, ...] = (1,), moved: bool = False) -> Leader:
        spec = LeaderSpec(
            actor=f"partition/{topic}-0",
            kind="partition",
            node=1,
            incarnation=1,
            data_dir=str(self.folder),
            config=Config().encode(),
            topic=topic,
            topic_id=TOPIC,
            partition=0,
            epoch=3,
            slice=slice(*replicas),
            moved=moved,
        )
        set_process_hello(spec.build_hello())
        system = OwnSystem(self.loop, Config())
        system.statuses = []
        leader = Leader(spec, system, shared_of(system), self.openings)
        await leader.start()
        return leader

    async def lane(self) -> Lane:
        return await dial(self.loop, socket_path(self.folder / "run", f"partition-{TOPIC}-0"))


def in_world(folder: Path, body: Callable[[World], Awaitable[None]]) -> None:
    async def run() -> None:
        await asyncio.wait_for(body(World(folder)), 200)

    asyncio.run(run())


def test_the_first_message_opens_the_log_and_all_are_answered_in_order(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        leader = await world.leader()
        lanes = [await world.lane() for _ in range(2)]
        assert leader.serving is None and not world.directory.exists()
        append = m.Append(epoch=3, acks=-1, timeout_ms=60_000)
        asked = [lanes[0].request(append, [batch(b"x", b"y")], timeout_s=60) for _ in range(4)]
        first, *others = await asyncio.gather(*asked, lanes[1].request(m.Watch(epoch=3, offset=-1), timeout_s=60))
        assert isinstance(first, m.Appended)
        assert [answer.base_offset for answer in (first, *others[:-1])] == [0, 2, 4, 6]  # type: ignore[union-attr]
        assert leader.serving is not None and leader.serving.log.leader_epoch_cache.latest_epoch == 3
        await leader.stop()

    in_world(tmp_path, body)


async def fill_journal(leader: Leader, lane: Lane) -> None:
    """Append until only the journal has synced the last batch."""
    for _ in range(200):
        await lane.request(m.Append(epoch=3, acks=-1, timeout_ms=60_000), [batch(b"x")], timeout_s=60)
        if leader.serving.log.durability.stored_end < leader.serving.log.synced_end_offset:
            return
    pytest.fail("the log does not join the journal")


def test_a_leader_whose_move_is_called_off_joins_the_journal_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(moving, "SETTLE_S", 0.0)

    async def body(world: World) -> None:
        leader, lane = await world.leader(), await world.lane()
        await fill_journal(leader, lane)
        leader.move_to_other_worker()
        await until(lambda: not list(world.directory.glob("*.journal")))
        await fill_journal(leader, lane)
        assert leader.system.statuses == []
        await leader.stop()

    in_world(tmp_path, body)


def test_a_leader_moves_without_its_journal_and_the_next_one_opens_and_syncs_unasked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(moving, "SETTLE_S", 60.0)  # a slow disk must not call the move off

    async def body(world: World) -> None:
        leader, lane = await world.leader(), await world.lane()
        await fill_journal(leader, lane)
        leader.move_to_other_worker()
        await until(lambda: leader.system.statuses == [EXIT_MOVED] and not list(world.directory.glob("*.journal")))
        leader.serving.close(clean=False)
        leader = await world.leader(moved=True)
        log = leader.serving.log
        assert log.synced_end_offset < log.high_watermark == log.end_offset
        await until(lambda: log.synced_end_offset == log.end_offset)
        await leader.stop()

    in_world(tmp_path, body)


def test_a_log_that_nobody_needs_is_opened_in_a_quiet_moment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(openings, "UNUSED_S", 0.01)

    async def body(world: World) -> None:
        leader = await world.leader()
        assert leader.serving is None
        await until(lambda: leader.serving)
        await leader.stop()

    in_world(tmp_path, body)


@pytest.mark.parametrize(("topic", "replicas"), [("orders", (1, 2)), ("__consumer_offsets", (1,))])
def test_a_log_that_followers_or_groups_need_is_open_at_the_start(
    tmp_path: Path, topic: str, replicas: tuple[int, ...]
) -> None:
    async def body(world: World) -> None:
        leader = await world.leader(topic=topic, replicas=replicas)
        assert leader.serving is not None
        await leader.stop()

    in_world(tmp_path, body)


def test_a_log_that_cannot_be_opened_ends_the_leader_with_the_status_of_a_lost_disk(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        world.directory.write_text("no directory")
        leader = await world.leader()
        told: list[m.Message] = []
        leader.node_lane = type("NodeLane", (), {"tell": lambda _self, message: told.append(message)})()
        lane = await world.lane()
        lane.call(m.Watch(epoch=3, offset=-1), on_reply=lambda reply: None, timeout_s=60)
        await until(lambda: leader.system.statuses)  # type: ignore[attr-defined]
        assert leader.system.statuses == [EXIT_STORAGE]  # type: ignore[attr-defined]
        assert [(message.state, bool(message.cause), message.code) for message in told] == [
            ("failed", True, Code.KAFKA_STORAGE_ERROR)
        ]  # type: ignore[attr-defined]

    in_world(tmp_path, body)


def test_a_leader_that_is_stopped_before_anybody_needs_it_leaves_the_log_alone(tmp_path: Path) -> None:
    async def body(world: World) -> None:
        leader = await world.leader()
        await leader.stop()
        assert not world.directory.exists()
        with pytest.raises(OSError):
            await world.lane()

    in_world(tmp_path, body)


@pytest.mark.parametrize(("each_s", "turns"), [(0.0, [16, 16, 8]), (0.0021, [16] + [4] * 6), (0.1, [16] + [1] * 24)])
def test_logs_that_are_needed_together_are_opened_a_few_in_each_turn_of_the_loop(each_s, turns) -> None:
    async def run() -> None:
        loop, turn, opened = asyncio.get_running_loop(), [0], list[int]()

        def count() -> None:
            turn[0] += 1
            loop.call_soon(count)

        # Other actors take a second in each turn. That time does not count.
        timed_loop = Mock(call_soon=loop.call_soon, time=lambda: turn[0] + each_s * len(opened))
        several = Openings(timed_loop, lambda: False)
        loop.call_soon(count)
        for _ in range(40):
            several.open_soon(Mock(loop=loop, open_log_now=lambda: loop.call_soon(lambda: opened.append(turn[0]))))
        while len(opened) < 40:
            await asyncio.sleep(0)
        assert list(Counter(opened).values()) == turns

    asyncio.run(asyncio.wait_for(run(), 10))


@pytest.mark.plain_build
@pytest.mark.parametrize("end", ["move", "damage", "stop of many"])
def test_a_busy_leader_that_ends_without_closing_its_log_writes_its_watermark(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    monkeypatch.setattr(moving, "SETTLE_S", 60.0)
    monkeypatch.setattr(commits, "PERIOD_S", 3_600.0)

    async def body(world: World) -> None:
        leader, lane = await world.leader(), await world.lane()
        for _ in range(commits.BUSY_STEPS + 1):
            await lane.request(m.Append(epoch=3, acks=-1, timeout_ms=60_000), [batch(b"x")], timeout_s=60)
        log = leader.serving.log
        assert log.store.read_decoded(names.STATE, State.decode).high_watermark < log.end_offset
        if end == "move":
            leader.move_to_other_worker()
            await until(lambda: leader.system.statuses == [EXIT_MOVED])
        elif end == "damage":
            with pytest.raises(Ended):
                leader.exit_with_error(DamageError("a flipped bit", log.store.directory))
        else:
            leader.open_logs = Mock(closing_many=True)
            await leader.stop()
        assert log.store.read_decoded(names.STATE, State.decode).high_watermark == log.end_offset
        leader.serving.close(clean=False)

    in_world(tmp_path, body)

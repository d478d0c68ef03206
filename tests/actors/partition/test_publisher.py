"""Whom a leader tells its state, and when it rings the bell."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from logeion.actors.messages import Hello, Message, WatchEnded
from logeion.actors.partition.publisher import NOTICES, Publisher
from logeion.actors.settings.config import Config
from logeion.actors.settings.sections import NodeSection
from logeion.actors.storage.bell import BellReader, partition_slot
from logeion.actors.storage.leader_state import StateReader, decode_state
from logeion.log.disk.files import Files
from logeion.log.formats.names import LEADER_STATE
from tests.harness.fetch_fakes import open_below, state

pytestmark = pytest.mark.plain_build

TOPIC = "a" * 32
TWO_GATEWAYS = pytest.mark.parametrize("world", [2], indirect=True)


class Peer:
    """A lane that keeps what it is told."""

    def __init__(self, kind: str, node: int) -> None:
        self.peer = Hello(actor=kind, kind=kind, node=node, pid=1)
        self.told: list[Message] = []
        self.tell = self.told.append


class World:
    def __init__(self, folder: Path, gateways: int) -> None:
        self.files, self.folder = Files(), folder
        self.bell_reader = BellReader(Files(), folder, Random(0))
        self.bell_reader.open()
        hello = Hello(actor="partition", kind="partition", node=1, pid=1, topic_id=TOPIC, partition=0)
        system: Any = SimpleNamespace(
            files=self.files, chance=Random(1), config=Config(node=NodeSection(gateways=gateways))
        )
        self.publisher = Publisher(system, hello, str(folder), folder)
        self.publisher.publish_first_state(state(0))
        assert self.rung(), "a gateway may still watch the leader before"

    def rung(self) -> bool:
        return bool(self.bell_reader.poll_changed_slots([partition_slot(TOPIC, 0)]))

    def meet(self, kind: str = "gateway", node: int = 1) -> Any:
        lane: Any = Peer(kind, node)
        self.publisher.on_lane_opened(lane)
        return lane

    def watcher(self) -> Any:
        lane = self.meet()
        self.publisher.add_watcher(lane)
        return lane

    def file(self) -> tuple[int, bool]:
        """The high watermark in the state file, and whether it is marked as outdated."""
        reader = StateReader()
        reader.open(Files(), str(self.folder))
        try:
            return reader.read().high_watermark, reader.is_marked_outdated
        finally:
            reader.close()

    def rings_for(self, end: int) -> bool:
        self.rung()
        self.publisher.publish_log_state(state(end))
        return self.rung()


@pytest.fixture
def world(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[World]:
    world = World(tmp_path, getattr(request, "param", 1))
    yield world
    world.publisher.close()
    world.bell_reader.close()
    assert not open_below(tmp_path)


def test_without_a_watcher_only_the_file_is_written(world: World, tmp_path: Path) -> None:
    lanes = [world.meet(), world.meet()]
    assert not world.rings_for(1) and not any(lane.told for lane in lanes)
    assert decode_state((tmp_path / LEADER_STATE).read_bytes()) == state(1)


def test_the_only_gateway_needs_no_bell_whatever_followers_there_are(world: World) -> None:
    gateway, follower = world.watcher(), world.meet("replica", 2)
    assert not world.rings_for(1) and (gateway.told, follower.told) == ([state(1)], [])


@TWO_GATEWAYS
def test_one_of_several_gateways_is_rung_for_although_no_other_has_a_lane(world: World) -> None:
    world.watcher()
    assert world.rings_for(1) and world.rings_for(2)


@pytest.mark.parametrize(("kind", "node"), [("gateway", 2), ("coordinator", 1)])
def test_the_bell_rings_as_long_as_another_lane_can_carry_answers(world: World, kind: str, node: int) -> None:
    world.watcher()
    other = world.meet(kind, node)
    assert world.rung(), "a notice may be on its way"
    assert world.rings_for(1) and not other.told
    world.publisher.on_lane_closed(other)
    assert not world.rings_for(2)


def test_a_watch_ends_at_its_limit_of_notices(world: World) -> None:
    gateway = world.watcher()
    for end in range(1, NOTICES + 3):
        world.publisher.publish_log_state(state(end))
    assert gateway.told == [*map(state, range(1, NOTICES + 1)), WatchEnded()]
    assert not world.rings_for(NOTICES + 3)


@pytest.mark.parametrize("lane_closes", [False, True])
def test_the_bell_rings_for_the_first_state_that_a_watcher_misses(world: World, lane_closes: bool) -> None:
    gateway = world.watcher()
    assert not any(world.rings_for(end) for end in range(1, NOTICES + 1))
    if lane_closes:
        world.publisher.on_lane_closed(gateway)
    assert world.rings_for(NOTICES + 1) and state(NOTICES + 1) not in gateway.told


def test_a_lane_that_opens_after_a_watchers_has_closed_is_rung_for(world: World) -> None:
    """The last notice may be lost, and the new lane may be told that its batch is a duplicate."""
    gateway = world.watcher()
    assert not world.rings_for(1)
    world.publisher.on_lane_closed(gateway)
    world.meet(node=2)
    assert world.rung()


@TWO_GATEWAYS
def test_a_leader_rings_although_its_process_has_no_descriptor_to_spare(world: World, tmp_path: Path) -> None:
    world.watcher()
    most = open_below(tmp_path)

    def scarce(path: str, flags: int) -> int:
        if open_below(tmp_path) >= most:
            raise OSError(errno.EMFILE, "too many open files")
        return Files().open(path, flags)

    with mock.patch.object(world.files, "open", scarce):
        assert world.rings_for(1) and world.rings_for(2)
    assert decode_state((tmp_path / LEADER_STATE).read_bytes()) == state(2)


@TWO_GATEWAYS
def test_each_gateway_of_the_host_is_told_once_if_the_file_cannot_be_written(world: World) -> None:
    lanes = [world.watcher(), world.meet(), world.meet(node=2)]
    with mock.patch.object(world.files, "pwritev", side_effect=OSError(errno.ENOSPC, "full")):
        assert world.rings_for(1)
    assert [lane.told for lane in lanes] == [[state(1)], [state(1)], []]


# The deferred file


def test_a_busy_leader_with_one_lane_marks_its_file_once_and_goes_on_with_its_notices(world: World) -> None:
    gateway = world.watcher()
    world.meet("replica", 2)
    for end in (1, 2, 3):
        world.publisher.publish_log_state(state(end), busy=True)
        assert world.file() == (1, True) and not world.publisher.can_skip_publish
    assert gateway.told == [state(1), state(2), state(3)] and not world.rung()
    world.publisher.write_deferred_state(state(3))
    assert world.file() == (3, False) and world.rung() and len(gateway.told) == 3


@pytest.mark.parametrize(
    ("world", "lanes"),
    [(2, [("gateway", 1)]), (1, [("gateway", 1), ("queue", 1)]), (1, [("gateway", 2)]), (1, [("queue", 1)]), (1, [])],
    indirect=["world"],
)
def test_no_file_is_deferred_unless_the_only_gateway_has_the_only_lane(world: World, lanes: list[Any]) -> None:
    for lane in lanes:
        world.meet(*lane)
    for end in (1, 2):
        world.publisher.publish_log_state(state(end), busy=True)
        assert world.file() == (end, False)


@pytest.mark.parametrize("lane_closes", [False, True])
def test_the_bell_rings_for_the_first_missed_state_also_after_the_file_has_caught_up(
    world: World, lane_closes: bool
) -> None:
    """The gateway finds in the file the state that it has, and so goes on trusting its watch."""
    gateway = world.watcher()
    for end in range(1, NOTICES + 1):
        world.publisher.publish_log_state(state(end), busy=True)
    if lane_closes:
        world.publisher.on_lane_closed(gateway)
    world.meet(node=2)
    world.publisher.write_deferred_state(state(NOTICES))
    assert world.rings_for(NOTICES + 1)


def test_the_gateway_is_told_if_the_deferred_file_cannot_be_written(world: World, tmp_path: Path) -> None:
    gateway = world.meet()
    world.publisher.publish_log_state(state(1), busy=True)
    assert world.publisher.can_skip_publish
    with mock.patch.object(world.files, "pwritev", side_effect=OSError(errno.ENOSPC, "full")):
        world.publisher.write_deferred_state(state(2))
    assert gateway.told == [state(2)] and world.rung() and not (tmp_path / LEADER_STATE).read_bytes()
    assert not world.publisher.deferred

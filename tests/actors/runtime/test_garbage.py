"""The memory of ended actors is freed."""

import asyncio
import gc
import re
import weakref
from unittest.mock import Mock

import msgspec
import pytest

from logeion.actors.kinds import KINDS
from logeion.actors.lanes.lane import dial, introduce, socket_path
from logeion.actors.messages import Hello, leader_socket
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.runtime import garbage
from logeion.actors.runtime.garbage import BLOCKS_MIN, GarbageCollector, note_ended
from logeion.actors.runtime.shell import shell_class
from tests.actors.partition.test_leader import TOPIC, append, batch
from tests.actors.runtime.test_resident import House


class Cycle:
    def __init__(self):
        self.parts = [[self] for _ in range(2 * BLOCKS_MIN)]


@pytest.fixture(autouse=True)
def settings_of_the_collector_stay():
    thresholds, callbacks = gc.get_threshold(), list(gc.callbacks)
    yield
    gc.callbacks[:] = callbacks
    gc.set_threshold(*thresholds)


def started(serving=None):
    """A collector's loop, whose clock stands, and its look."""
    loop = Mock(time=Mock(return_value=0.0))
    gc.collect()
    GarbageCollector(loop, serving)
    return loop, loop.call_later.call_args.args[1]


def full_collections():
    return gc.get_stats()[2]["collections"]


def test_an_old_cycle_is_freed_and_a_process_that_has_not_grown_is_left_alone():
    loop, look = started()
    cycle = Cycle()
    gc.collect(1)
    ended = weakref.ref(cycle)
    del cycle
    assert ended() is not None
    look()
    assert ended() is None
    before, loop.time.return_value = full_collections(), 1e6
    look()
    assert full_collections() == before and loop.call_later.call_count == 3


@pytest.mark.second_tier
@pytest.mark.parametrize("cause", ["PUT_OFF_S", "PUT_OFF_BLOCKS"])
def test_a_large_process_that_serves_puts_a_full_collection_off(monkeypatch, cause):
    # Only growth may take more than the share of the time.
    monkeypatch.setattr(garbage, "TIME_SHARE", float("inf") if cause == "PUT_OFF_S" else 1e-9)
    _, look = started(serving=object())
    kept = [[] for _ in range(2 * garbage.LARGE_BLOCKS)]
    before = full_collections()
    kept += [[] for _ in range(2_000_000)]
    look()
    assert full_collections() == before
    monkeypatch.setattr(garbage, cause, -1)
    look()
    assert full_collections() == before + 1


def test_a_large_worker_frees_an_ended_leader_and_keeps_a_running_one(tmp_path, monkeypatch):
    monkeypatch.setattr(garbage, "LARGE_BLOCKS", float("-inf"))
    monkeypatch.setattr(garbage, "TURN_S", 60.0)
    monkeypatch.setattr(PartitionShell, "tells_node", False)
    introduce(Hello(actor="test", kind="gateway", node=1, pid=1))
    (tmp_path / "run").mkdir()

    async def run():
        house = House(tmp_path)
        _, look = started(serving=house)
        leaders = [house.start(str(at), PartitionShell, topic_id=TOPIC, partition=at, epoch=1) for at in (0, 1)]
        await house.until(lambda: all(leader.serves for leader in leaders))
        lanes = [await dial(house.loop, socket_path(tmp_path / "run", leader_socket(TOPIC, at))) for at in (0, 1)]
        for lane in lanes:
            await lane.request(append(), [batch(b"first")], timeout_s=20)
        gc.collect()
        parts = [weakref.ref(part) for part in (leaders[0], leaders[0].shell.serving, leaders[0].shell.serving.log)]
        note_ended(leaders[0])
        note_ended(leaders[1])
        leaders.pop(0).crash()
        await house.until(lambda: house.ended and lanes[0].closed)
        before = full_collections()
        assert all(part() is not None for part in parts)
        look()
        assert [part() for part in parts] == [None] * 3 and full_collections() == before
        assert (await lanes[1].request(append(), [batch(b"second")], timeout_s=20)).base_offset == 1
        leaders[0].crash()
        await house.until(lambda: len(house.ended) == 2)
        house.lane_table.close()
        house.pool.shutdown()

    asyncio.run(run())


def subclasses(base):
    return [kind for child in base.__subclasses__() for kind in (child, *subclasses(child))]


def test_no_struct_hides_a_way_back_to_its_actor_from_the_collector():
    """A cycle through a struct with ``gc=False`` is never freed."""
    for kind in KINDS:
        shell_class(kind)  # imports all actors
    leads_back = re.compile(r"\b(Any|object|Hashable|Callable|Lane|Ticket|Mail|Frame|Segment)\b|^Work$")
    hidden = [
        f"{struct.__name__}.{field}"
        for struct in subclasses(msgspec.Struct)
        if struct.__module__.startswith("logeion.actors") and not struct.__struct_config__.gc
        for field, annotation in struct.__annotations__.items()
        if leads_back.search(str(annotation))
    ]
    assert hidden == []


def test_an_ended_object_may_hold_a_released_view_or_a_dead_proxy(monkeypatch):
    monkeypatch.setattr(garbage, "LARGE_BLOCKS", float("-inf"))
    _, look = started(serving=object())
    cycle = Cycle()
    cycle.parts = [cycle, memoryview(b"gone"), weakref.proxy(set())]
    cycle.parts[1].release()
    gc.collect()
    note_ended(cycle)
    ended, before = weakref.ref(cycle), full_collections()
    del cycle
    look()
    assert ended() is None and full_collections() == before


def test_young_objects_do_not_pile_up_while_old_ones_are_freed(monkeypatch):
    monkeypatch.setattr(garbage, "LARGE_BLOCKS", float("-inf"))
    old = [[] for _ in range(20 * garbage.YOUNG)]
    loop, _ = started(serving=object())
    loop.is_closed.return_value = False
    gc.collect(1)
    count, worked_s = loop.call_soon_threadsafe.call_args.args
    new = [old.pop() or [] for _ in range(len(old))]
    assert len(gc.get_objects(0)) > len(new) / 2, "Python itself starts no collection here"
    count(worked_s)
    assert len(gc.get_objects(0)) < garbage.YOUNG
    assert loop.call_later.call_args.args[0] == garbage.COUNT_S
    count(float("inf"))
    assert loop.call_later.call_args.args[0] == garbage.IDLE_COUNT_S

"""The memory of ended actors is freed."""

import asyncio
import gc
import re
import weakref
from functools import partial
from unittest.mock import Mock

import msgspec
import pytest

from logeion.actors.kinds import KINDS
from logeion.actors.lanes.lane import dial, set_process_hello, socket_path
from logeion.actors.messages import Hello, leader_socket_name
from logeion.actors.partition.actor import PartitionShell
from logeion.actors.replica.actor import ReplicaShell
from logeion.actors.runtime.process import garbage
from logeion.actors.runtime.process.garbage import BLOCKS_MIN, GarbageCollector
from logeion.actors.runtime.resident import Resident
from logeion.actors.runtime.shell import load_shell_class
from logeion.actors.runtime.specs import FollowerSpec
from logeion.actors.runtime.system import System
from logeion.actors.storage.shell import LogShell
from tests.actors.partition.test_leader import TOPIC, append, batch
from tests.actors.runtime.test_resident import House
from tests.harness.worker_parts import shared_of


class Cycle:
    def __init__(self):
        self.parts = [[self] for _ in range(2 * BLOCKS_MIN)]


@pytest.fixture(autouse=True)
def settings_of_the_collector_stay():
    thresholds, callbacks = gc.get_threshold(), list(gc.callbacks)
    yield
    gc.callbacks[:] = callbacks
    gc.set_threshold(*thresholds)


def started(serves_clients=False):
    """A collector's loop, whose clock stands, and its look."""
    loop = Mock(time=Mock(return_value=0.0))
    gc.collect()
    GarbageCollector(loop, serves_clients=serves_clients)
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
    _, look = started(serves_clients=True)
    kept = [[] for _ in range(2 * garbage.LARGE_BLOCKS)]
    before = full_collections()
    kept += [[] for _ in range(2_000_000)]
    look()
    assert full_collections() == before
    monkeypatch.setattr(garbage, cause, -1)
    look()
    assert full_collections() == before + 1


def test_young_objects_do_not_pile_up_while_old_ones_are_freed(monkeypatch):
    monkeypatch.setattr(garbage, "LARGE_BLOCKS", float("-inf"))
    old = [[] for _ in range(20 * garbage.YOUNG)]
    loop, _ = started(serves_clients=True)
    loop.is_closed.return_value = False
    gc.collect(1)
    (count,) = loop.call_soon_threadsafe.call_args.args
    new = [old.pop() or [] for _ in range(len(old))]
    assert len(gc.get_objects(0)) > len(new) / 2, "Python itself starts no collection here"
    count()
    assert len(gc.get_objects(0)) < garbage.YOUNG
    assert loop.call_later.call_args.args == (garbage.COUNT_S, count)


def follower(spec, system, shared):
    """A follower without a leader, from the spec of a leader."""
    fields = {name: getattr(spec, name) for name in FollowerSpec.__struct_fields__}
    slice = msgspec.structs.replace(spec.slice, leader=-1, replicas=[1, 2])
    return ReplicaShell(FollowerSpec(**fields | {"kind": "replica", "slice": slice}), system, shared)


@pytest.mark.parametrize("end", [Resident.kill, Resident.stop])
def test_an_ended_leader_and_follower_are_freed_without_the_collector(tmp_path, monkeypatch, end):
    gc.set_threshold(0)
    monkeypatch.setattr(LogShell, "tells_node", False)
    set_process_hello(Hello(actor="test", kind="gateway", node=1, pid=1))
    (tmp_path / "run").mkdir()

    async def run():
        house = House(tmp_path)
        shared = shared_of(System(house.loop))
        lead, follow = partial(PartitionShell, shared=shared), partial(follower, shared=shared)
        leaders = [house.start(str(at), lead, topic_id=TOPIC, partition=at, epoch=1) for at in (0, 1)]
        await house.until(lambda: all(leader.has_served for leader in leaders))
        lanes = [await dial(house.loop, socket_path(tmp_path / "run", leader_socket_name(TOPIC, at))) for at in (0, 1)]
        for lane in lanes:
            await lane.request(append(), [batch(b"first")], timeout_s=20)
        ending = [leaders.pop(0), house.start("2", follow, topic_id=TOPIC, partition=2)]
        await house.until(lambda: ending[1].has_served)
        # Compiled classes have no weak references. Any part of a leader or follower would keep the log's store.
        parts = [weakref.ref(part) for actor in ending for part in (actor, actor.shell.serving.log.store)]
        while ending:
            end(ending.pop())
        await house.until(lambda: all(part() is None for part in parts))
        assert (await lanes[1].request(append(), [batch(b"second")], timeout_s=20)).base_offset == 1
        leaders[0].kill()
        await house.until(lambda: len(house.ended) == 3)
        house.lane_table.close()
        house.pool.shutdown()

    asyncio.run(run())


def subclasses(base):
    return [kind for child in base.__subclasses__() for kind in (child, *subclasses(child))]


def test_no_struct_hides_a_way_back_to_its_actor_from_the_collector():
    """A cycle through a struct with ``gc=False`` is never freed."""
    for kind in KINDS:
        load_shell_class(kind)  # imports all actors
    leads_back = re.compile(r"\b(Any|object|Hashable|Callable|Lane|Ticket|Mail|Frame|Segment)\b|^Work$")
    hidden = [
        f"{struct.__name__}.{field}"
        for struct in subclasses(msgspec.Struct)
        if struct.__module__.startswith("logeion.actors") and not struct.__struct_config__.gc
        for field, annotation in struct.__annotations__.items()
        if leads_back.search(str(annotation))
    ]
    assert hidden == []

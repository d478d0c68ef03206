"""The memory of ended actors is freed."""

import gc
import re
import weakref
from unittest.mock import Mock

import msgspec

from logeion.actors.runtime.collector import BLOCKS_MIN, Collector
from logeion.actors.tree.supervisor import actor_class


class Cycle:
    def __init__(self):
        self.parts = [[self] for _ in range(2 * BLOCKS_MIN)]


def test_an_old_cycle_is_freed_and_a_process_that_has_not_grown_is_left_alone():
    loop = Mock()
    gc.collect()
    Collector(loop)
    look = loop.call_later.call_args.args[1]
    cycle = Cycle()
    gc.collect(1)
    ended = weakref.ref(cycle)
    del cycle
    assert ended() is not None
    look()
    assert ended() is None
    before = gc.get_stats()[2]
    look()
    assert gc.get_stats()[2] == before and loop.call_later.call_count == 3


def subclasses(base):
    return [one for child in base.__subclasses__() for one in (child, *subclasses(child))]


def test_no_struct_hides_a_way_back_to_its_actor_from_the_collector():
    """A cycle through a struct with ``gc=False`` is never freed."""
    actor_class("worker")  # imports all actors
    leads_back = re.compile(r"\b(Any|object|Hashable|Callable|Lane|Ticket|Mail|Frame|Segment)\b|^Work$")
    hidden = [
        f"{struct.__name__}.{field}"
        for struct in subclasses(msgspec.Struct)
        if struct.__module__.startswith("logeion.actors") and not struct.__struct_config__.gc
        for field, annotation in struct.__annotations__.items()
        if leads_back.search(str(annotation))
    ]
    assert hidden == []

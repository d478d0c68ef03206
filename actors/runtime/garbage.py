"""Frees ended actors and closed connections, which are cycles of references.

Python looks at its oldest objects only after a hundred collections of young ones. In a node that can take days. Such a
full collection also stops the process, for a second if it has 20,000 partitions. So a large process that serves clients
makes its ended objects young again, and lets a collection of young objects free them.
"""

from __future__ import annotations

import asyncio
import gc
import sys
import time
import weakref
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Container, Sized
from types import FunctionType, ModuleType
from typing import cast

from logeion import host
from logeion.host.generations import make_young

LOOK_S = 30.0
# Python looks for cycles after 700 new objects by default. That is after every few starts of an actor.
YOUNG = 5_000
# After so many collections of the youngest objects their survivors are looked at again. Each adds about 5 ms to that.
MIDDLE = 2
# The same for a full collection.
OLD, NEVER = 10, 2**30
# A full collection is due after a growth by so many blocks, and by this share of what the process has allocated itself.
BLOCKS_MIN, GROWTH = 2_000, 0.25
# The share of the time that full collections may take.
TIME_SHARE = 0.0005
# A full collection of so many blocks takes about 50 ms.
LARGE_BLOCKS = 250_000
# A large process puts a full collection off for so long, or until it has grown by so many blocks (about 600 MB).
PUT_OFF_S, PUT_OFF_BLOCKS = 3_600.0, 8_000_000
# A walk ends after so many objects, and enters no container of more than ``WIDE`` items.
WALK_MAX, WIDE = 10_000, 64
TURN_S = 0.002
# How often a large process counts its youngest objects while it works, and how soon it notices work.
COUNT_S, IDLE_COUNT_S = 0.02, 0.25

# Any other object may raise when it is asked for its length: a released view does.
_CONTAINERS = (dict, list, tuple, set, frozenset, deque, defaultdict, OrderedDict, Counter)
# A dead proxy raises when ``isinstance`` or ctypes looks at it.
_NO_PARTS: tuple[type, ...] = (type, ModuleType, *weakref.ProxyTypes)

# What has ended since the last look. Beyond the limit the oldest wait for a full collection.
_ended: deque[weakref.ref[object]] = deque(maxlen=100_000)


def note_ended(root: object) -> None:
    """This object and its parts will soon be garbage."""
    _ended.append(weakref.ref(root))


def _parts(root: object, shared: Container[int]) -> dict[int, object]:
    """The objects that this one leads to, by their ids. The walk stops at code and at the ``shared`` ids."""
    found, queue = {id(root): root}, [root]
    for whole in queue:
        if len(found) > WALK_MAX:
            break
        if type(whole) is FunctionType:
            leads_to = [whole.__closure__, whole.__defaults__]
        elif type(whole) in _CONTAINERS and len(cast(Sized, whole)) > WIDE:
            continue
        else:
            leads_to = gc.get_referents(whole)
        for part in leads_to:
            is_new = id(part) not in found and id(part) not in shared
            if is_new and gc.is_tracked(part) and not issubclass(type(part), _NO_PARTS):
                found[id(part)] = part
                queue.append(part)
    return found


class GarbageCollector:
    """Collects all garbage of a process that has grown. Returns free memory, so that a peak does not stay.

    ``serving`` is the shell of a process that clients wait for, and None for any other process.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, serving: object = None) -> None:
        self._loop = loop
        self._serving = serving
        self._inherited = self._alive = sys.getallocatedblocks()
        # When a full collection was last found needless, and when the next one may come.
        self._needless_at = self._not_before = loop.time()
        # What had ended at the last look gets a second try, because a timer or a thread may have held it.
        self._again: list[weakref.ref[object]] = []
        self._counting = False
        gc.set_threshold(YOUNG, MIDDLE, OLD)
        if serving is not None:
            gc.callbacks.append(self._collected)
        loop.call_later(LOOK_S, self._look)

    def _is_large(self) -> bool:
        return self._serving is not None and sys.getallocatedblocks() - self._inherited > LARGE_BLOCKS

    def _collected(self, phase: str, info: dict[str, int]) -> None:
        """Keep Python from a full collection of its own while the process is large."""
        if phase == "stop" and info["generation"]:
            large = self._is_large()
            gc.set_threshold(YOUNG, MIDDLE, NEVER if large else OLD)
            if large and not self._counting and not self._loop.is_closed():
                self._counting = True
                self._loop.call_soon_threadsafe(self._count_young, 0.0)

    def _count_young(self, worked_s: float) -> None:
        """Python subtracts every freed object from its count of young ones.

        So work that frees old objects while it makes new ones starts no collection, and the next one takes long.
        """
        works = time.process_time() - worked_s > COUNT_S / 4
        # No other thread may run while the list exists: the list could hold a tuple that is about to be resized.
        if works and next(map(len, map(gc.get_objects, (0,)))) > 2 * YOUNG:
            gc.collect(1)
        self._counting = gc.get_threshold()[2] == NEVER
        if self._counting:
            self._loop.call_later(COUNT_S if works else IDLE_COUNT_S, self._count_young, time.process_time())

    def _look(self) -> None:
        fresh = list(_ended)
        _ended.clear()
        due, self._again = self._again + fresh, fresh
        if due and self._is_large():
            self._free(due, _parts(self._serving, ()))
        else:
            self._collect_all()

    def _free(self, due: list[weakref.ref[object]], shared: Container[int]) -> None:
        until = time.monotonic() + TURN_S
        while due and time.monotonic() < until:
            if (root := due.pop()()) is not None:
                make_young(_parts(root, shared).values())
                del root
                gc.collect(0)
        # These collections keep Python from its own, so their survivors would pile up.
        gc.collect(1)
        if due:
            self._loop.call_later(TURN_S, self._free, due, shared)
        else:
            self._collect_all()

    def _collect_all(self) -> None:
        now, began = self._loop.time(), time.thread_time()
        if now >= self._not_before or sys.getallocatedblocks() - self._alive > PUT_OFF_BLOCKS:
            if self._needs_full(now):
                gc.collect()
                self._alive, self._needless_at = sys.getallocatedblocks(), now
            host.give_back_memory()
            self._not_before = now + (time.thread_time() - began) / TIME_SHARE
        self._loop.call_later(LOOK_S, self._look)

    def _needs_full(self, now: float) -> bool:
        grown = sys.getallocatedblocks() - self._alive
        if grown <= max(BLOCKS_MIN, GROWTH * (self._alive - self._inherited)):
            self._needless_at = now
            return False
        return not self._is_large() or grown > PUT_OFF_BLOCKS or now > self._needless_at + PUT_OFF_S

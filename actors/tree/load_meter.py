"""Measures how busy a worker is, and which of its leaders cause that. Node decides what follows (``node/balance``)."""

from __future__ import annotations

import asyncio
import heapq
import time
from collections.abc import Callable, Mapping

from ..messages import WorkerBusy
from ..runtime.resident import Resident
from ..topic_names import INTERNAL_TOPICS

PERIOD_S = 2.0
# A smaller share of a core is not reported.
IDLE = 0.1
# How many leaders a report names.
BUSIEST = 8


class LoadMeter:
    """Reports from the second busy period in a row on: a short burst moves no leader."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, residents: Mapping[str, Resident], tell: Callable[[WorkerBusy], None]
    ) -> None:
        self._loop = loop
        self._residents = residents
        self._tell = tell
        self._begin(was_busy=False)

    def _begin(self, *, was_busy: bool) -> None:
        self._loop.call_later(PERIOD_S, self._measure, self._loop.time(), time.process_time(), was_busy)

    def _measure(self, began: float, cpu_s: float, was_busy: bool) -> None:
        load = (time.process_time() - cpu_s) / (self._loop.time() - began)
        self._begin(was_busy=load >= IDLE)
        if load < IDLE:
            return
        worked = {one: one.loop.worked_s for one in self._residents.values() if one.loop.worked_s}
        for one in worked:
            one.loop.worked_before_s += one.loop.worked_s
            one.loop.worked_s = 0.0
        if was_busy:
            # The move of an internal topic's partition would start its coordinators again.
            leaders = (one for one in worked if one.spec.kind == "partition" and one.spec.topic not in INTERNAL_TOPICS)
            busiest = heapq.nlargest(BUSIEST, leaders, key=worked.__getitem__)
            total = sum(worked.values())
            self._tell(WorkerBusy(load=load, leaders={one.spec.actor: load * worked[one] / total for one in busiest}))

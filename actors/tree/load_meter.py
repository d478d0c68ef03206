"""Measures how busy a worker is, and which of its leaders cause that. Node decides what follows (``node/balance``)."""

from __future__ import annotations

import asyncio
import heapq
import time
from collections.abc import Callable, Mapping

from logeion.log.steps import Steps

from ..component import Component
from ..kinds import COMPANION_TOPICS
from ..messages import WorkerBusy
from ..runtime.resident import Resident
from ..runtime.specs import LeaderSpec

PERIOD_S = 2.0
# A smaller share of a core is not reported.
IDLE = 0.1
# How many leaders a report names.
BUSIEST = 8


class LoadMeter(Component):
    """Reports from the second busy period in a row on: a short burst moves no leader.

    ``run`` takes the steps of a measurement, which visits every actor.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        residents: Mapping[str, Resident],
        tell: Callable[[WorkerBusy], None],
        run: Callable[[Steps[None]], None],
    ) -> None:
        super().__init__(loop)
        self._residents = residents
        self._tell, self._run = tell, run
        self._start_period(was_busy=False)

    def _start_period(self, *, was_busy: bool) -> None:
        self.start_timer(PERIOD_S, self._measure_cpu_load, self.loop.time(), time.process_time(), was_busy)

    def _measure_cpu_load(self, began: float, cpu_s: float, was_busy: bool) -> None:
        load = (time.process_time() - cpu_s) / (self.loop.time() - began)
        self._start_period(was_busy=load >= IDLE)
        if load >= IDLE:
            self._run(self._report_busiest_leaders(load, was_busy))

    def _report_busiest_leaders(self, load: float, was_busy: bool) -> Steps[None]:
        total = 0.0
        busiest: list[tuple[float, str]] = []
        for resident in list(self._residents.values()):
            worked, resident.loop.scope.worked_s = resident.loop.scope.worked_s, 0.0
            resident.loop.scope.worked_before_s += worked
            total += worked
            # The move of a leader would start the actors beside it again.
            if worked and isinstance(resident.spec, LeaderSpec) and resident.spec.topic not in COMPANION_TOPICS:
                (heapq.heappush if len(busiest) < BUSIEST else heapq.heappushpop)(
                    busiest, (worked, resident.spec.actor)
                )
            yield None
        if was_busy:
            leaders = {actor: load * worked / total for worked, actor in sorted(busiest, reverse=True)}
            self._tell(WorkerBusy(load=load, leaders=leaders))

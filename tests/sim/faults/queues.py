"""Faults that wait for a step of a queue: an acquisition, an acknowledgement, a write of progress or of letters."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.actors import messages as m
from tests.sim.faults.transactions import StepFaults

if TYPE_CHECKING:
    from tests.sim.world.network import Port
    from tests.sim.world.process import Process
    from tests.sim.world.world import World


class QueueFaults(StepFaults):
    """``cuts_lanes`` is set once a lane within a host may have been cut, and its locks with it."""

    steps = (
        m.Acquire,
        m.Acquired,
        m.Acknowledge,
        m.OpenProgress,
        m.ProgressOpened,
        m.StoreProgress,
        m.Append,
        m.TrimLog,
    )

    def __init__(self, world: World, until: float) -> None:
        super().__init__(world, until)
        self.cuts_lanes = False
        self._share /= 2
        self._step_faults[self.lane_breaks] = 1

    def cut_gateway(self) -> None:
        self.cuts_lanes = True
        super().cut_gateway()

    def lane_breaks(self, process: Process, port: Port) -> None:
        self.cuts_lanes = True
        self._soon(process.run, port.close)

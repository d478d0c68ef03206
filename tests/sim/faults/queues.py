"""Faults that wait for a step of a queue: an acquisition, an acknowledgement, a write of progress or of letters."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from tests.sim.faults.transactions import StepFaults

if TYPE_CHECKING:
    from tests.sim.world.network import Port
    from tests.sim.world.process import Process
    from tests.sim.world.world import World

# Long enough for another Queue to finish records that the deposed one still has. Its workers come back before the end.
DEPOSED_S, ASLEEP_S = 1.9, 1.6


class QueueFaults(StepFaults):
    """``cut`` has both ends of each lane that a fault has cut between two living processes.

    ``hire`` starts a further worker for the group and the partition of a Queue.
    """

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

    def __init__(self, world: World, until: float, hire: Callable[[Any], Process]) -> None:
        super().__init__(world, until)
        self._hire = hire
        self.cut: set[Port] = set()
        self._share /= 2
        self._step_faults[self.lane_breaks] = 1
        self._deposes = world.settings.replicas > 1 and self.engine.random.random() < 0.4

    def step(self, process: Process, port: Port, message: Any, *, says: bool) -> None:
        has_records = isinstance(message, m.Acquired) and message.ranges
        if self._deposes and has_records and self.world.voters != (process.host,) and self.engine.time < self.until:
            self._deposes = False
            self.counts["queue_is_deposed"] = 1
            self.queue_is_deposed(process)
        else:
            super().step(process, port, message, says=says)

    def queue_is_deposed(self, queue: Process) -> None:
        """Its host does not hear that another leads. Workers still reach the Queue, which may reach its store."""
        assert queue.on is not None
        self.world.note(f"{queue.name} is deposed unawares")
        self.busy_until = self.engine.time + DEPOSED_S
        for client in self.world.made:
            if client.name.startswith("worker"):
                self._freeze(client, ASLEEP_S)
        newcomer = self._hire(queue)
        self.world.network.block([(newcomer.host, queue.host)])
        if self.engine.random.random() < 0.5 and "controller" in queue.on.processes:
            self._freeze(queue.on.processes["controller"], DEPOSED_S)
        else:
            self.cut_off(queue.host, DEPOSED_S)

    def cut_lane(self, process: Process, port: Port) -> None:
        if port.open and port.peer.open:
            self.cut |= {port, port.peer}
        super().cut_lane(process, port)

    def lane_breaks(self, process: Process, port: Port) -> None:
        self._soon(self.cut_lane, process, port)

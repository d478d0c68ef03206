"""Faults that wait for a step of a transaction: a leader or a coordinator has just got a request, or answers one."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any

from logeion.actors import messages as m
from tests.sim.faults.faults import Faults

if TYPE_CHECKING:
    from tests.sim.world.network import Port
    from tests.sim.world.process import Process
    from tests.sim.world.world import World

STEPS = (
    m.InitProducer,
    m.ProducerGranted,
    m.Enlist,
    m.Enlisted,
    m.EndTransaction,
    m.VerifyTransaction,
    m.Append,
    m.Appended,
    m.WriteMarker,
)


class StepFaults(Faults):
    """Beside them come a few of the faults that go by the clock."""

    steps: tuple[type[m.Message], ...] = STEPS

    def __init__(self, world: World, until: float) -> None:
        super().__init__(world, until, pace=0.8)
        # These need the clients of other worlds, or put a time-out off for longer than a world lasts.
        left_out = [self.trim, self.recreate, self.cut_client, self.jump_clock]
        if len(world.hosts) == 1:
            left_out += [self.cut_pair, self.one_way]
        self.kinds = [kind for kind in self.kinds if kind[1] not in left_out] or [(1, self.kill_leader)]
        self.weights = [weight for weight, _ in self.kinds]
        self._share = self.engine.random.choice((0.02, 0.05))
        self._left = 3
        # The calm must not begin before a host that is cut off has been replaced.
        self.busy_until = 0.0
        self._step_faults = {
            self.actor_dies: 4.0,
            self.worker_dies: 1,
            self.host_dies: 0.7,
            self.lane_stalls: 1,
            self.actor_stalls: 1,
        }
        # The number of steps before one host is replaced. Its logs have transactions by then.
        self._steps_to_failover = self.engine.random.randint(20, 160) if world.settings.replicas > 1 else inf

    def step(self, process: Process, port: Port, message: Any, *, says: bool) -> None:
        """Perhaps inject a fault. A message that the process sends may leave before the fault."""
        chance = self.engine.random
        if not isinstance(message, self.steps) or self.engine.time >= self.until:
            return
        self._steps_to_failover -= 1
        if self._steps_to_failover <= 0 and not says and self.world.voters != (process.host,):
            self._steps_to_failover, fault = inf, self.host_is_replaced
        elif says and isinstance(message, m.WriteMarker) and chance.random() < 0.15:
            fault = self.marker_is_late
        elif isinstance(message, m.VerifyTransaction) and chance.random() < 0.3:
            fault = self.answer_is_late
        elif isinstance(message, m.WriteMarker) and not says and not port.local and chance.random() < self._share:
            fault = self.host_dies
        elif self._left and chance.random() < self._share:
            self._left -= 1
            fault = chance.choices(list(self._step_faults), list(self._step_faults.values()))[0]
        else:
            return
        step = f"{process.hello.kind} {'says' if says else 'hears'} {type(message).__name__}"
        for name in (step, fault.__name__):
            self.counts[name] = self.counts.get(name, 0) + 1
        self.world.note(f"{process.name}: {step}, and {fault.__name__}")
        fault(process, port)

    def _soon(self, what: Any, *arguments: Any) -> None:
        self.engine.after(self.engine.random.choice((0.0, 0.002)) * self.engine.random.random(), what, *arguments)

    def actor_dies(self, process: Process, port: Port) -> None:
        self._soon(process.kill)

    def worker_dies(self, process: Process, port: Port) -> None:
        self._soon((process if process.resident is None else process.resident.worker).kill)

    def host_dies(self, process: Process, port: Port) -> None:
        self._soon(self.power_cut, process.on)

    def actor_stalls(self, process: Process, port: Port) -> None:
        self._soon(self._freeze, process, self.engine.random.uniform(0.0, 0.2))

    def lane_stalls(self, process: Process, port: Port) -> None:
        port.delay(self.engine.random.uniform(0.0, 0.1))

    def answer_is_late(self, process: Process, port: Port) -> None:
        self.lane_stalls(process, port.peer)

    def marker_is_late(self, process: Process, port: Port) -> None:
        """The coordinator loses the lane and sends the marker again. The first copy arrives all the same."""
        self.lane_stalls(process, port)
        process.soon(port.close)

    def host_is_replaced(self, process: Process, port: Port) -> None:
        """The host goes on alone until others lead. Then it must cut off what it has written meanwhile."""
        session_s = self.world.settings.session_s
        self.busy_until = max(self.busy_until, self.engine.time + 1.2 * session_s)
        self.cut_off(process.host, self.engine.random.uniform(1.2, 2.0) * session_s)

    def cut_off(self, host: int, seconds: float) -> None:
        pairs = [pair for other in self.world.hosts if other != host for pair in ((host, other), (other, host))]
        self.world.network.block(pairs)
        self.engine.after(seconds, self.world.network.heal, pairs)

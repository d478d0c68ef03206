"""How busy the workers are, and which leader moves to another worker because of that. Pure.

A load is a share of one core. A busy worker reports its load again and again; a worker without a report is idle.
"""

from __future__ import annotations

from collections.abc import Iterable

from ... import messages as m

# How long a report is valid.
FRESH_S = 5.0
# A worker gives up a leader from this load on.
BUSY = 0.6
# The minimum by which a move must lower the higher load of the two workers.
GAIN = 0.1
# A move pauses a partition, so a node makes at most one in this time.
REST_S = 30.0
# The number of idle actors that weigh as much as a whole core's work when a new actor is placed.
CORE_ACTORS = 100


class Balance:
    """The latest reports of a node's workers."""

    def __init__(self) -> None:
        self._loads: dict[str, tuple[float, float]] = {}
        self._moved_at = float("-inf")

    def cpu_load(self, worker: str, now: float) -> float:
        """The share of a core that this worker uses."""
        load, at = self._loads.get(worker, (0.0, now))
        return load if now < at + FRESH_S else 0.0

    def placement_weight(self, worker: str, actors: int, now: float) -> float:
        """How much a worker with this number of actors has to do."""
        return actors + CORE_ACTORS * self.cpu_load(worker, now)

    def on_load_report(self, worker: str, report: m.WorkerBusy, others: Iterable[str], now: float) -> str | None:
        """Take a worker's report. Returns the leader that should move to one of the ``others``, if any."""
        self._loads[worker] = (report.load, now)
        if report.load < BUSY or now < self._moved_at + REST_S:
            return None
        gap = report.load - min((self.cpu_load(other, now) for other in others), default=report.load)
        gain, leader = max(((min(load, gap - load), actor) for actor, load in report.leaders.items()), default=(0, ""))
        if gain < GAIN:
            return None
        self._moved_at = now
        return leader

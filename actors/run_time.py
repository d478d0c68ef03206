"""How much time a watched process has had for its work. Pure.

Time in which it waited for a CPU or a disk does not count: a restarted process would wait for the same.
"""

from __future__ import annotations

# The kernel's letters for a thread that runs or waits for a CPU, and for one that waits for a disk.
RUNNABLE, DISK = "R", "D"
# The unit of CPU time in ``host.activity``.
TICK_S = 0.01


def needs_cpu_or_disk(states: str) -> bool:
    """Whether a thread of the process runs, or waits for a CPU or a disk."""
    return RUNNABLE in states or DISK in states


class RunTime:
    """Adds up the time between the looks at one process. While it needs a CPU or a disk, only its CPU time counts."""

    def __init__(self, now: float) -> None:
        self.seconds: float = 0.0
        self.looked: float = now
        self._ticks = -1

    @property
    def has_no_sample(self) -> bool:
        """Whether the next look is the first, which cannot tell whether the process has used CPU time."""
        return self._ticks < 0

    def add_sample(self, now: float, states: str, ticks: int, *, most_s: float) -> bool:
        """Add the time since the last look, but at most ``most_s``. Returns whether the process is at work."""
        used = max(0, ticks - self._ticks) if self._ticks >= 0 else 0
        passed = min(now - self.looked, most_s)
        self.seconds += min(passed, used * TICK_S) if needs_cpu_or_disk(states) else passed
        self.looked, self._ticks = now, ticks
        return used > 0 or needs_cpu_or_disk(states)

"""Whether a process that owes a sign of life hangs, or is only slow. Pure.

Silence alone proves little: on an overloaded machine all processes are silent. So the state of the process in the
kernel counts as well. A process hangs if it is suspended, or if it sleeps and uses no CPU at all though a question
waits in its socket. A process that computes gets ten times as long; after that it is of no use to its clients either.
Waiting for a CPU or a disk does not count. If the watching process itself was late (the machine slept, or is
overloaded), the clock begins again: the answer may have come, but not been read.
"""

from __future__ import annotations

from typing import NamedTuple

from ..run_time import DISK, RunTime

# How often a process is asked for a sign of life, and how often it is checked while it owes one.
PING_S = 1.0
LOOK_S = 0.25
# If a check comes later than this, the watching process itself did not run.
LATE_S = 0.5
# How many times longer a process may take that computes.
PATIENCE = 10

STOPPED = "Tt"
# How long a stop may wait for one process that waits for a disk or a CPU.
DISK_MAX_S = 600.0


class Look(NamedTuple):
    """The state of a process in the kernel: a letter for each of its threads, and the CPU time that it has used."""

    states: str
    ticks: int

    @property
    def is_suspended(self) -> bool:
        """Whether the process is suspended."""
        return bool(self.states) and all(state in STOPPED for state in self.states)


def _may_be_working(had: RunTime, now: float, look: Look, most_s: float) -> bool:
    """Count this look, and return whether the process may be at work."""
    unseen = had.has_no_sample
    return (had.add_sample(now, *look, most_s=most_s) or unseen) and not look.is_suspended


class HangDetector:
    """The watch over one process. At ``due`` the process is to be asked for a sign of life, or checked by
    ``check_for_hang`` if it owes one."""

    def __init__(self, hung_s: float, now: float) -> None:
        self._hung_s = hung_s
        self.due: float = now
        # Since when the process owes an answer (None: it owes none), and since when it has done nothing at all.
        self._asked: float | None = None
        self._still = now
        self._had = RunTime(now)

    @property
    def is_ping_pending(self) -> bool:
        """Whether the process was asked and has not answered."""
        return self._asked is not None

    def on_ping_sent(self, now: float) -> None:
        """The process was asked for a sign of life."""
        self._asked = self._still = now
        self._had = RunTime(now)
        self.due = now + LOOK_S

    def on_ping_response(self, now: float) -> None:
        """The process has answered, or no process could be asked: the next question is due after ``PING_S``."""
        self._asked = None
        self.due = now + PING_S

    def check_for_hang(self, now: float, look: Look) -> str:
        """Check the process at ``due``, while it owes an answer. Returns why it must be killed, or an empty text."""
        assert self._asked is not None, "nothing is owed"
        if now - self.due > LATE_S:
            self.on_ping_sent(now)
        if _may_be_working(self._had, now, look, LOOK_S + LATE_S):
            self._still = now
        self.due = now + LOOK_S
        silent = f"no sign of life for {now - self._asked:.1f} s"
        if look.is_suspended and now - self._asked >= self._hung_s:
            return f"{silent}: the process is stopped"
        if now - self._still >= self._hung_s:
            return f"{silent}: the process sleeps"
        if self._had.seconds >= PATIENCE * self._hung_s:
            return f"{silent}, though the process runs"
        return ""


class Farewell:
    """The watch over a process that was told to end: how long it may take.

    A disk with much to write may keep the process for minutes. To kill it would only leave more work for the next
    start.
    """

    def __init__(self, quiet_s: float, now: float) -> None:
        self._quiet_s = quiet_s
        self._told = self._still = now
        self._had = RunTime(now)
        # Whether the process has taken longer than an idle one may.
        self.waited: bool = False

    def check_for_hang(self, now: float, look: Look) -> str:
        """Check the process. Returns why it must be killed, or an empty text."""
        self.waited = now - self._told >= self._quiet_s
        works = _may_be_working(self._had, now, look, self._quiet_s)
        if DISK in look.states:
            self._still = now
            return (
                f"the process has waited for the disk for {now - self._told:.0f} s"
                if now - self._told >= DISK_MAX_S
                else ""
            )
        if works and self._had.seconds < PATIENCE * self._quiet_s and now - self._told < DISK_MAX_S:
            self._still = now
        quiet = now - self._still
        return f"the process has done nothing for {quiet:.1f} s" if quiet >= self._quiet_s else ""

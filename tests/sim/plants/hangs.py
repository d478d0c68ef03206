"""Bugs that make the cluster wait for a silent peer, or kill a slow one, for ``planted``: one function a bug."""

from __future__ import annotations

import pytest

from logeion.actors.controller.observer import Observer
from logeion.actors.controller.reach import Handovers
from logeion.actors.node.disk.watch import DiskWatch
from logeion.actors.run_time import RUNNABLE, RunTime


def silent_voter_kept(patch: pytest.MonkeyPatch) -> None:
    """A broker without a vote stays with a voter that answers no ping."""
    honest = Observer._on_pong
    patch.setattr(Observer, "_on_pong", lambda self, lane, reply: honest(self, lane, None))


def silent_disk_ignored(patch: pytest.MonkeyPatch) -> None:
    """A node whose disk hangs goes on with its heartbeats."""
    patch.setattr(DiskWatch, "hung", property(lambda self: False, lambda self, hung: None), raising=False)


def closed_port_ignored(patch: pytest.MonkeyPatch) -> None:
    """The controller takes no notice of nodes that cannot connect to another."""
    patch.setattr(Handovers, "record_report", lambda *_: [])


def wait_for_cpu_counted(patch: pytest.MonkeyPatch) -> None:
    """Time in which a process waits for a CPU counts against its answer to a ping."""
    honest = RunTime.add_sample

    def look(self: RunTime, now: float, states: str, ticks: int, *, most_s: float) -> bool:
        return honest(self, now, states.replace(RUNNABLE, "S"), ticks, most_s=most_s) or RUNNABLE in states

    patch.setattr(RunTime, "add_sample", look)

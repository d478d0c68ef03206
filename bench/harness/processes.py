"""The CPU time and memory of a broker's whole process tree, from /proc."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from logeion.host import memory
from tests.harness.actors import Processes

TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def stat_fields(pid: int) -> list[str]:
    """The fields of /proc/PID/stat after the command name, which may itself contain blanks and brackets."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def tree(root: int) -> set[int]:
    """The process and all its descendants that run now."""
    return Processes().below(root)


def cpu_seconds(root: int) -> float:
    """The user and system time of the tree, including that of ended children that were waited for."""
    ticks = 0
    for pid in tree(root):
        with contextlib.suppress(OSError):
            ticks += sum(int(field) for field in stat_fields(pid)[11:15])
    return ticks / TICKS_PER_S


def machine_seconds() -> float:
    """The CPU time that all processes of the machine have used or, while they could have run, its host has taken."""
    fields = [int(field) for field in Path("/proc/stat").read_text().partition("\n")[0].split()[1:]]
    idle, waiting_for_disk = fields[3:5]
    return (sum(fields[:8]) - idle - waiting_for_disk) / TICKS_PER_S


def pss_bytes(root: int) -> int:
    """The proportional set size of the tree: each shared page is divided among the processes that use it."""
    return memory(tree(root))

"""The CPU time and memory of a broker's whole process tree, from /proc."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from logeion.host import memory_used_bytes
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


def jit_seconds(pid: int) -> float:
    """The CPU time of a JVM's compiler threads; 0 for any other process."""
    ticks = 0
    for path in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):
            name, _, fields = (path / "stat").read_text().rpartition(")")
            ticks += sum(map(int, fields.split()[11:13])) if "CompilerThre" in name else 0
    return ticks / TICKS_PER_S


class Meter:
    """The CPU time of these process trees from now on."""

    def __init__(self, *roots: int) -> None:
        self._roots = roots
        self._cpu, self._jit = sum(map(cpu_seconds, roots)), sum(map(jit_seconds, roots))

    def seconds(self) -> float:
        return sum(map(cpu_seconds, self._roots)) - self._cpu

    def jit_percent(self) -> float:
        """The share of the JIT compilers, which falls as a JVM gets warm."""
        return 100 * max(0.0, sum(map(jit_seconds, self._roots)) - self._jit) / (self.seconds() or 1.0)


def machine_seconds() -> float:
    """The CPU time that all processes of the machine have used or, while they could have run, its host has taken."""
    fields = [int(field) for field in Path("/proc/stat").read_text().partition("\n")[0].split()[1:]]
    idle, waiting_for_disk = fields[3:5]
    return (sum(fields[:8]) - idle - waiting_for_disk) / TICKS_PER_S


def pss_bytes(root: int) -> int:
    """The proportional set size of the tree: each shared page is divided among the processes that use it."""
    return memory_used_bytes(tree(root))

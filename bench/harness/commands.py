"""Runs a command to its end, and measures its time and memory."""

from __future__ import annotations

import math
import resource
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple


class Measured(NamedTuple):
    exit_code: int
    output: bytes
    seconds: float
    cpu_s: float
    peak_mib: float


def children_cpu_s() -> float:
    """Of all children that have ended. Unlike ``os.times``, this is finer than a tick of 10 ms."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def measure(command: list[str], *, patience_s: float = math.inf, **options: Any) -> Measured:
    """Kills the command after ``patience_s``. ``options`` are those of ``subprocess.Popen``."""
    peak_kib, before, began = 0, children_cpu_s(), time.monotonic()
    with tempfile.TemporaryFile() as out, subprocess.Popen(command, stdout=out, **options) as process:
        while process.returncode is None:
            # The peak that wait4 reports would include the memory of this process, from before the exec.
            status = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2]
            peak_kib = int(status.split()[0]) if status else peak_kib
            try:
                process.wait(0.02)
            except subprocess.TimeoutExpired:
                if time.monotonic() - began > patience_s:
                    process.kill()
        out.seek(0)
        cpu_s = children_cpu_s() - before
        return Measured(process.returncode, out.read(), time.monotonic() - began, cpu_s, peak_kib / 1024)

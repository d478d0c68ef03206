"""Runs a command to its end, and measures its time and memory."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple


class Measured(NamedTuple):
    exit_code: int
    output: bytes
    seconds: float
    cpu_s: float
    peak_mib: float


def measure(command: list[str]) -> Measured:
    peak_kib, before, began = 0, os.times(), time.monotonic()
    with tempfile.TemporaryFile() as out, subprocess.Popen(command, stdout=out) as process:
        while process.returncode is None:
            # The peak that wait4 reports would include the memory of this process, from before the exec.
            status = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2]
            peak_kib = int(status.split()[0]) if status else peak_kib
            try:
                process.wait(0.02)
            except subprocess.TimeoutExpired:
                continue
        out.seek(0)
        cpu_s = sum(os.times()[2:4]) - sum(before[2:4])
        return Measured(process.returncode, out.read(), time.monotonic() - began, cpu_s, peak_kib / 1024)

"""Injects faults of the disk, the clock, the CPU and the descriptor limit into one process.

The file operations of the process are replaced only while a fault of the disk is in force.
"""

from __future__ import annotations

import asyncio
import errno
import math
import os
import resource
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from logeion.admin_api.steering import DESTROYING, Fault

from ..files.large_files import LargeFiles
from ..loop.clock import clock

SYNCS = ("fdatasync", "sync_dir", "sync_all", "check_writeback_error")
WRITES = ("pwritev", "copy_first_bytes")
# The operations that each fault hits, and their error. Without an error they are slow.
DISK: dict[str, tuple[tuple[str, ...], int]] = {
    "disk-slow": (SYNCS[:3], 0),
    "disk-full": ((*WRITES, "mkdir", "free_and_total_bytes"), errno.ENOSPC),
    "disk-read-only": ((*WRITES, "mkdir", "ftruncate", "rename", "link", "unlink"), errno.EROFS),
    "write-error": (WRITES, errno.EIO),
    "sync-error": (SYNCS, errno.EIO),
}
# The kinds of processes that some faults are limited to. Node and Controller must live to end the fault.
ONLY: dict[str, tuple[str, ...]] = {"no-files": ("worker", "gateway")} | dict.fromkeys(DESTROYING, ("worker",))
_ORIGINALS = {name: getattr(LargeFiles, name) for names, _ in DISK.values() for name in names}
# A throttled process sleeps this often, and at most this long at a time.
SLICE_S, REST_MAX_S = 0.005, 0.2


def _wrap_with_faults(name: str, faults: Sequence[Fault]) -> Callable[..., Any]:
    def faulty_operation(files: LargeFiles, *arguments: Any) -> Any:
        for fault in faults:
            code = DISK[fault.verb][1]
            if not code:
                time.sleep(fault.delay_ms / 1000)
            elif code != errno.ENOSPC or name != "pwritev" or _write_grows_file(files, *arguments):
                raise OSError(code, f"{os.strerror(code)} (on purpose)")
        return _ORIGINALS[name](files, *arguments)

    return faulty_operation


def _write_grows_file(files: LargeFiles, fd: int, buffers: Sequence[bytes], at: int) -> bool:
    return at + sum(map(len, buffers)) > files.size(fd)


def _skew_ms(faults: Sequence[Fault]) -> int:
    now_ms = time.time() * 1000
    return round(sum(fault.jump_ms + (now_ms - fault.at_ms) * fault.percent / 100 for fault in faults))


class HostFaults:
    """``loop`` and ``kind`` are those of the process."""

    def __init__(self, loop: asyncio.AbstractEventLoop, kind: str) -> None:
        self._loop, self._kind = loop, kind
        self._limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._timer: asyncio.TimerHandle | None = None

    def set_faults(self, faults: Sequence[Fault]) -> None:
        """Replace the injected faults by these faults of this node."""
        faults = [fault for fault in faults if self._kind in ONLY.get(fault.verb, (self._kind,))]
        for name, original in _ORIGINALS.items():
            matching = [fault for fault in faults if fault.verb in DISK and name in DISK[fault.verb][0]]
            setattr(LargeFiles, name, _wrap_with_faults(name, matching) if matching else original)
        LargeFiles.write_directly = os.pwrite if LargeFiles.pwritev is _ORIGINALS["pwritev"] else None
        clocks = [fault for fault in faults if fault.verb in ("clock-jump", "clock-drift")]
        clock.skew = partial(_skew_ms, clocks) if clocks else None
        no_files = any(fault.verb == "no-files" for fault in faults)
        # The standard streams have the three descriptors that are left.
        resource.setrlimit(resource.RLIMIT_NOFILE, (3, self._limits[1]) if no_files else self._limits)
        if self._timer is not None:
            self._timer.cancel()
        factor = math.prod(fault.factor for fault in faults if fault.verb == "slow-cpu")
        if factor > 1:
            self._throttle_cpu(factor, time.thread_time())

    def _throttle_cpu(self, factor: float, since: float) -> None:
        time.sleep(min((time.thread_time() - since) * (factor - 1), REST_MAX_S))
        self._timer = self._loop.call_later(SLICE_S, self._throttle_cpu, factor, time.thread_time())

"""Cloud disks for a benchmark: those of the test hosts. They need root, and keep their bytes in memory."""

from __future__ import annotations

import contextlib
import ctypes
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from tests.harness.hosts import sandbox
from tests.harness.hosts.disk import Disk

BYTES = 8 << 30
CLONE_NEWNS = 0x20000


def obstacle() -> str:
    """Why this process cannot make cloud disks. Empty if it can."""
    reason = sandbox.obstacle()
    return reason and f"a cloud disk is a part of a test host, and {reason}"


@contextlib.contextmanager
def cloud_disks(folder: Path, names: Iterable[str], sync_ms: float) -> Iterator[dict[str, Disk]]:
    """A mounted disk for each name. The caller gets its own mount namespace, so even a kill leaves no mount behind."""
    if reason := obstacle():
        sys.exit(reason)
    if ctypes.CDLL(None).unshare(CLONE_NEWNS):
        sys.exit("a cloud disk needs a mount namespace, which the kernel refuses")
    sandbox.run("mount", "--make-rprivate", "/")
    with contextlib.ExitStack() as stack:
        disks = {}
        for name in names:
            (folder / name).mkdir()
            disks[name] = Disk(folder / name, 0, BYTES)
            stack.callback(disks[name].remove)
        for disk in disks.values():
            disk.format()
            stack.callback(disk.unmount)
            disk.cloud(sync_ms)
            stack.callback(disk.cloud, 0)
        yield disks

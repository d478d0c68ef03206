"""A memory limit for a command, by a control group of version 1 below this process's own. Needs root."""

from __future__ import annotations

import contextlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.harness.polling import until


class MemoryLimit:
    """A command that begins with ``prefix`` runs under the limit."""

    def __init__(self, group: Path) -> None:
        self._group = group
        self.prefix = ["sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"', str(group)]

    def anonymous_bytes(self) -> int:
        """The memory in use, without the page cache."""
        return self._number("memory.stat", "rss")

    def kills(self) -> int:
        """How many processes the kernel has killed for lack of memory."""
        return self._number("memory.oom_control", "oom_kill")

    def _number(self, file: str, name: str) -> int:
        words = (self._group / file).read_text().split()
        return int(words[words.index(name) + 1])


@contextlib.contextmanager
def memory_limit(size: int) -> Iterator[MemoryLimit]:
    """A limit of ``size`` bytes, without swap."""
    own = re.search(r":memory:(.*)", Path("/proc/self/cgroup").read_text())
    if own is None or os.geteuid():
        sys.exit("a memory limit needs root, and the memory controller of cgroup v1")
    group = Path(f"/sys/fs/cgroup/memory{own[1]}/logeion-{os.getpid()}")
    group.mkdir()
    try:
        (group / "memory.limit_in_bytes").write_text(str(size))
        (group / "memory.swappiness").write_text("0")
        yield MemoryLimit(group)
    finally:
        until(lambda: not (group / "tasks").read_text(), 30.0, f"no process is left in {group}")
        group.rmdir()

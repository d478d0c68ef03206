"""The limits of a container or a service, from the files of Linux's control groups in version 1 and 2."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

# Version 1 writes "no limit on memory" as a number above this one.
_NO_LIMIT = 2**60


def read_cpu_memory_limits(memberships: str, mounts: str) -> tuple[int | None, int | None]:
    """The cores, rounded up, and the bytes that a process may use. None stands for no limit.

    The arguments are the texts of the process's files ``cgroup`` and ``mountinfo``.
    """
    cores, memory = [], []
    for folder in _cgroup_directories(memberships, mounts):
        match _read_limit_values(folder, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            case [quota, period]:
                cores.append(-(-quota // period))
        memory += _read_limit_values(folder, "memory.max", "memory.high", "memory.limit_in_bytes")
    return min(cores, default=None), min(memory, default=None)


def _cgroup_directories(memberships: str, mounts: str) -> Iterator[Path]:
    """The process's groups, and all visible groups above them: their limits count too."""
    groups = re.findall(r"^\d+:([^:\n]*):(/.*)$", memberships, re.MULTILINE)
    for root, point, second, options in re.findall(
        r"^\S+ \S+ \S+ (\S+) (\S+) .* - cgroup(2?) \S+ (\S+)$", mounts, re.MULTILINE
    ):
        for controllers, group in groups:
            here = not controllers if second else controllers.partition(",")[0] in options.split(",")
            if here and Path(group).is_relative_to(unescape_path(root)):
                below = Path(group).relative_to(unescape_path(root))
                yield from (unescape_path(point) / folder for folder in (below, *below.parents))


def unescape_path(field: str) -> Path:
    """``mountinfo`` writes spaces and backslashes as octal numbers."""
    return Path(re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field))


def _read_limit_values(folder: Path, *names: str) -> list[int]:
    """The numbers in these files, without those that mean "no limit"."""
    found: list[int] = []
    for name in names:
        with contextlib.suppress(OSError, ValueError):
            found += [int(word) for word in (folder / name).read_bytes().split() if word.isdigit()]
    return [number for number in found if 0 < number < _NO_LIMIT]

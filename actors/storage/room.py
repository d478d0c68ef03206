"""Who may still write as a disk fills up (docs/operate/operating.md, "A full disk").

Producers stop first, then followers, then compaction, and last the records of groups and transactions. What remains
is for starts, deletions and the metadata log.
"""

from __future__ import annotations

import errno
import sys

from ..runtime.files import reserve
from ..runtime.system import System

# With ``PLENTY`` bytes free, the disk is not measured again for ``PLENTY_S``. No writer can fill it that fast.
PLENTY, PLENTY_S = 8 * 1024**3, 0.5


class Room:
    """The free bytes on one log's disk, as ``measure_free_space`` last found them. The amounts may be negative."""

    __slots__ = ("_cause", "_directory", "_free", "_had_plenty", "_headroom", "_system", "_time")

    def __init__(self, system: System, directory: str) -> None:
        self._system, self._directory = system, directory
        self._free, self._headroom = sys.maxsize, 0
        self._time = system.loop.time
        self._cause = ""
        self._had_plenty = False

    def measure_unless_plenty(self) -> Room:
        """``measure_free_space`` for each append, but not if a log of this worker found plenty of room a moment ago."""
        now, shared = self._time(), self._system.disk_space
        if not self._had_plenty or now >= shared.plenty_until:
            self.measure_free_space()
            if self._had_plenty:
                shared.plenty_until = now + PLENTY_S
        return self

    def measure_free_space(self) -> Room:
        """Ask the file system. If it tells no size, only a failed write shows that the disk is full."""
        try:
            free, size = self._system.files.free_and_total_bytes(self._directory)
        except OSError as error:
            self._free = 0 if error.errno == errno.ENOSPC else sys.maxsize
            self._cause = error.strerror or ""
        else:
            self._cause = ""
            self._free = free if size else sys.maxsize
            self._headroom = reserve.headroom_bytes(self._system.config.storage.reserve_bytes, size)
        self._had_plenty = self._free - self._headroom > PLENTY
        if not self._had_plenty:
            self._system.disk_space.plenty_until = float("-inf")
        return self

    @property
    def free_bytes_for_producers(self) -> int:
        return self._free - self._headroom

    @property
    def free_bytes_for_followers(self) -> int:
        """More than producers have, so that a follower with a disk like its leader's stays in sync."""
        return self._free - self._headroom // 2

    @property
    def free_bytes_for_compaction(self) -> int:
        return self._free - self._headroom // 4

    @property
    def free_bytes_for_coordinators(self) -> int:
        """The room for internal topics, which includes half of the reserve file."""
        if self.free_bytes_for_followers > 0:
            return self._free
        return self._free + reserve.bytes_above_half(self._system.config.node.data_dir, self._system.files)

    @property
    def is_low_on_space(self) -> bool:
        """Whether producers are refused."""
        return self.free_bytes_for_producers <= 0

    @property
    def is_exhausted(self) -> bool:
        """Whether internal topics are refused too."""
        return self.is_low_on_space and (bool(self._cause) or self.free_bytes_for_coordinators <= 0)

    def format_disk_full_error(self) -> str:
        """Why records are refused, and what helps."""
        cause = self._cause or f"{self._free:,} bytes are free, and storage.reserve_bytes keeps {self._headroom:,}"
        return (
            f"No space left for records in {self._directory}: {cause}; "
            "delete records or topics, shorten a retention, or enlarge the disk"
        )

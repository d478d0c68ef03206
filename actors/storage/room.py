"""Who may still write as a disk fills up (docs/operate/operating.md, "A full disk").

Producers stop first, then followers, then compaction, and last the records of groups and transactions. What remains
is for starts, deletions and the metadata log.
"""

from __future__ import annotations

import errno
import sys

from logeion.log.config import LogConfig

from ..runtime.files import reserve
from ..runtime.system import System

# With ``PLENTY`` bytes free, the disk is not measured again for ``PLENTY_S``. No writer can fill it that fast.
PLENTY, PLENTY_S = 8 * 1024**3, 0.5
# A disk is short of room once producers have less left than this many reserves, or than this many times a log's
# uncompacted bytes.
SHORT_FACTOR = 4
# On such a disk, a log is compacted as soon as this share of it is new.
SHORT_DIRTY_RATIO = 1 / 16


class Room:
    """The free bytes on one log's disk, as ``measure_free_space`` last found them. The amounts may be negative."""

    __slots__ = ("_cause", "_directory", "_free", "_had_plenty", "_headroom", "_planned_free", "_system", "_time")

    def __init__(self, system: System, directory: str) -> None:
        self._system, self._directory = system, directory
        self._free, self._headroom = sys.maxsize, 0
        self._time = system.loop.time
        self._cause = ""
        self._had_plenty = False
        # The free bytes at the last ``plan_compaction``.
        self._planned_free = sys.maxsize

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
        """A compaction leaves a quarter of the reserve, or of less: it may be the only way to free the disk."""
        return self._free - min(self._headroom, self._planned_free) // 4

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

    def plan_compaction(self, dirty_bytes: int) -> float:
        """Before a compaction: the share of the log that may stay uncompacted; 1 unless the disk is short of room."""
        self._planned_free = self.measure_free_space()._free
        if self.is_low_on_space:
            return 0.0
        is_short = self.free_bytes_for_producers < SHORT_FACTOR * max(self._headroom, dirty_bytes)
        return SHORT_DIRTY_RATIO if is_short else 1.0

    def format_disk_full_error(self, config: LogConfig | None = None) -> str:
        """Why records are refused, and what helps a topic with this configuration."""
        cause = self._cause or f"{self._free:,} bytes are free, and storage.reserve_bytes keeps {self._headroom:,}"
        return f"No space left for records in {self._directory}: {cause}; {format_cure(config)}"


def format_cure(config: LogConfig | None) -> str:
    """What frees a full disk of the records of a topic with this configuration."""
    if config is None or not config.compact:
        return "delete records or topics, shorten a retention, or enlarge the disk"
    cures = ["lower its min.compaction.lag.ms"] if config.min_compaction_lag_ms else []
    cures += ["shorten its retention"] if config.delete else []
    cures += ["enlarge the disk", "or delete other topics or their records"]
    return (
        "compaction removes this topic's overwritten records by itself, but needs room to copy a segment's live ones; "
        f"if writes do not resume, {', '.join(cures)}"
    )

"""Who may still write as a disk fills up (docs/operate/operating.md, "A full disk").

Producers stop first, then followers, then compaction, and last the records of groups and transactions. What remains
is for starts, deletions and the metadata log.
"""

from __future__ import annotations

import contextlib
import errno
import sys
from collections.abc import Callable

from logeion.log.config import KEEP_DISK_SHARE, LogConfig
from logeion.log.steps import Steps, Wait

from ..runtime.files import reserve
from ..runtime.system import System
from .oldest_first import bytes_over_half

# With ``PLENTY`` bytes free, the disk is not measured again for ``PLENTY_S``. No writer can fill it that fast.
PLENTY, PLENTY_S = 8 * 1024**3, 0.5
# A disk is short of room once producers have less left than this many reserves, or than this many times a log's
# uncompacted bytes.
SHORT_FACTOR = 4
# On such a disk, a log is compacted as soon as this share of it is new.
SHORT_DIRTY_RATIO = 1 / 16
# A disk that is over half full is looked at each time that it has lost one of this many parts.
GROWTH_PARTS = 256
# How long a batch waits at most while old records make room for it, and how often it looks.
HOLD_S, HOLD_STEP_S = 10.0, 0.01


class Room:
    """The free bytes on one log's disk, as ``measure_free_space`` last found them. The amounts may be negative."""

    __slots__ = (
        "_cause",
        "_claimed",
        "_directory",
        "_free",
        "_had_plenty",
        "_headroom",
        "_planned_free",
        "_size",
        "_system",
        "_time",
    )

    def __init__(self, system: System, directory: str) -> None:
        self._system, self._directory = system, directory
        self._free, self._headroom = sys.maxsize, 0
        self._size = 0
        # The bytes of the batches that wait for the next write.
        self._claimed = 0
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
            if self._free < self._size * (1 - KEEP_DISK_SHARE):
                self._ask_for_room_after_growth()
            else:
                shared.most_free = self._free
        return self

    def _ask_for_room_after_growth(self) -> None:
        shared = self._system.disk_space
        most_free: int = shared.most_free
        if self._free > most_free:
            shared.most_free = self._free
        elif self._free < most_free - self._size // GROWTH_PARTS:
            shared.most_free = self._free
            self.ask_for_room()

    def ask_for_room(self) -> None:
        """Have Node delete the old records that this disk cannot keep."""
        if (ask := self._system.disk_space.ask_for_room) is not None:
            ask()

    def claim(self, size: int) -> bool:
        """Whether the next write has room for a producer's batch. The first claim measures for that write."""
        if not self._claimed:
            self.measure_unless_plenty()
        if self._claimed >= self._free - self._headroom:
            return False
        self._claimed += size
        return True

    def measure_for_write(self) -> int:
        """The free bytes for producers. The claims end."""
        if not self._claimed:
            self.measure_unless_plenty()
        self._claimed = 0
        return self._free - self._headroom

    def drop_claims(self) -> None:
        """No batch waits for a write."""
        self._claimed = 0

    @property
    def may_get_room(self) -> bool:
        """Whether a full disk may have old records to lose: Node has not just seen to that."""
        shared = self._system.disk_space
        return shared.ask_for_room is not None and self._time() >= shared.settled_until

    def wait_for_room(self, size: int, deadline: float) -> Steps[None]:
        """Hold a batch until it has room, or until Node has deleted all that it may."""
        shared, since = self._system.disk_space, self._time()
        if self.claim(size) or not self.may_get_room:
            return
        self.ask_for_room()
        while shared.settled_from < since and self._time() < min(deadline, since + HOLD_S):
            yield Wait(self._call_after_pause)
            if self.claim(size):
                return

    def _call_after_pause(self, go_on: Callable[[], None]) -> None:
        self._system.loop.call_later(HOLD_STEP_S, go_on)

    def on_write_found_no_space(self) -> None:
        """If the disk tells of room all the same, its figures do not show the limit."""
        if not self.may_get_room:
            return
        used, free = self.measure_used_and_free_bytes()
        if not self._cause and (not used + free or bytes_over_half(used, free) <= 0):
            self._system.disk_space.has_hidden_limit = True
        self.ask_for_room()

    def recent_used_and_free_bytes(self) -> tuple[int, int]:
        """``measure_used_and_free_bytes``, unless a log of this worker has done that a moment ago."""
        shared = self._system.disk_space
        if self._time() >= shared.usage_until:
            shared.usage, shared.usage_until = self.measure_used_and_free_bytes(), self._time() + PLENTY_S
        return shared.usage

    def measure_used_and_free_bytes(self) -> tuple[int, int]:
        """As ``df`` shows them; both are 0 if the file system tells no size.

        One that fails counts as empty. So ``logeion chaos disk-full`` deletes no records.
        """
        self.measure_free_space()
        if self._cause:
            return 0, sys.maxsize
        if not self._size:
            return 0, 0
        withheld = 0
        with contextlib.suppress(OSError):
            withheld = self._system.files.withheld_bytes(self._directory)
        return max(self._size - self._free - withheld, 0), self._free

    def measure_free_space(self) -> Room:
        """Ask the file system. If it tells no size, only a failed write shows that the disk is full."""
        try:
            free, size = self._system.files.free_and_total_bytes(self._directory)
        except OSError as error:
            self._free = 0 if error.errno == errno.ENOSPC else sys.maxsize
            self._cause = error.strerror or type(error).__name__
        else:
            self._cause = ""
            self._free, self._size = free if size else sys.maxsize, size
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

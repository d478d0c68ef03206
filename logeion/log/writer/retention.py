"""Removal of the oldest records: by retention time, by retention size and by DeleteRecords."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from logeion.wire.errors import OffsetOutOfRangeError, StorageError

from ..config import LogConfig
from ..disk.segment import Segment
from ..disk.segments import REMOVALS_MAX, Segments
from ..disk.store import is_full
from ..formats import checkpoints, names
from ..restart.durability import Durability
from ..restart.snapshots import Snapshots
from .appender import Appender
from .state_files import StateFiles
from .watermark import Watermark
from .writer_lock import WriterLock


@dataclass
class Retention:
    """Moves a log's start, and removes the segments below it. All methods raise ``StorageError``."""

    _segments: Segments
    _durability: Durability
    _lock: WriterLock
    _snapshots: Snapshots
    _watermark: Watermark
    _state: StateFiles
    _appender: Appender
    # Whether a call has reached ``REMOVALS_MAX``: retention should be applied again soon.
    unfinished: bool = False

    def delete_before(self, offset: int) -> int:
        """See ``Log.delete_before``."""
        store, high_watermark = self._segments.store, self._watermark.offset
        if offset == -1:
            offset = high_watermark
        if not 0 <= offset <= high_watermark:
            raise OffsetOutOfRangeError(
                f"cannot delete records before {offset}: the high watermark is {high_watermark}"
            )
        if offset > self._segments.start:
            self._state.announce_start(offset)
            store.replace(names.LOG_START, checkpoints.encode_offset(offset), durable=True)
            store.sync_names()
            self._move_start(offset)
            self._remove_below_start()
        return self._segments.start

    def is_due(self, config: LogConfig, now_ms: int) -> bool:
        """Whether ``apply`` would have files to remove. A log at rest stays at rest."""
        if self._segments.has_aside or self._first_is_deleted():
            return True
        return config.delete and bool(self._too_many(config) or self._too_old(config, now_ms))

    def apply(self, config: LogConfig, now_ms: int) -> int:
        """See ``Log.apply_retention``."""
        segments, before = self._segments, self._segments.size
        if config.delete:
            number = max(self._too_many(config), self._too_old(config, now_ms))
            if number == len(segments.by_base):
                self._roll()
                number = len(segments.by_base) - 1
            if number:
                # Retention must be able to make room on a disk that takes no write.
                with contextlib.suppress(StorageError):
                    self._move_start(max(segments.by_base.peekitem(number)[0], segments.start))
                with contextlib.suppress(StorageError):
                    self._state.announce_start(segments.start)
        self._remove_below_start()
        self.unfinished |= segments.purge(now_ms, config.file_delete_delay_ms)
        return before - segments.size

    def free_now(self) -> None:
        """Give back the space of deleted records without ``file.delete.delay.ms``."""
        if self._segments.active.size and self._segments.start >= self._segments.end:
            self._roll()
            self._remove_below_start()
        self.unfinished |= self._segments.purge(sys.maxsize, 0)

    def forget_unfinished(self) -> None:
        """The caller is about to apply retention again."""
        self.unfinished = False

    def _move_start(self, offset: int) -> None:
        self._segments.set_range(offset, self._segments.end)
        if self._state.epochs.truncate_start(offset):
            self._state.write_epochs()
        self._state.write()

    def _roll(self) -> None:
        """Close the active segment, unless the disk is too full for that."""
        try:
            self._lock.check_usable()
            self._appender.roll()
        except StorageError as error:
            if self._durability.failed is not None or not is_full(error):
                raise

    def _first_is_deleted(self) -> bool:
        """Whether the oldest segment lies wholly below the log start, and is not the active one."""
        by_base = self._segments.by_base
        return len(by_base) > 1 and by_base.peekitem(1)[0] <= self._segments.start

    def _remove_below_start(self) -> None:
        for _ in range(REMOVALS_MAX):
            if not self._first_is_deleted():
                return
            self._snapshots.drop(self._segments.drop_first().base)
        self.unfinished = True

    def _removable(self) -> Iterator[Segment]:
        """The first segments wholly below the high watermark, oldest first; the active one only if it is not empty."""
        segments = self._segments
        for segment in islice(segments.by_base.values(), REMOVALS_MAX):
            if segments.end_of(segment) > self._watermark.offset or (segment is segments.active and not segment.size):
                return
            yield segment

    def _too_many(self, config: LogConfig) -> int:
        if config.retention_bytes < 0:
            return 0
        excess = self._segments.size - config.retention_bytes
        number = 0
        for segment in self._removable():
            if segment is self._segments.active or excess < segment.size:
                break
            excess -= segment.size
            number += 1
        return number

    def _too_old(self, config: LogConfig, now_ms: int) -> int:
        if config.retention_ms < 0:
            return 0
        number = 0
        for segment in self._removable():
            # An empty segment has no age, and must not protect the segments after it.
            if segment.size and now_ms - segment.youngest_ms() <= config.retention_ms:
                break
            number += 1
        return number

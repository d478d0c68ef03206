"""Removal of the oldest records: by retention time, by retention size and by DeleteRecords."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING

from logeion.wire.errors import OffsetOutOfRangeError, StorageError

from . import checkpoints, names
from .segment import Segment
from .segments import REMOVALS_MAX
from .store import is_full

if TYPE_CHECKING:
    from .log import Log


def delete_before(log: Log, offset: int) -> int:
    """See ``Log.delete_before``."""
    log.check_usable()
    if offset == -1:
        offset = log.high_watermark
    if not 0 <= offset <= log.high_watermark:
        raise OffsetOutOfRangeError(
            f"cannot delete records before {offset}: the high watermark is {log.high_watermark}"
        )
    if offset > log.start_offset:
        log.announce_start(offset)
        log.store.replace(names.LOG_START, checkpoints.encode_offset(offset), durable=True)
        log.store.sync_names()
        log.move_start(offset)
        remove_below_start(log)
    return log.start_offset


def is_due(log: Log, now_ms: int) -> bool:
    """Whether ``apply`` would have files to remove. A log at rest stays at rest. Raises ``StorageError``."""
    if log.segment_files.has_aside or (len(log.segments) > 1 and log.segments.peekitem(1)[0] <= log.start_offset):
        return True
    return log.config.delete and bool(_too_many(log) or _too_old(log, now_ms))


def apply(log: Log, now_ms: int) -> int:
    """See ``Log.apply_retention``."""
    config = log.config
    log.producers.expire(now_ms - config.producer_id_expiration_ms)
    before = log.size
    if config.delete:
        number = max(_too_many(log), _too_old(log, now_ms))
        if number == len(log.segments):
            _roll(log)
            number = len(log.segments) - 1
        if number:
            # Retention must be able to make room on a disk that takes no write.
            with contextlib.suppress(StorageError):
                log.move_start(max(log.segments.peekitem(number)[0], log.start_offset))
            with contextlib.suppress(StorageError):
                log.announce_start(log.start_offset)
    remove_below_start(log)
    log.segment_files.purge(now_ms, config.file_delete_delay_ms)
    return int(before - log.size)


def free_now(log: Log) -> None:
    """Give back the space of deleted records without ``file.delete.delay.ms``. Raises ``StorageError``."""
    if log.active.size and log.start_offset >= log.end_offset:
        _roll(log)
        remove_below_start(log)
    log.segment_files.purge(sys.maxsize, 0)


def _roll(log: Log) -> None:
    """Close the active segment, unless the disk is too full for that."""
    try:
        log.roll()
    except StorageError as error:
        if log.failed is not None or not is_full(error):
            raise


def remove_below_start(log: Log) -> None:
    """Put aside the segments that lie wholly below the log start, oldest first; never the active one."""
    for _ in range(REMOVALS_MAX):
        if len(log.segments) == 1 or log.segments.peekitem(1)[0] > log.start_offset:
            return
        log.snapshots.drop(log.segment_files.drop_first().base)
    log.segment_files.note_unfinished(True)


def _removable(log: Log) -> Iterator[Segment]:
    """The first segments wholly below the high watermark, oldest first; the active one only if it is not empty."""
    segments = log.segments.values()
    for number, segment in enumerate(islice(segments, REMOVALS_MAX)):
        end = segments[number + 1].base if number + 1 < len(segments) else log.end_offset
        if end > log.high_watermark or (segment is log.active and not segment.size):
            return
        yield segment


def _too_many(log: Log) -> int:
    limit = log.config.retention_bytes
    if limit < 0:
        return 0
    excess = log.size - limit
    number = 0
    for segment in _removable(log):
        if segment is log.active or excess < segment.size:
            break
        excess -= segment.size
        number += 1
    return number


def _too_old(log: Log, now_ms: int) -> int:
    if log.config.retention_ms < 0:
        return 0
    number = 0
    for segment in _removable(log):
        # An empty segment has no age, and must not protect the segments after it.
        if segment.size and now_ms - segment.youngest_ms() <= log.config.retention_ms:
            break
        number += 1
    return number

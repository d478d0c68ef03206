"""Removal of the newest records: truncation to the leader's log, and a reset of the whole log to another offset."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.wire.errors import StorageError

from . import checkpoints, names
from .recovery import walk_tail
from .segment import Segment
from .store import failed

if TYPE_CHECKING:
    from .log import Log


def truncate(log: Log, offset: int) -> None:
    """See ``Log.truncate``.

    A batch that spans ``offset`` is removed as a whole. Records at or above the high watermark are cut off in place,
    because no reader can have seen them. If records below it must go, the part of the segment that stays is copied to a
    new file, so that readers of the old file are not disturbed. Later segments are removed first: a crash in between
    leaves a prefix of the log.
    """
    log.check_usable()
    if offset >= log.end_offset:
        if log.epochs.truncate_end(offset):
            log.write_epochs()
        return
    if offset <= log.start_offset or offset <= log.segments.peekitem(0)[0]:
        reset(log, offset)
        return
    segment: Segment = log.segments.peekitem(log.segments.bisect_right(offset) - 1)[1]
    found = segment.locate(offset)
    end = offset if found is None else min(offset, found[1].base_offset)
    if end <= log.start_offset:
        reset(log, log.start_offset)
        return
    log.links.void()
    log.durability.lower_told_end(end)
    if end < log.durability.recovery_point:
        # New records will take the place of those that are removed, and they are not on the device yet.
        log.durability.write_recovery_point(end)
        log.store.sync_names()
    log.segment_files.outdate()
    log.snapshots.drop_above(end)
    while log.active is not segment:
        _drop_last(log)
    if found is not None and end < log.high_watermark:
        _copy_head(log, segment, found[0])
    elif segment.index_fd < 0:
        segment.close()
        segment.open_for_append()
    if found is not None:
        _cut(log, segment, found[0], end)
    # Sync the cut before anything that depends on it. Otherwise a power cut could bring the removed records back, and a
    # newer epoch file would not match them.
    try:
        log.store.sync(log.active.fd, log.active.name + names.LOG)
        log.store.sync_names()
    except StorageError as error:
        log.note_sync_failed(error)
        raise
    log.end_at(end)


def reset(log: Log, offset: int) -> None:
    """See ``Log.reset``. The new log start is written first: a crash then ends in the same empty log (KAFKA-9491)."""
    log.check_usable()
    log.links.void()
    log.durability.lower_told_end(offset)
    if offset < log.start_offset:
        # The state is lowered first. Otherwise, after a crash in between, a start would find the old, higher log start
        # and begin the empty log there.
        log.lower_start(offset)
    elif offset > log.start_offset:
        log.announce_start(offset)
    log.store.replace(names.LOG_START, checkpoints.encode_offset(offset), durable=True)
    log.durability.write_recovery_point(min(offset, log.durability.recovery_point))
    log.store.sync_names()
    log.segment_files.outdate()
    log.snapshots.drop_above(-1)
    while log.segments:
        _drop_last(log)
    log.segment_files.begin_anew(offset)
    log.begin_at(offset)
    log.store.sync_names()


def _drop_last(log: Log) -> None:
    log.snapshots.drop(log.segment_files.drop_last().base)


def _cut(log: Log, segment: Segment, position: int, end: int) -> None:
    """Cut the open segment to ``position`` bytes, and its indexes with it."""
    log.segment_files.cut(position, end - 1)
    if walk_tail(log.store, segment, lambda header: None) is None:
        segment.rebuild_indexes(log.config.index_interval_bytes)


def _copy_head(log: Log, segment: Segment, size: int) -> None:
    """Replace the segment's file by a copy of its first ``size`` bytes, and put the old file aside."""
    store = log.store
    name = segment.name + names.LOG
    temporary = name + names.CLEANED
    with segment.reading() as source:
        target = store.open_write(temporary, create=True, empty=True)
        try:
            store.files.copy(source, target, size)
            store.files.fdatasync(target)
        except OSError as error:
            raise failed(error, "copy to", store.path(temporary)) from error
        finally:
            store.files.close(target)
    segment.close()
    try:
        store.unlink(name + names.DELETED)
        store.link(name, name + names.DELETED)
        log.segment_files.remove_later(name + names.DELETED)
        store.rename(temporary, name)
    finally:
        segment.open_for_append()

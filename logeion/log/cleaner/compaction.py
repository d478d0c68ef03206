"""Log compaction: it keeps the last record of each key (KIP-58).

It also keeps tombstones for a while (KIP-534), and the batches that tell leader epochs and producers' sequences
(``needed_batches``). Only closed segments that are synced and wholly below the last stable offset are compacted. The
result has no aborted record, and so needs no index of aborted transactions. It is written beside the old segments and
swapped in so that a crash at any point leaves either the old segments or the new one:

1. The new log is written as ``.log.cleaned`` and synced. Its indexes are written as ``.swap`` files. Then the log is
   renamed to ``.log.swap``: from this rename on the new segment counts.
2. The new log replaces that of the first old segment, then the new indexes do. The other old segments are removed.
3. ``.log.swap`` is removed. While it exists, each start repeats steps 2 and 3.
4. The producer snapshots of the removed segments are removed. Each start does that too.

A reader never misses a record: the new segment is in place before the old ones are removed.

A *round* maps the keys of as many new batches as its map has room for, and then rewrites the log up to there. So a
round may end inside a segment.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from ..config import LONG_MAX
from ..disk import cleaner_checkpoint, gaps
from ..disk.segment import Segment
from ..formats import index as indexes
from ..log import Log
from ..steps import Steps, Syncs
from .compacted_transactions import CompactedTransactions
from .needed_batches import NeededBatches
from .offset_map import KEY_BYTES, OffsetMap
from .passes import Cleaner, build_offset_map

# The maximum number of segments that one swap replaces, because a swap is one step.
_GROUP_MAX = 100
# After this long without a write, an overdue active segment is closed without waiting for the next record.
QUIET_MS = 15_000


def compaction(
    log: Log, now_ms: int, *, map_bytes: int = LONG_MAX, group_bytes: int = LONG_MAX, dirty_ratio: float = 1.0
) -> Steps[None]:
    """Compaction in short steps; between the steps the log may append, roll and be read.

    A truncation, a reset or retention between two steps ends the compaction early. ``map_bytes`` limits the map of
    keys, and ``group_bytes`` the segments that are merged into one. ``dirty_ratio`` counts if it is below
    ``min.cleanable.dirty.ratio``. Raises ``StorageError``.
    """
    log.lock.ensure_log_open()
    if not _is_compaction_enabled(log):
        return
    roll_if_overdue(log, now_ms)
    if log.durability.stored_end > log.durability.recovery_point:
        yield Syncs()
        log.advance_recovery_point()
        yield None
        if not _is_compaction_enabled(log):
            return
    candidates = _cleanable_segments(log, now_ms, log.durability.recovery_point)
    if not _is_worth_compacting(log, candidates, now_ms, dirty_ratio):
        return
    generation, start, first = log.segments_generation, log.start_offset, candidates[0].base
    end = log.segment_files.end_offset_of(candidates[-1])
    begin = max(cleaner_checkpoint.read_cleaned_offset(log.store), first)
    # After an earlier release's truncation the checkpoint may lie inside a batch.
    if (found := _segments_between(log, begin, end)[0].locate_batch(begin)) is not None:
        begin = min(begin, found[1].base_offset)
    keys = min(log.config.compaction_keys, map_bytes // KEY_BYTES)
    with closing(_run_compaction_rounds(log, begin, end, keys, group_bytes, now_ms)) as steps:
        for need in steps:
            yield need
            if (
                log.segments_generation != generation
                or log.start_offset != start
                or first not in log.segments
                or log.tier.is_enabled
            ):
                return


def _is_compaction_enabled(log: Log) -> bool:
    return log.config.compact and not log.tier.is_enabled


def _run_compaction_rounds(log: Log, begin: int, end: int, keys: int, group_bytes: int, now_ms: int) -> Steps[None]:
    while begin < end:
        transactions = CompactedTransactions()
        for aborted in log.aborted_transactions.read_aborts_from(0):
            transactions.add_aborted(aborted)
            yield None
        # The map must have room for any one batch, or no round would get past that batch.
        room = min(end - begin, max(keys, log.config.max_decoded_records))
        with closing(OffsetMap(begin, room)) as latest:
            yield from build_offset_map(log, _segments_between(log, begin, end), latest, transactions, end)
            segments = _segments_between(log, 0, latest.end)
            stop = log.segment_files.end_offset_of(segments[-1])
            yield Syncs()
            gaps.allow_gaps_below(log.store, stop, log.end_offset)
            yield None
            needed = NeededBatches(log, stop)
            for group in _group_segments_by_size(log, segments, min(group_bytes, log.config.segment_bytes)):
                cleaner = Cleaner(log, group, latest, transactions, needed, now_ms, stop)
                try:
                    yield from cleaner.run()
                    yield Syncs()
                    cleaner.swap_in_segment()
                finally:
                    cleaner.discard_output()
                yield None
        begin = latest.end
        cleaner_checkpoint.write_cleaned_offset(log.store, begin)


def _segments_between(log: Log, begin: int, end: int) -> list[Segment]:
    """The segments with offsets in this range."""
    if begin >= end:
        return []
    return list(log.segments.values()[max(log.segments.bisect_right(begin) - 1, 0) : log.segments.bisect_left(end)])


def count_dirty_bytes(log: Log) -> int:
    """The size of the segments that no compaction has finished, with the active one. Raises ``StorageError``."""
    cleaned = cleaner_checkpoint.read_cleaned_offset(log.store)
    return sum(segment.size for segment in _segments_between(log, cleaned, log.end_offset))


def is_compaction_due(log: Log, now_ms: int, dirty_ratio: float = 1.0) -> bool:
    """Whether a compaction would have work. A log at rest stays at rest. Raises ``StorageError``."""
    if not log.config.compact:
        return False
    if _is_roll_overdue(log, now_ms):
        return True
    candidates = _cleanable_segments(log, now_ms, max(log.durability.stored_end, log.durability.recovery_point))
    return _is_worth_compacting(log, candidates, now_ms, dirty_ratio)


def roll_if_overdue(log: Log, now_ms: int) -> bool:
    """Close the active segment if its first record is older than ``max.compaction.lag.ms``, so that it is compacted.

    Returns whether the segment was closed. New records close it by their timestamps. Old records that are loaded into a
    topic do not: each compaction reads the whole log, so the segment is closed only after a pause in the writes. Raises
    ``StorageError``.
    """
    overdue = _is_roll_overdue(log, now_ms)
    if overdue:
        log.roll()
    return overdue


def _is_roll_overdue(log: Log, now_ms: int) -> bool:
    active, limit = log.active_segment, log.config.max_compaction_lag_ms
    if not log.config.compact or limit == LONG_MAX or not active.size:
        return False
    written = active.modified_ms()
    if now_ms - written <= min(limit, QUIET_MS):
        return False
    return now_ms - active.began_ms() > limit


def _cleanable_segments(log: Log, now_ms: int, recovery_point: int) -> list[Segment]:
    # The entries of a journal name positions, so their segment must stay as it is.
    limit = min(log.last_stable_offset, recovery_point, *(link.segment for link in log.links.all_links))
    youngest = now_ms - log.config.min_compaction_lag_ms
    found = []
    for segment in log.segments.values():
        if (
            segment is log.active_segment
            or log.segment_files.end_offset_of(segment) > limit
            or segment in log.unsynced_segments
        ):
            break
        if log.config.min_compaction_lag_ms and segment.retention_timestamp_ms() > youngest:
            break
        found.append(segment)
    return found


def _is_worth_compacting(log: Log, candidates: list[Segment], now_ms: int, dirty_ratio: float) -> bool:
    if not candidates:
        return False
    dirty = _segments_between(
        log, cleaner_checkpoint.read_cleaned_offset(log.store), log.segment_files.end_offset_of(candidates[-1])
    )
    if not dirty:
        return False
    total = sum(segment.size for segment in candidates)
    share = sum(segment.size for segment in dirty) / total if total else 0.0
    if share > min(dirty_ratio, log.config.min_cleanable_dirty_ratio) or share == 1.0:
        return True
    if log.config.max_compaction_lag_ms == LONG_MAX:
        return False
    first = min((segment.began_ms() for segment in dirty if segment.size), default=now_ms)
    return now_ms - first > log.config.max_compaction_lag_ms


def _group_segments_by_size(log: Log, segments: list[Segment], most_bytes: int) -> Iterator[list[Segment]]:
    """Groups of neighbouring segments that fit into one segment together."""
    group: list[Segment] = []
    for segment in segments:
        fits = (
            0 < len(group) < _GROUP_MAX
            and sum(segment.size for segment in group) + segment.size <= most_bytes
            and log.segment_files.end_offset_of(segment) - group[0].base <= indexes.MAX_RELATIVE
        )
        if group and not fits:
            yield group
            group = []
        group.append(segment)
    if group:
        yield group

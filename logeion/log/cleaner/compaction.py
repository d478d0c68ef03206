"""Log compaction: it keeps the last record of each key (KIP-58).

It also keeps tombstones for a while (KIP-534), and each producer's last sequence. Only closed segments that are synced
and wholly below the last stable offset are compacted. The result has no aborted record, and so needs no index of
aborted transactions. It is written beside the old segments and swapped in so that a crash at any point
leaves either the old segments or the new one:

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

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

from logeion.wire.batch import BatchHeader, read_header
from logeion.wire.errors import StorageError

from ..batches.bodies import UNREADABLE, check_count, with_body
from ..config import LONG_MAX
from ..disk import cleaner_checkpoint, gaps
from ..disk.segment import Segment
from ..disk.swap import finish_swap
from ..formats import index as indexes
from ..formats import names
from ..log import Log
from ..reading.lookup import read_batch
from ..restart.snapshots import drop_merged
from ..steps import Steps, Syncs, T
from .compacted_batch import emptied, map_keys, rebuilt, thinned
from .compacted_transactions import CompactedTransactions
from .offset_map import KEY_BYTES, SPAN_MAX, OffsetMap

# Output is written in pieces of about this size.
_PIECE = 1 << 20
# Output is synced each time it has grown by this much, so that no single sync takes long.
_SYNC_BYTES = 4 << 20
# One swap replaces at most so many segments, because a swap is one step.
_GROUP_MAX = 100
# After this long without a write, an overdue active segment is closed without waiting for the next record.
QUIET_MS = 15_000


def compaction(log: Log, now_ms: int, *, map_bytes: int = LONG_MAX) -> Steps[None]:
    """Compaction in short steps; between the steps the log may append, roll and be read.

    A truncation, a reset or retention between two steps ends the compaction early. ``map_bytes`` limits the map of
    keys. Raises ``StorageError``.
    """
    log.lock.check_usable()
    if not _is_compacted(log):
        return
    close_overdue(log, now_ms)
    if log.durability.stored_end > log.durability.recovery_point:
        yield Syncs()
        log.raise_recovery_point()
        yield None
        if not _is_compacted(log):
            return
    candidates = _cleanable(log, now_ms, log.durability.recovery_point)
    if not _worthwhile(log, candidates, now_ms):
        return
    generation, start, first = log.generation, log.start_offset, candidates[0].base
    end = log.segment_files.end_of(candidates[-1])
    begin = max(cleaner_checkpoint.read(log.store), first)
    # After an earlier release's truncation the checkpoint may lie inside a batch.
    if (found := _between(log, begin, end)[0].locate(begin)) is not None:
        begin = min(begin, found[1].base_offset)
    keys = min(log.config.compaction_keys, map_bytes // KEY_BYTES)
    with closing(_rounds(log, begin, end, keys, now_ms)) as steps:
        for need in steps:
            yield need
            if log.generation != generation or log.start_offset != start or first not in log.segments or log.tier.is_on:
                return


def _is_compacted(log: Log) -> bool:
    return log.config.compact and not log.tier.is_on


def _rounds(log: Log, begin: int, end: int, keys: int, now_ms: int) -> Steps[None]:
    while begin < end:
        transactions = CompactedTransactions()
        for aborted in log.aborts.ending_from(0):
            transactions.add(aborted)
            yield None
        # The map must have room for any one batch, or no round would get past that batch.
        room = min(end - begin, max(keys, log.config.max_decoded_records))
        with closing(OffsetMap(begin, room)) as latest:
            yield from _map(log, latest, transactions, end)
            segments = _between(log, 0, latest.end)
            stop = log.segment_files.end_of(segments[-1])
            yield Syncs()
            gaps.allow(log.store, stop, log.end_offset)
            yield None
            for group in _groups(log, segments):
                cleaner = _Cleaner(log, group, latest, transactions, now_ms, stop)
                try:
                    yield from cleaner.run()
                    yield Syncs()
                    cleaner.swap()
                finally:
                    cleaner.discard()
                yield None
        begin = latest.end
        cleaner_checkpoint.advance(log.store, begin)


def _map(log: Log, latest: OffsetMap, transactions: CompactedTransactions, end: int) -> Steps[None]:
    """Note the keys of whole batches up to ``end``, or until the map is full."""
    for segment in _between(log, latest.base, end):
        for position, header in segment.walk(0):
            if header.last_offset >= latest.base and not header.is_control and not transactions.is_aborted(header):
                keys = min(header.count, header.last_offset_delta + 1, log.config.max_decoded_records)
                if keys > latest.room or header.next_offset - latest.base > SPAN_MAX:
                    latest.end = header.base_offset
                    return
                yield from _decoded(log, read_batch(segment, position, header), header, partial(map_keys, latest))
            yield None
    latest.end = end


def _decoded(
    log: Log, batch: bytes, header: BatchHeader, use: Callable[[BatchHeader, memoryview], Steps[T]]
) -> Steps[T | None]:
    """What ``use`` makes of the records; None if they cannot be read. That is the producer's fault, and no damage."""
    try:
        check_count(header, log.config)
        return (yield from with_body(batch, header, log.config, partial(use, header)))
    except UNREADABLE:
        return None


def _between(log: Log, begin: int, end: int) -> list[Segment]:
    """The segments with offsets in this range."""
    if begin >= end:
        return []
    return list(log.segments.values()[max(log.segments.bisect_right(begin) - 1, 0) : log.segments.bisect_left(end)])


def is_due(log: Log, now_ms: int) -> bool:
    """Whether a compaction would have work. A log at rest stays at rest. Raises ``StorageError``."""
    if not log.config.compact:
        return False
    if _is_overdue(log, now_ms):
        return True
    candidates = _cleanable(log, now_ms, max(log.durability.stored_end, log.durability.recovery_point))
    return _worthwhile(log, candidates, now_ms)


def close_overdue(log: Log, now_ms: int) -> bool:
    """Close the active segment if its first record is older than ``max.compaction.lag.ms``, so that it is compacted.

    Returns whether the segment was closed. New records close it by their timestamps. Old records that are loaded into a
    topic do not: each compaction reads the whole log, so the segment is closed only after a pause in the writes. Raises
    ``StorageError``.
    """
    overdue = _is_overdue(log, now_ms)
    if overdue:
        log.roll()
    return overdue


def _is_overdue(log: Log, now_ms: int) -> bool:
    active, limit = log.active, log.config.max_compaction_lag_ms
    if not log.config.compact or limit == LONG_MAX or not active.size:
        return False
    written = active.modified_ms()
    if now_ms - written <= min(limit, QUIET_MS):
        return False
    began = active.first_timestamp()
    return now_ms - (began if began >= 0 else written) > limit


def _cleanable(log: Log, now_ms: int, recovery_point: int) -> list[Segment]:
    # The entries of a journal name positions, so their segment must stay as it is.
    limit = min(log.last_stable_offset, recovery_point, *(link.segment for link in log.links.all))
    youngest = now_ms - log.config.min_compaction_lag_ms
    found = []
    for segment in log.segments.values():
        if segment is log.active or log.segment_files.end_of(segment) > limit or segment in log.unsynced:
            break
        if log.config.min_compaction_lag_ms and segment.youngest_ms() > youngest:
            break
        found.append(segment)
    return found


def _worthwhile(log: Log, candidates: list[Segment], now_ms: int) -> bool:
    if not candidates:
        return False
    dirty = _between(log, cleaner_checkpoint.read(log.store), log.segment_files.end_of(candidates[-1]))
    if not dirty:
        return False
    total = sum(segment.size for segment in candidates)
    share = sum(segment.size for segment in dirty) / total if total else 0.0
    if share > log.config.min_cleanable_dirty_ratio or share == 1.0:
        return True
    if log.config.max_compaction_lag_ms == LONG_MAX:
        return False
    first = min((began for segment in dirty if (began := segment.first_timestamp()) >= 0), default=now_ms)
    return now_ms - first > log.config.max_compaction_lag_ms


def _groups(log: Log, segments: list[Segment]) -> Iterator[list[Segment]]:
    """Groups of neighbouring segments that fit into one segment together."""
    group: list[Segment] = []
    for segment in segments:
        fits = (
            0 < len(group) < _GROUP_MAX
            and sum(segment.size for segment in group) + segment.size <= log.config.segment_bytes
            and log.segment_files.end_of(segment) - group[0].base <= indexes.MAX_RELATIVE
        )
        if group and not fits:
            yield group
            group = []
        group.append(segment)
    if group:
        yield group


class _Cleaner:
    """Compacts one group of segments into one segment. The last group of the round ends at ``stop``."""

    def __init__(
        self,
        log: Log,
        group: list[Segment],
        latest: OffsetMap,
        transactions: CompactedTransactions,
        now_ms: int,
        stop: int,
    ) -> None:
        self._log = log
        self._stop = stop
        self._horizon = min(now_ms + log.config.delete_retention_ms, LONG_MAX)
        self._group = group
        self._latest = latest
        self._now_ms = now_ms
        self._store = log.store
        self._name = names.stem(group[0].base)
        self._builder = indexes.IndexBuilder(group[0].base, log.config.index_interval_bytes)
        self._fd = -1
        self._size = self._synced = 0
        self._last_offset = group[0].base
        self._pieces: list[bytes] = []
        self._waiting = 0
        self._changed = len(group) > 1 or group[0].abort_count is not None
        self._transactions = transactions
        self._last_dropped_marker = -1

    def run(self) -> Steps[None]:
        """Write the batches that are kept."""
        self._fd = self._store.open_write(self._name + names.LOG + names.CLEANED, create=True, empty=True)
        for segment in self._group:
            for position, header in segment.walk(0):
                kept = yield from self._keep(segment, position, header)
                if kept is not None:
                    self._add(kept)
                if self._size - self._synced >= _SYNC_BYTES:
                    yield Syncs()
                    self._sync()
                yield None
        self._flush()
        # The new segment takes the age of the old ones: without timestamps, retention goes by the last write.
        self._store.files.set_modified_ms(self._fd, max(segment.modified_ms() for segment in self._group))

    def _keep(self, segment: Segment, position: int, header: BatchHeader) -> Steps[bytes | None]:
        """The batch to write: unchanged, with fewer records or with none; None drops the batch."""
        batch = read_batch(segment, position, header)
        kept: bytes | None = batch
        if header.is_control:
            kept = yield from self._keep_marker(batch, header)
        else:
            self._transactions.note(header)
            if header.count and self._transactions.is_aborted(header):
                kept = emptied(header)
            elif header.count and self._latest.affects(header.base_offset, header.last_offset):
                thin = partial(thinned, self._latest, self._has_expired(header), self._horizon)
                kept = (yield from _decoded(self._log, batch, header, thin)) or batch
            if kept and not read_header(kept).count and not self._is_last_of_producer(header):
                kept = None
        if kept is None and header.next_offset == self._stop:
            # Only the round's last batch may tell a reader or a new replica where the log ends (KAFKA-17076).
            kept = emptied(header)
        self._changed |= kept != batch
        return kept

    def _keep_marker(self, batch: bytes, header: BatchHeader) -> Steps[bytes | None]:
        """The control batch to write; None drops it."""
        state = self._log.producers.get(header.producer_id)
        # Only its markers tell a new replica the epoch of a producer that has no batch in that epoch.
        fences = state is not None and not state.recent and state.epoch == header.producer_epoch
        if not self._transactions.ends_any(header) and not fences and header.has_producer:
            if header.delete_horizon_ms is None:
                dated = partial(rebuilt, b"\1" * min(header.count, 1), self._horizon)
                return (yield from _decoded(self._log, batch, header, dated)) or batch
            is_last = header.next_offset == self._stop
            if self._has_expired(header) and not is_last:
                self._last_dropped_marker = header.base_offset
                return None
        return batch

    def _has_expired(self, header: BatchHeader) -> bool:
        """Whether the batch's tombstones or marker may go. A replica that missed a tombstone would keep the key."""
        horizon = header.delete_horizon_ms
        return horizon is not None and self._now_ms > horizon and not self._log.replica_is_behind

    def _is_last_of_producer(self, header: BatchHeader) -> bool:
        """Whether this is the producer's last batch.

        The producer's next batch is checked against its sequence, also after a start without a snapshot.
        """
        if header.producer_id < 0:
            return False
        state = self._log.producers.get(header.producer_id)
        return state is not None and bool(state.recent) and state.batches[-1].last_offset == header.last_offset

    def _add(self, batch: bytes) -> None:
        header = read_header(batch)
        self._builder.add(header.last_offset, self._size + self._waiting, header.size, header.max_timestamp)
        self._last_offset = header.last_offset
        self._pieces.append(batch)
        self._waiting += len(batch)
        if self._waiting >= _PIECE:
            self._flush()

    def _flush(self) -> None:
        if self._pieces:
            name = self._name + names.LOG + names.CLEANED
            self._size += self._store.write(self._fd, name, self._pieces, self._size)
            self._pieces, self._waiting = [], 0

    def _sync(self) -> None:
        self._store.sync(self._fd, self._name + names.LOG + names.CLEANED)
        self._synced = self._size

    def swap(self) -> None:
        """Put the result in place of the group, unless nothing changed."""
        if not self._changed:
            return
        store, log = self._store, self._log
        self._sync()
        self._builder.finish()
        # A replay from an older snapshot would never find the end of a transaction that was open then.
        log.snapshots.drop_through(self._last_dropped_marker)
        for suffix, data in ((names.INDEX, self._builder.offsets), (names.TIME_INDEX, self._builder.times)):
            store.replace(self._name + suffix + names.SWAP, bytes(data), durable=True)
        store.rename(self._name + names.LOG + names.CLEANED, self._name + names.LOG + names.SWAP)
        store.sync_names()
        try:
            finish_swap(store, self._group[0].base, self._last_offset)
        except StorageError as error:
            # The swap is decided but not finished: the files no longer match the memory. The next start finishes it.
            log.durability.fail(error)
            raise
        new = Segment(store, self._group[0].base, size=self._size)
        new.take_index(self._builder)
        # ``finish_swap`` removes old segments only up to the last offset kept. Later ones have no record left.
        log.segment_files.replace(self._group, new)
        log.watermark.forget_positions()
        drop_merged(store, log.snapshots.offsets, log.segments)

    def discard(self) -> None:
        """Close and remove an unfinished output file."""
        if self._fd >= 0:
            self._store.files.close(self._fd)
            self._fd = -1
        self._store.unlink(self._name + names.LOG + names.CLEANED)

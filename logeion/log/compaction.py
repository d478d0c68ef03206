"""Log compaction: it keeps the last record of each key (KIP-58).

It also keeps tombstones for a while (KIP-534), and each producer's last sequence. Only closed segments that are synced
and wholly below the last stable offset are compacted. The result has no aborted record, and so needs no index of
aborted transactions. It is written beside the old segments and swapped in so that a crash at any point
leaves either the old segments or the new one:

1. The new log is written as ``.log.cleaned`` and synced. Its indexes are written as ``.swap`` files. Then the log is
   renamed to ``.log.swap``: from this rename on the new segment counts.
2. The new log replaces that of the first old segment, then the new indexes do. The other old segments are removed.
3. ``.log.swap`` is removed. While it exists, each start repeats steps 2 and 3.

A reader never misses a record: the new segment is in place before the old ones are removed.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

from logeion.wire.batch import BatchHeader, read_header
from logeion.wire.errors import CorruptMessageError, MalformedError, StorageError
from logeion.wire.records import Record, build_batch

from . import checkpoints, gaps, names
from . import index as indexes
from .compacted_transactions import CompactedTransactions
from .config import LONG_MAX
from .lookup import read_batch
from .producers import ProducerStates
from .segment import Segment
from .store import Store
from .walk import Walk

if TYPE_CHECKING:
    from .log import Log

# Output is written in pieces of about this size.
_PIECE = 1 << 20
# Output is synced each time it has grown by this much, so that no single sync takes long.
_SYNC_BYTES = 4 << 20
_MAX_RELATIVE = 2**31 - 1
# After this long without a write, an overdue active segment is closed without waiting for the next record.
QUIET_MS = 15_000


def compact(log: Log, now_ms: int) -> int:
    """See ``Log.compact``."""
    before = log.size
    for _ in compaction(log, now_ms):
        pass
    return int(before - log.size)


def compaction(log: Log, now_ms: int) -> Iterator[None]:
    """Compaction in steps of one batch; between the steps the log may append, roll and be read.

    A truncation, a reset or retention between two steps ends the compaction early. Raises ``StorageError``.
    """
    log.check_usable()
    if not log.config.compact:
        return
    close_overdue(log, now_ms)
    if log.synced_end > log.durability.recovery_point:
        log.durability.write_recovery_point(log.synced_end)
    candidates = _cleanable(log, now_ms, log.durability.recovery_point)
    first_dirty = _first_dirty(log)
    dirty = [segment for segment in candidates if segment.base >= first_dirty]
    if not dirty or not _worthwhile(log, candidates, dirty, now_ms):
        return
    generation, start = log.generation, log.start_offset
    latest: dict[bytes, int] = {}
    transactions = CompactedTransactions(log.aborts.ending_from(0))
    mapped = 0
    for segment in dirty:
        for position, header in segment.walk(0):
            if not header.is_control and not transactions.is_aborted(header):
                for record in read_batch(segment, position, header, log.config) or ():
                    if record.key is not None:
                        latest[_hashed(record.key)] = record.offset
            yield
            if log.generation != generation or log.start_offset != start:
                return
        mapped += 1
        if len(latest) >= log.config.compaction_keys:
            break
    done = dirty[:mapped]
    stop = log.segment_files.end_of(done[-1], log.end_offset)
    gaps.allow(log.store, stop, log.end_offset)
    for group in _groups(log, [segment for segment in candidates if segment.base < stop]):
        cleaner = _Cleaner(log, group, latest, transactions, now_ms)
        try:
            for _ in cleaner.run():
                yield
                if log.generation != generation or log.start_offset != start:
                    return
            cleaner.swap()
        finally:
            cleaner.discard()
    log.store.replace(names.CLEANER, checkpoints.encode_offset(stop), durable=False)


def is_due(log: Log, now_ms: int) -> bool:
    """Whether a compaction would have work. A log at rest stays at rest. Raises ``StorageError``."""
    if not log.config.compact:
        return False
    if _is_overdue(log, now_ms):
        return True
    candidates = _cleanable(log, now_ms, max(log.synced_end, log.durability.recovery_point))
    first_dirty = _first_dirty(log) if candidates else 0
    dirty = [segment for segment in candidates if segment.base >= first_dirty]
    return bool(dirty) and _worthwhile(log, candidates, dirty, now_ms)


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
    limit = min(log.last_stable_offset, recovery_point)
    youngest = now_ms - log.config.min_compaction_lag_ms
    found = []
    for segment in log.segments.values():
        if (
            segment is log.active
            or log.segment_files.end_of(segment, log.end_offset) > limit
            or segment in log.unsynced
        ):
            break
        if log.config.min_compaction_lag_ms and segment.youngest_ms() > youngest:
            break
        found.append(segment)
    return found


def _first_dirty(log: Log) -> int:
    data = log.store.read(names.CLEANER, checkpoints.LIMIT)
    try:
        checkpoint = checkpoints.decode_offset(data) if data else 0
    except MalformedError:
        checkpoint = 0  # everything is compacted once more, which changes nothing
    return checkpoint if checkpoint <= log.end_offset else 0


def _worthwhile(log: Log, candidates: list[Segment], dirty: list[Segment], now_ms: int) -> bool:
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
            group
            and sum(one.size for one in group) + segment.size <= log.config.segment_bytes
            and log.segment_files.end_of(segment, log.end_offset) - group[0].base <= _MAX_RELATIVE
        )
        if group and not fits:
            yield group
            group = []
        group.append(segment)
    if group:
        yield group


def _hashed(key: bytes) -> bytes:
    """The key if it has less than 16 bytes, else a hash of 16 bytes; so no short key can equal a hash."""
    return key if len(key) < 16 else hashlib.blake2b(key, digest_size=16).digest()


def _rebuilt(header: BatchHeader, kept: list[Record], horizon: int | None) -> bytes:
    """The batch with only these records, and this delete horizon."""
    return build_batch(
        kept,
        codec=header.codec if kept else 0,
        base_offset=header.base_offset,
        last_offset=header.last_offset,
        leader_epoch=header.leader_epoch,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
        transactional=header.is_transactional,
        control=header.is_control,
        append_time_ms=header.max_timestamp if header.log_append_time else None,
        delete_horizon_ms=horizon,
        # Retention goes by the newest timestamp of a segment, also when no record is left in it.
        max_timestamp=None if kept else header.max_timestamp,
    )


class _Cleaner:
    """Compacts one group of segments into one segment."""

    def __init__(
        self, log: Log, group: list[Segment], latest: dict[bytes, int], transactions: CompactedTransactions, now_ms: int
    ) -> None:
        self._log = log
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

    def run(self) -> Iterator[None]:
        """Write the batches that are kept; each step handles one batch."""
        self._fd = self._store.open_write(self._name + names.LOG + names.CLEANED, create=True, empty=True)
        for segment in self._group:
            for position, header in segment.walk(0):
                kept = self._keep(segment, position, header)
                if kept is not None:
                    self._add(kept)
                yield
        self._flush()
        # The new segment takes the age of the old ones: without timestamps, retention goes by the last write.
        self._store.files.set_modified_ms(self._fd, max(segment.modified_ms() for segment in self._group))
        self._sync()

    def _keep(self, segment: Segment, position: int, header: BatchHeader) -> bytes | None:
        """The batch to write: unchanged, with fewer records or with none; None drops the batch."""
        if header.is_control:
            return self._keep_marker(segment, position, header)
        self._transactions.note(header)
        if not header.count:
            keeps = self._is_last_of_producer(header)
            self._changed |= not keeps
            return segment.read(position, header.size) if keeps else None
        aborted = self._transactions.is_aborted(header)
        records = [] if aborted else read_batch(segment, position, header, self._log.config)
        if records is None:
            return segment.read(position, header.size)
        horizon = header.delete_horizon_ms
        expired = horizon is not None and self._now_ms > horizon
        kept = [record for record in records if self._retained(record, expired)]
        tombstones = any(record.value is None for record in kept)
        if len(kept) == header.count and (horizon is not None or not tombstones):
            return segment.read(position, header.size)
        self._changed = True
        if not kept and not self._is_last_of_producer(header):
            return None
        if tombstones and horizon is None:
            horizon = self._now_ms + self._log.config.delete_retention_ms
        return _rebuilt(header, kept, horizon if tombstones else None)

    def _keep_marker(self, segment: Segment, position: int, header: BatchHeader) -> bytes | None:
        """The control batch to write; None drops it."""
        state = self._producers.get(header.producer_id)
        # Only its markers tell a new replica the epoch of a producer that has no batch in that epoch.
        fences = state is not None and not state.batches and state.epoch == header.producer_epoch
        if not self._transactions.ends_any(header) and not fences and header.has_producer:
            if header.delete_horizon_ms is None:
                self._changed = True
                records = read_batch(segment, position, header, self._log.config) or []
                return _rebuilt(header, records, min(self._now_ms + self._log.config.delete_retention_ms, LONG_MAX))
            if self._now_ms > header.delete_horizon_ms and not self._log.keeps_markers:
                self._changed, self._last_dropped_marker = True, header.base_offset
                return None
        return segment.read(position, header.size)

    def _retained(self, record: Record, expired: bool) -> bool:
        if record.key is None:
            return False
        if record.value is None and expired:
            return False
        return record.offset >= self._latest.get(_hashed(record.key), -1)

    def _is_last_of_producer(self, header: BatchHeader) -> bool:
        """Whether this is the producer's last batch.

        The producer's next batch is checked against its sequence, also after a start without a snapshot.
        """
        if header.producer_id < 0:
            return False
        state = self._producers.get(header.producer_id)
        return state is not None and bool(state.batches) and state.batches[-1].last_offset == header.last_offset

    @property
    def _producers(self) -> ProducerStates:
        return self._log.producers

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
            if self._size - self._synced >= _SYNC_BYTES:
                self._sync()

    def _sync(self) -> None:
        self._store.sync(self._fd, self._name + names.LOG + names.CLEANED)
        self._synced = self._size

    def swap(self) -> None:
        """Put the result in place of the group, unless nothing changed."""
        if not self._changed:
            return
        store, log = self._store, self._log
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
        log.forget_positions()

    def discard(self) -> None:
        """Close and remove an unfinished output file."""
        if self._fd >= 0:
            self._store.files.close(self._fd)
            self._fd = -1
        self._store.unlink(self._name + names.LOG + names.CLEANED)


def finish_swap(store: Store, base: int, last: int | None = None) -> None:
    """Steps 2 and 3 of a swap (see the module's description), safe to repeat. Raises ``StorageError``.

    ``last`` is the new segment's last offset; a start, which does not know it, reads it from the file.
    """
    name = names.stem(base)
    swap = name + names.LOG + names.SWAP
    if last is None:
        last = _last_offset(store, base, swap)
    store.unlink(name + names.LOG + names.CLEANED)
    store.link(swap, name + names.LOG + names.CLEANED)
    store.rename(name + names.LOG + names.CLEANED, name + names.LOG)
    for suffix in (names.INDEX, names.TIME_INDEX):
        if store.files.exists(store.path(name + suffix + names.SWAP)):
            store.rename(name + suffix + names.SWAP, name + suffix)
    # An index of aborted transactions goes after its records, for the sake of readers: see ``LogView.aborted``.
    store.unlink(name + names.TXN_INDEX)
    for entry in store.list():
        parts = names.parse(entry.name)
        if (
            parts is not None
            and not parts.state
            and base < parts.base <= last
            and parts.kind in names.ALL_SEGMENT_FILES
        ):
            store.unlink(entry.name)
    store.sync_names()
    store.unlink(swap)


def _last_offset(store: Store, base: int, swap: str) -> int:
    fd = store.open_read(swap)
    try:
        walk = Walk(store.files, fd, 0, store.files.size(fd), next_offset=base)
        last = base
        for _position, header in walk:
            last = header.last_offset
        if walk.fault:
            raise CorruptMessageError(walk.fault)
        return last
    except (OSError, CorruptMessageError) as error:
        path = store.path(swap)
        raise StorageError(f"cannot read {path}: {error}", path) from error
    finally:
        store.files.close(fd)

"""Producers and transactions after a start or a truncation: the newest snapshot, then the batch headers after it."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from functools import partial
from typing import NamedTuple

from sortedcontainers import SortedDict

from logeion.wire.batch import TRANSACTIONAL, BatchHeader
from logeion.wire.errors import MalformedError, StorageError

from ..disk.segment import Segment
from ..disk.segments import Segments
from ..disk.store import Store
from ..formats import names, producer_snapshot
from ..formats.producer import REMEMBERED
from ..formats.txn_index import Ended
from ..transactions.aborts import Aborts
from ..transactions.producers import ProducerStates
from ..transactions.stability import Stability
from .point_plan import PointPlan
from .snapshots import Snapshots


class Replayed(NamedTuple):
    """The result of a replay; ``batches`` follow the newest snapshot."""

    producers: ProducerStates
    aborts: Aborts
    stability: Stability
    batches: int


class ProducerStateManager:
    """What a log's batches say about producers and their transactions, and the ``snapshots`` that shorten a replay."""

    producers: ProducerStates
    aborts: Aborts
    stability: Stability

    def __init__(
        self, segments: Segments, replayed: Replayed, snapshots: list[int], recovery_point: int, now_ms: int
    ) -> None:
        self._segments = segments
        self.producers, self.aborts, self.stability, batches = replayed
        self.snapshots: Snapshots = Snapshots(segments.store, snapshots, batches, recovery_point, now_ms)
        self._in_steps = False

    def enable_chunked_snapshots(self) -> None:
        """From now on, leave large snapshots pending for a caller of ``Snapshots.write_next_chunk``."""
        self._in_steps = True
        segments = self._segments
        if self._has_many_producers() and self.snapshots.newest_offset_up_to(segments.end) < segments.active.base:
            # The last roll's snapshot was not finished. Retention would remove the batches that it stands for.
            self.snapshots.queue_snapshot(segments.end, self.producers.encode_snapshot_chunks())

    def disable_chunked_snapshots(self) -> None:
        """Undo ``enable_chunked_snapshots``, and give up the pending snapshots."""
        self._in_steps = False
        self.snapshots.cancel_pending()

    def _has_many_producers(self) -> bool:
        return len(self.producers) > producer_snapshot.PIECE_PRODUCERS

    def write_snapshot(self, offset: int) -> None:
        """Write the producers' state as of this offset, without a sync. Raises ``StorageError``."""
        self.aborts.drop_unconfirmed_entries(self._segments.active)
        if self._in_steps and (self._has_many_producers() or self.snapshots.pending):
            self.snapshots.queue_snapshot(offset, self.producers.encode_snapshot_chunks())
        else:
            self.snapshots.write(offset, self.producers.encode_snapshot(), self._segments.by_base)

    def forget_expired_producers(self, producer_ids: Iterable[int]) -> None:
        """Forget these producers. A snapshot keeps the next start from reading them from their batches again."""
        if self.producers.forget_producers(producer_ids):
            try:
                self.write_snapshot(self._segments.end)
            except StorageError as error:
                self._segments.store.record_warning(str(error))

    def prepare_recovery_point(self, before: int, offset: int) -> PointPlan:
        """Prepare the recovery point's rise from ``before`` to ``offset``, without a sync. Raises ``StorageError``."""
        by_base, store = self._segments.by_base, self._segments.store
        segment: Segment = by_base.peekitem(max(by_base.bisect_right(offset) - 1, 0))[1]
        if offset == self._segments.end:
            # A start does not check a segment that ends at the point. So a roll there must find nothing to write.
            segment.finalize_time_index()
        indexed, indexes = segment.summarize_indexes_below(offset), list[str]()
        if offset > segment.base:
            counts = {names.INDEX: segment.index_count, names.TIME_INDEX: segment.time_count}
            indexes = [segment.name + suffix for suffix, count in counts.items() if count]
        aborts = self.aborts.prepare_sync(before, offset)
        newest = self.snapshots.keep_for_recovery_point(offset)
        due = [
            names.segment_stem(at) + names.SNAPSHOT
            for at in self.snapshots.offsets
            if before <= at < newest or at == newest
        ]
        snapshots = [name for name in due if store.files.exists(store.file_path(name))]
        return PointPlan(
            indexes,
            aborts + snapshots,
            indexed,
            partial(self._on_recovery_point_synced, newest),
            self.aborts.on_sync_failed,
        )

    def _on_recovery_point_synced(self, snapshot: int) -> None:
        self.aborts.on_synced()
        self.snapshots.on_synced(snapshot)

    def rebuild_from_log(self, high_watermark: int, now_ms: int) -> None:
        """Replay the log after a cut. Raises ``StorageError``."""
        segments = self._segments
        self.producers, self.aborts, self.stability, _ = replay_producer_state(
            segments.store, segments.by_base, self.snapshots.offsets, segments.end, high_watermark, now_ms, segments.end
        )


def replay_producer_state(
    store: Store,
    segments: SortedDict[int, Segment],
    snapshots: list[int],
    end: int,
    high_watermark: int,
    now_ms: int,
    trusted: int,
) -> Replayed:
    """The state as of ``end``. The indexes of aborted transactions are brought in line. Raises ``StorageError``.

    The replay begins at the newest snapshot up to offset ``trusted``.
    Snapshots that cannot be read are removed, from ``snapshots`` too. A producer that is found in a batch header counts
    as having appended now: the header says when the batch was made, not when it arrived.
    """
    start, producers = _load_newest_snapshot(store, snapshots, min(trusted, end))
    batches, ended = _replay_batches(producers, _batch_headers_between(segments, start, end), high_watermark, now_ms)
    aborts = Aborts(store, segments)
    aborts.rewrite_entries_from(start, [marker for marker in ended if not marker.commit])
    # A snapshot does not name the transactions that ended just before it. A committed one may be read at once, as its
    # coordinator writes a lost marker again. An aborted one must wait: its entry is lost with its marker.
    stability = Stability()
    stability.add_ended_transactions(
        [abort for abort in aborts.read_aborts_from(high_watermark) if abort.last_offset < start], high_watermark
    )
    stability.add_ended_transactions(ended, high_watermark)
    return Replayed(producers, aborts, stability, batches)


def advance_producer_state(
    producers: ProducerStates, segments: SortedDict[int, Segment], start: int, end: int, now_ms: int
) -> None:
    """Bring the state as of ``start`` to ``end``, and change no file. Raises ``StorageError``."""
    _replay_batches(producers, _batch_headers_between(segments, start, end), end, now_ms)


def _load_newest_snapshot(store: Store, snapshots: list[int], end: int) -> tuple[int, ProducerStates]:
    for offset in sorted((snapshot for snapshot in snapshots if snapshot <= end), reverse=True):
        name = names.segment_stem(offset) + names.SNAPSHOT
        try:
            return offset, ProducerStates.decode_snapshot(store.read_small_file(name, 1 << 30) or b"")
        except MalformedError:
            store.unlink(name)
            snapshots.remove(offset)
    return 0, ProducerStates()


def _batch_headers_between(
    segments: SortedDict[int, Segment], start: int, end: int
) -> Iterator[tuple[Segment, int, BatchHeader]]:
    if start >= end:
        return
    for segment in list(segments.values())[max(segments.bisect_right(start) - 1, 0) :]:
        found = segment.locate_batch(start) if start > segment.base else (0, None)
        for position, header in segment.walk_batches(found[0]) if found is not None else ():
            if header.base_offset >= end:
                return
            if header.base_offset >= start:
                yield segment, position, header


def _replay_batches(
    producers: ProducerStates, headers: Iterator[tuple[Segment, int, BatchHeader]], high_watermark: int, now_ms: int
) -> tuple[int, list[Ended]]:
    """Returns the number of batches, and the transactions that were aborted or end above the high watermark."""
    batches = 0
    ended: list[Ended] = []
    # Outside of transactions only the last batches of a producer count. The one that appended longest ago comes first.
    last: dict[int, deque[BatchHeader]] = {}

    def apply_pending_batches(producer: int) -> None:
        for batch in last.pop(producer, ()):
            producers.apply_batch(batch, batch.base_offset, now_ms)

    for segment, position, header in headers:
        batches += 1
        producer = header.producer_id
        if producer < 0:
            continue
        if not header.attributes & TRANSACTIONAL:
            kept = last[producer] = last.pop(producer) if producer in last else deque(maxlen=REMEMBERED)
            kept.append(header)
            continue
        apply_pending_batches(producer)
        if not header.is_control:
            producers.apply_batch(header, header.base_offset, now_ms)
            continue
        done = producers.apply_marker(header, segment.read_marker_at(position, header), header.base_offset, now_ms)
        if done is not None and (not done.commit or done.last_offset >= high_watermark):
            ended.append(done)
    for producer in list(last):
        apply_pending_batches(producer)
    return batches, ended

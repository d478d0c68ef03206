"""The records of one group in one partition: which are available, locked, delayed, postponed or archiving. Pure.

Only unfinished records are kept, as runs. Every other record below ``end`` is finished, and no record from ``end`` on
was ever delivered. So memory does not depend on the backlog.

Each event is a method that returns what the shell must send. A write is not the effect of one event: ``changes`` is the
part of the state that is not stored yet. It merges many events, and the writer takes it when there is room for a write.
Acquiring is not stored.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Hashable
from operator import attrgetter

import msgspec
from msgspec.structs import replace

from logeion.wire.errors import InvalidRecordStateError, InvalidRequestError
from logeion.wire.reasons import Reason
from logeion.wire.schema.share_records import ACK_ACCEPT, ACK_REJECT, ACK_RELEASE, ACK_RENEW, POSTPONED_MAX_MS

from ..messages import ARCHIVING, AVAILABLE, FINISHED, Acknowledge, Acquire, FileSpan, QueueProgress, StoredRange
from ..rules.queue_settings import KEYS, QueueSettings
from .acknowledgements import POSTPONED, UNSTARTED, check_well_formed, split_ranges_by_type
from .reasons import Reasons
from .runs import Run, Runs

# The limits of unfinished runs and records while records may overtake. At either limit, no new ones are handed out.
OPEN_RUNS_MAX, OPEN_RECORDS_MAX = 10_000, 100_000
# Beyond this share of either limit, the success of a new record makes room: the most tried records die early. The rest
# is for failures in a row, after which a further success must still be possible.
CROWDED = 0.9
# The most records that die early for one success.
CROWDED_OUT_MAX = 100
# Up to this number of delayed runs, each record has its own jitter. Beyond it, records that fail together stay so.
SPREAD_RUNS_MAX = 1_000
# Ranges are halved in at most this number of last attempts. Earlier, that would only slow down the end of an outage.
HALVINGS_MAX = 12
# The maximum number of batches that one acquisition looks at, and of offsets that it takes of one batch.
BATCHES_MAX, BATCH_OFFSETS_MAX = 1_000, 10_000


class Batch(msgspec.Struct, frozen=True, gc=False):
    """The offsets of a stored batch. Without a ``span`` they have nothing to deliver: a hole, or aborted records."""

    first: int
    last: int
    span: FileSpan | None = None
    is_marker: bool = False


BatchAt = Callable[[int], Batch | None]
"""The batch that has this offset; None if that cannot be read now."""


class QueueMachine:
    """``inherited_end``: an earlier Queue may have handed out the records below this offset."""

    def __init__(self, progress: QueueProgress, settings: QueueSettings, now_ms: int, inherited_end: int = 0) -> None:
        self.settings: QueueSettings = settings
        self.end: int = progress.end
        self.dead: int = progress.dead
        self.deleted: int = progress.deleted
        self.ready: Runs = Runs()
        self.delayed: Runs = Runs()
        # The records that a worker has postponed, and those of them that are due. Both keep their ``due_ms``.
        self.postponed: Runs = Runs()
        self.resumed: Runs = Runs()
        self.locked: Runs = Runs()
        self.archiving: Runs = Runs()
        self._available = (self.ready, self.delayed, self.postponed, self.resumed)
        self._unfinished = (*self._available, self.locked, self.archiving)
        self.reasons: Reasons = Reasons()
        self.changes: list[StoredRange] = []
        # No lock and no delay ends before this time.
        self.due_ms: float = math.inf
        self._log_start = 0
        self._inherited_end = inherited_end
        # The records that have failed their first attempt since the last success.
        self._new_failures = 0
        # Whether the last acquisition took resumed records, and the last other one those that had failed repeatedly.
        self._has_resumed = self._has_retried = False
        for stored in progress.ranges:
            run = Run.from_stored(stored)
            if run.state == ARCHIVING:
                self.archiving.add(run)
            else:
                # The clock of the last leader may have been far ahead.
                longest_ms = POSTPONED_MAX_MS if run.is_postponed else settings.redelivery_delays_ms(run.count)[1]
                due_ms = min(run.due_ms, now_ms + longest_ms)
                self._make_available(replace(run, due_ms=due_ms, width=run.size), now_ms)

    # Questions

    @property
    def start_offset(self) -> int:
        """Kafka's start offset: all records below it are finished."""
        start = self.end
        for runs in self._unfinished:
            if runs.all and runs.all[0].first < start:
                start = runs.all[0].first
        return start

    def has_acquirable_records(self, readable_end: float) -> bool:
        """Whether an acquisition would get anywhere, if the log can be read below this offset."""
        if self._free_lock_count() <= 0:
            return False
        if self.resumed.all and self.resumed.all[0].first < readable_end:
            return True
        if self.ready.all:
            return self.ready.all[0].first < readable_end
        return self.end < readable_end and self._new_record_capacity() > 0

    def blocking_limit(self, readable_end: float) -> str:
        """The name of the limit that withholds readable records; empty if there is none."""
        first = min((runs.all[0].first for runs in (self.ready, self.resumed) if runs.all), default=self.end)
        if first >= readable_end or self.has_acquirable_records(readable_end):
            return ""
        if self.settings.limits_by_lock_count and self._free_lock_count() > 0:
            return "the fixed limit on a queue's unfinished records"
        return KEYS["locks_max"]

    @property
    def awaits_postponed_records(self) -> bool:
        """Whether new records wait at a limit towards which postponed ones count."""
        return bool(self.postponed.all) and not self.archiving.all and self._new_record_capacity() <= 0

    def _free_lock_count(self) -> float:
        return self.settings.locks_max - self.locked.size if self.settings.limits_by_lock_count else math.inf

    def _new_record_capacity(self) -> int:
        if not self.settings.limits_by_lock_count:
            return max(self.start_offset, self._log_start) + self.settings.locks_max - self.end
        if sum(len(runs.all) for runs in self._unfinished) >= OPEN_RUNS_MAX:
            return 0
        return OPEN_RECORDS_MAX - sum(runs.size for runs in self._unfinished)

    def pop_changes(self, *, whole: bool) -> QueueProgress:
        """What is to be stored: the changes since the last call, or the ``whole`` progress."""
        ranges, self.changes = self.changes, []
        if whole:
            ranges = [run.to_stored() for runs in (*self._available, self.archiving) for run in runs.all]
            ranges += (StoredRange(run.first, run.last, AVAILABLE, run.count - 1) for run in self.locked.all)
            ranges.sort(key=lambda stored: stored.first)
        return QueueProgress(self.end, ranges, self.dead, self.deleted)

    # Acquiring

    def acquire_records(
        self, wish: Acquire, lane: Hashable, batch_at: BatchAt, now_ms: int
    ) -> tuple[list[tuple[int, int, int]], list[FileSpan]]:
        """Lock records, the lowest offsets first. Returns each (first, last, delivery count), and the batches."""
        most = int(min(wish.max_records, self._free_lock_count()))
        acquisition = _Acquisition(wish, most)
        # Resumed records take turns with all others, because they may be postponed for ever.
        turns = (self._acquire_resumed, self._acquire_others)
        for take in reversed(turns) if self._has_resumed else turns:
            acquisition.records = most
            take(acquisition, batch_at)
            if acquisition.runs:
                self._has_resumed = acquisition.runs[0].is_postponed
                break
        due_ms = now_ms + self.settings.lock_ms
        ranges: list[tuple[int, int, int]] = []
        for run in acquisition.runs:
            count = run.count + 1
            self.locked.add(Run(run.first, run.last, AVAILABLE, count, due_ms, False, run.width, wish.member, lane))
            self.due_ms = min(self.due_ms, due_ms)
            if ranges and ranges[-1][1:] == (run.first - 1, count):
                ranges[-1] = (ranges[-1][0], run.last, count)
            else:
                ranges.append((run.first, run.last, count))
        return ranges, acquisition.spans

    def _acquire_resumed(self, acquisition: _Acquisition, batch_at: BatchAt) -> None:
        """Take the runs that have been due longest. By offset, the same ones would come again and again."""
        if not self.resumed.all:
            return
        chosen, room = [], acquisition.records
        for run in heapq.nsmallest(min(room, BATCHES_MAX), self.resumed.all, key=attrgetter("due_ms")):
            if room > 0:
                chosen.append(run)
                room -= run.size
        for run in sorted(chosen, key=attrgetter("first")):
            if not self._acquire_again(acquisition, batch_at, run, self.resumed):
                return

    def _acquire_others(self, acquisition: _Acquisition, batch_at: BatchAt) -> None:
        most = acquisition.records
        # Retries take turns with the others, because many slow failures could keep all workers busy for hours.
        if self._has_retried and self.settings.retry_delay_ms:
            self._acquire_in_order(acquisition, batch_at, [run for run in self.ready.all if run.count < 2])
        if not acquisition.runs:
            acquisition.records = most
            self._acquire_in_order(acquisition, batch_at, self.ready.all[:BATCHES_MAX])
        if acquisition.runs:
            self._has_retried = acquisition.runs[0].count >= 2

    def _acquire_in_order(self, acquisition: _Acquisition, batch_at: BatchAt, ready: list[Run]) -> None:
        """Take these ready runs, and then new records."""
        have_fitted = all(self._acquire_again(acquisition, batch_at, run, self.ready) for run in ready)
        if have_fitted and not acquisition.throttled:
            self._acquire_new_records(acquisition, batch_at)

    def _acquire_again(self, acquisition: _Acquisition, batch_at: BatchAt, run: Run, source: Runs) -> bool:
        """Returns whether the whole run has fitted."""
        first, most = run.first, self._redelivery_batch_limit(run)
        while first <= run.last:
            if acquisition.runs and (most == 1 or acquisition.throttled != (most is not None)):
                return False
            if (batch := acquisition.next_batch_if_fits(batch_at, first)) is None:
                return False
            last = min(run.last, batch.last)
            if batch.span is None:
                self._mark_finished(source.pop_range(first, last))
            else:
                if most is not None and not acquisition.runs:
                    acquisition.throttled, acquisition.records = True, min(acquisition.records, most)
                last = acquisition.reserve_offsets(batch.span, first, last)
                acquisition.runs += source.pop_range(first, last)
            first = last + 1
        return True

    def _redelivery_batch_limit(self, run: Run) -> int | None:
        """The most records that go out together with these; None without a limit.

        A record that kills its worker must not use up the attempts of its neighbours. So from half of the attempts on
        the ranges are halved, and the last attempt goes alone.
        """
        limit = self.settings.delivery_limit
        halvings = run.count - max(2, (limit + 1) // 2, limit - HALVINGS_MAX) + 1
        if halvings <= 0:
            return None
        return 1 if run.count >= limit - 1 else max(1, run.width >> halvings)

    def _acquire_new_records(self, acquisition: _Acquisition, batch_at: BatchAt) -> None:
        acquisition.records = min(acquisition.records, self._new_record_capacity())
        first = self.end
        while (batch := acquisition.next_batch_if_fits(batch_at, self.end)) is not None:
            if batch.span is not None:
                self.end = acquisition.reserve_offsets(batch.span, self.end, batch.last) + 1
                if self.end <= batch.last:
                    break
            else:
                acquisition.add_undelivered_offsets(first, self.end - 1)
                self._skip_to(batch.last + 1)
                first = self.end
        acquisition.add_undelivered_offsets(first, self.end - 1)

    def return_unsent_records(self, member: str, ranges: list[tuple[int, int, int]]) -> None:
        """The member never got these ranges: undo their acquisition."""
        for first, last, count in ranges:
            for run in list(self.locked.iter_range(first, last)):
                if (run.member, run.count) == (member, count):
                    self._undo_acquisition(self.locked.pop_range(run.first, run.last))

    # Acknowledging

    def apply_acknowledgements(self, message: Acknowledge, now_ms: int) -> None:
        """Apply all acknowledgements. Raises ``KafkaError``, and then changes nothing."""
        check_well_formed(message, may_renew=self.settings.may_renew)
        start = self.start_offset
        for first, last, _ in message.ranges:
            # Kafka confirms what lies below the start. But an earlier Queue's lock must not pass as held.
            if first < min(start, self._inherited_end):
                raise _no_lock_error(first)
            if last >= start:
                self._check_locks_held(message.member, max(first, start), last, start)
        may_die = 0
        for first, last, kind, reason in split_ranges_by_type(message, start):
            runs = self.locked.pop_range(first, last)
            if reason is not None and kind in (ACK_RELEASE, ACK_REJECT) and self.settings.dead_letter_topic:
                self._record_failure_reason(runs, reason, rejected=kind == ACK_REJECT)
            if kind == ACK_RENEW:
                self._renew_locks(runs, now_ms + self.settings.lock_ms)
            elif kind == ACK_RELEASE:
                self._redeliver_or_mark_dead(runs, now_ms)
            elif kind == UNSTARTED:
                self._undo_acquisition(runs)
            elif kind == POSTPONED:
                self._postpone(runs, now_ms + min(message.postponed_ms[first], POSTPONED_MAX_MS), now_ms)
            elif kind == ACK_REJECT:
                for run in runs:
                    self._mark_dead(run, rejected=True)
            else:
                self._mark_finished(runs)
                if self._new_failures and kind == ACK_ACCEPT and runs:
                    may_die += self._count_room_to_make(runs)
                    self._new_failures = 0
        if may_die and self.settings.dead_letter_topic and self._is_crowded():
            self._give_up_most_tried(may_die)

    def _count_room_to_make(self, accepted: list[Run]) -> int:
        """0 at the end of an outage: only retries succeed, or most open records have failed in one long row."""
        if self._new_failures > max(CROWDED_OUT_MAX, (self.ready.size + self.delayed.size + self.locked.size) // 2):
            return 0
        return min(2 * self._new_failures, CROWDED_OUT_MAX * sum(run.size for run in accepted if run.count == 1))

    def _is_crowded(self) -> bool:
        """Archiving records leave by themselves. No record dies for a crowd of which most are postponed."""
        tried, postponed = (self.locked, self.ready, self.delayed), (self.postponed, self.resumed)
        ranges = [sum(len(runs.all) for runs in sets) for sets in (tried, postponed)]
        records = [sum(runs.size for runs in sets) for sets in (tried, postponed)]
        return any(
            own > others and own + others >= CROWDED * limit
            for (own, others), limit in ((ranges, OPEN_RUNS_MAX), (records, OPEN_RECORDS_MAX))
        )

    def _give_up_most_tried(self, most: int) -> None:
        """Make room for new records. At most this number of records die."""
        waiting = [*self.delayed.all, *(run for run in self.ready.all if run.count >= 2)]
        for run in heapq.nlargest(most, waiting, key=attrgetter("count")):
            if most <= 0 or not self._is_crowded():
                return
            last = min(run.last, run.first + most - 1)
            (dying,) = (self.delayed if run.due_ms else self.ready).pop_range(run.first, last)
            self._mark_dead(dying, rejected=False)
            most -= dying.size

    def _record_failure_reason(self, runs: list[Run], reason: Reason, *, rejected: bool) -> None:
        # Only in a group with copies has the Gateway checked that the worker may write to the letters' topic.
        kept = reason if self.settings.copies_records else Reason(reason.exception)
        for run in runs:
            self.reasons.record_reason(run, kept, dead=rejected or run.count >= self.settings.delivery_limit)

    def _check_locks_held(self, member: str, first: int, last: int, start: int) -> None:
        if last >= max(self.end, self._inherited_end) and start < self.end:
            raise InvalidRequestError(f"offset {last} was never acquired")
        for run in self.locked.iter_range(first, last):
            if run.first > first or run.member != member:
                break
            first = run.last + 1
        if first <= last:
            raise _no_lock_error(first)

    def _renew_locks(self, runs: list[Run], due_ms: int) -> None:
        for run in runs:
            self.locked.add(replace(run, due_ms=due_ms))
            self.due_ms = min(self.due_ms, due_ms)

    def release_locks(self, lane: Hashable, member: str | None, now_ms: int) -> None:
        """Release what this member, or any member, has acquired on this lane. The attempts count."""
        for run in [run for run in self.locked.all if run.lane == lane and member in (None, run.member)]:
            self._redeliver_or_mark_dead(self.locked.pop_range(run.first, run.last), now_ms)

    def skip_transaction_markers(self, batch_at: BatchAt) -> None:
        """Finish the transaction markers and gaps that are next in turn, or they would later count as deleted jobs."""
        while True:
            offset = self.ready.all[0].first if self.ready.all else self.end
            batch = batch_at(offset)
            if batch is None or (batch.span is not None and not batch.is_marker):
                return
            if self.ready.all:
                self._mark_finished(self.ready.pop_range(offset, batch.last))
            else:
                self._skip_to(batch.last + 1)

    def on_archived(self, first: int, last: int) -> None:
        """The dead letters of these offsets are durable."""
        self._mark_finished(self.archiving.pop_range(first, last))

    # Time, and the log's start

    def on_timer(self, now_ms: int) -> None:
        """End the locks and the delays that are due."""
        if now_ms < self.due_ms:
            return
        for run in [run for run in self.locked.all if run.due_ms <= now_ms]:
            self._redeliver_or_mark_dead(self.locked.pop_range(run.first, run.last), now_ms)
        for runs in (self.delayed, self.postponed):
            for run in [run for run in runs.all if run.due_ms <= now_ms]:
                runs.pop_range(run.first, run.last)
                self._make_available(run, now_ms)
        timed = (*self.locked.all, *self.delayed.all, *self.postponed.all)
        self.due_ms = min((run.due_ms for run in timed), default=math.inf)

    def extend_locks(self, stalled_ms: int) -> None:
        """The Queue has not run for ``stalled_ms``, so it could read no acknowledgement and no renewal."""
        self.locked.all[:] = [replace(run, due_ms=run.due_ms + stalled_ms) for run in self.locked.all]

    def advance_log_start(self, log_start: int) -> int:
        """The log has no records below this offset. Returns the number of unfinished offsets that this has cost.

        Locked records stay with their workers.
        """
        self._log_start, deleted = log_start, 0
        for runs in self._available:
            if runs.all and runs.all[0].first < log_start:
                gone = runs.pop_range(0, log_start - 1)
                deleted += sum(run.size for run in gone)
                self._mark_finished(gone)
        if self.end < log_start:
            deleted += log_start - self.end
            self._skip_to(log_start)
        self.deleted += deleted
        return deleted

    # Changes of state

    def _undo_acquisition(self, runs: list[Run]) -> None:
        """Takes an acquisition back. It was not stored, so this is no change to store."""
        for run in runs:
            self.ready.add(Run(run.first, run.last, count=run.count - 1, width=run.width))

    def _postpone(self, runs: list[Run], due_ms: int, now_ms: int) -> None:
        for run in runs:
            postponed = Run(run.first, run.last, AVAILABLE, run.count - 1, due_ms, True, run.width)
            self._make_available(postponed, now_ms)
            self.changes.append(postponed.to_stored())

    def _redeliver_or_mark_dead(self, runs: list[Run], now_ms: int) -> None:
        for run in runs:
            if run.count >= self.settings.delivery_limit:
                self._mark_dead(run, rejected=False)
                continue
            self._new_failures += run.size if run.count == 1 else 0
            shortest, longest = self.settings.redelivery_delays_ms(run.count)
            is_spread = shortest < longest and len(self.delayed.all) + run.size <= SPREAD_RUNS_MAX
            step = 1 if is_spread else run.size
            for first in range(run.first, run.last + 1, step):
                due_ms = now_ms + self.settings.redelivery_delay_ms(run.count, first) if longest else 0
                released = Run(first, first + step - 1, AVAILABLE, run.count, due_ms, width=run.width)
                self._make_available(released, now_ms)
                self.changes.append(released.to_stored())

    def _make_available(self, run: Run, now_ms: int) -> None:
        if run.due_ms > now_ms:
            (self.postponed if run.is_postponed else self.delayed).add(run)
            self.due_ms = min(self.due_ms, run.due_ms)
        elif run.is_postponed:
            self.resumed.add(run)
        else:
            self.ready.add(replace(run, due_ms=0))

    def _mark_dead(self, run: Run, *, rejected: bool) -> None:
        self.dead += run.size
        if self.settings.dead_letter_topic:
            dead = Run(run.first, run.last, ARCHIVING, run.count, rejected=rejected)
            self.archiving.add(dead)
            self.changes.append(dead.to_stored())
        else:
            self._mark_finished([run])

    def _skip_to(self, offset: int) -> None:
        self._mark_finished([Run(self.end, offset - 1)])
        self.end = offset

    def _mark_finished(self, runs: list[Run]) -> None:
        changes = self.changes
        for run in runs:
            if self.reasons.by_offset:
                self.reasons.forget_reasons(run)
            follows = changes and (changes[-1].state, changes[-1].last) == (FINISHED, run.first - 1)
            changes.append(StoredRange(changes.pop().first if follows else run.first, run.last, FINISHED))


def _no_lock_error(offset: int) -> InvalidRecordStateError:
    return InvalidRecordStateError(
        f"this member has no lock on offset {offset}: the lock has ended, or the record is acknowledged already"
    )


class _Acquisition:
    """What one acquisition has taken, and how many ``records`` and bytes it may still take."""

    def __init__(self, wish: Acquire, records: int) -> None:
        self.records: int = records
        self.throttled: bool = False
        self.runs: list[Run] = []
        self.spans: list[FileSpan] = []
        self._exact = wish.exact
        self._bytes = wish.max_bytes
        self._looks = BATCHES_MAX

    def next_batch_if_fits(self, batch_at: BatchAt, offset: int) -> Batch | None:
        """The batch with this offset, if the acquisition has room for it."""
        self._looks -= 1
        if self.records <= 0 or self._looks < 0 or (batch := batch_at(offset)) is None:
            return None
        span = batch.span
        if span is not None and self.spans and span.size > self._bytes and span != self.spans[-1]:
            return None
        return batch

    def reserve_offsets(self, span: FileSpan, first: int, last: int) -> int:
        """Count these offsets of a batch. Returns the last one that fits."""
        if not self.spans or span != self.spans[-1]:
            self.spans.append(span)
            self._bytes -= span.size
        last = min(last, first - 1 + (self.records if self._exact or self.throttled else BATCH_OFFSETS_MAX))
        self.records -= last - first + 1
        return last

    def add_undelivered_offsets(self, first: int, last: int) -> None:
        """Take offsets that were never delivered, if there are any."""
        if first <= last:
            self.runs.append(Run(first, last, width=last - first + 1))

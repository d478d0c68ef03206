"""The machine of a QueueStore: the progress of groups in partitions, and who may write it. Pure.

Each change is a record. The same code applies it when it is made and when the log is replayed.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterable

from msgspec import Struct
from msgspec.structs import replace

from logeion.wire import errors

from .. import messages as m
from .records import QueueKey, Snapshot, Update, Value
from .runs import Run, Runs

# The most pairs of a group and a partition in one partition of the topic. Clients may name any number of groups.
KEYS_MAX = 50_000
# The most unfinished records that a reset may bring. No Queue ever reaches this limit.
RESET_RECORDS_MAX = 200_000
# A postponed record is a backlog only once it has been due for this long. Until then, workers may just pass it around.
RESUMED_MS = 60_000


def truncate_progress(progress: m.QueueProgress, end: int) -> m.QueueProgress:
    """The progress without the offsets from ``end`` on."""
    ranges = [replace(stored, last=min(stored.last, end - 1)) for stored in progress.ranges if stored.first < end]
    return replace(progress, end=end, ranges=ranges)


class Account:
    """The state of one key. ``end`` is -1 until the group has begun. ``writer`` is the only lane that may write."""

    def __init__(self) -> None:
        self.head: Snapshot = Snapshot(-1)
        self.end: int = -1
        self.dead: int = 0
        self.deleted: int = 0
        self.open: Runs = Runs()
        self.writer: Hashable = None
        self.incarnation: int = 0

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the stored state."""
        self.head, self.open, self.end = replace(snapshot, progress=None), Runs(), -1
        if snapshot.progress is not None:
            self.end = snapshot.progress.end
            self.apply_progress_changes(snapshot.progress)

    def apply_progress_changes(self, changes: m.QueueProgress) -> None:
        """Apply changes. Locks are not stored, so the records between the two ends are available."""
        if changes.end > self.end:
            self.open.add(Run(self.end, changes.end - 1))
        self.end, self.dead, self.deleted = changes.end, changes.dead, changes.deleted
        for stored in changes.ranges:
            self.open.pop_range(stored.first, stored.last)
            if stored.state != m.FINISHED:
                self.open.add(Run.from_stored(stored))

    @property
    def progress(self) -> m.QueueProgress | None:
        """The whole progress, if the group has begun."""
        ranges = [run.to_stored() for run in self.open.all]
        return m.QueueProgress(self.end, ranges, self.dead, self.deleted) if self.end >= 0 else None

    def to_snapshot(self) -> Snapshot:
        """The record that replaces all earlier ones."""
        return replace(self.head, progress=self.progress)

    def count_failing(self, attempts: int, log_start: int) -> int:
        """The unfinished records that have failed so often."""
        runs = self.open.iter_range(log_start, self.end)
        return sum(run.size for run in runs if run.state == m.AVAILABLE and run.count >= attempts)

    def describe_queue(
        self, key: QueueKey, log: tuple[int, int] | None, locks: int | None, now_ms: int
    ) -> m.QueueEntry:
        """The counts of a group that has begun. ``log`` has the first and the next offset of the readable records.

        ``locks`` is the number of locked records, or None if the Queue has not told that number.
        """
        locked = locks or 0
        log_start, log_end = log or (0, 0)
        archiving = sum(run.size for run in self.open.all if run.state == m.ARCHIVING)
        runs = list(self.open.iter_range(log_start, self.end))
        available = [run for run in runs if run.state == m.AVAILABLE]
        delayed = sum(run.size for run in available if run.due_ms > now_ms)
        resumed = [run for run in available if run.is_postponed and 0 <= now_ms - run.due_ms < RESUMED_MS]
        backlog = (run for run in available if run.due_ms <= now_ms - (RESUMED_MS if run.is_postponed else 0))
        end = max(self.end, log_start)
        waiting = max(0, sum(run.size for run in available) + max(0, log_end - end) - delayed - locked)
        # Without workers no Queue runs, so none has counted these yet. A locked record may still be finished.
        passed = (
            end - self.end + sum(run.size for run in self.open.iter_range(0, log_start - 1) if run.state == m.AVAILABLE)
        )
        return m.QueueEntry(
            group=key.group,
            topic_id=key.topic_id,
            partition=key.partition,
            start=runs[0].first if runs else end,
            leader_epoch=max(0, self.head.leader_epoch),
            lag=waiting + locked + delayed + archiving if log else -1,
            waiting=waiting if log and locks is not None else -1,
            locked=-1 if locks is None else locked,
            delayed=delayed,
            archiving=archiving,
            dead=self.dead,
            deleted=self.deleted + max(0, passed - locked) if log and (locks is not None or not passed) else -1,
            end=max(end, log_end) if log else -1,
            oldest=next((run.first for run in backlog), end),
            resumed=sum(run.size for run in resumed),
        )


class Step(Struct):
    """The effects of one event. The answer waits for the commit of all records so far."""

    answer: m.Message = m.Done()
    records: list[tuple[QueueKey, Value]] = []
    dismissed: list[Hashable] = []
    """The lanes to close."""
    leased: bool = False
    """Whether a Queue may still have a lease. The answer then also waits for the lease's end."""


class Ledger:
    """Each event is a method that returns a ``Step``. ``end`` is the end of the replayed log."""

    def __init__(self, end: int) -> None:
        self.accounts: dict[QueueKey, Account] = {}
        # A state epoch is the offset of the record that begins it, so none is used twice.
        self._offset = end
        self._keys: dict[Hashable, QueueKey] = {}
        # For each topic id: how far the metadata log must be read before a missing topic counts as deleted.
        self._topics: dict[str, int] = {}

    def apply_record(self, key: QueueKey, value: Value) -> None:
        """Apply a record. An update whose snapshot was cut off is followed by a newer snapshot."""
        if value is None:
            self.accounts.pop(key, None)
        elif isinstance(value, Snapshot):
            self.accounts.setdefault(key, Account()).restore(value)
            self._topics.setdefault(key.topic_id, 0)
        elif key in self.accounts:
            self.accounts[key].apply_progress_changes(value.changes)

    def _emit_record(self, step: Step, key: QueueKey, value: Value) -> None:
        self._offset += 1
        step.records.append((key, value))

    def _apply_and_emit(self, step: Step, key: QueueKey, value: Value) -> None:
        self.apply_record(key, value)
        self._emit_record(step, key, value)

    # Queues

    def open_writer_session(self, lane: Hashable, queue: m.Hello, message: m.OpenProgress) -> Step:
        """Make this lane the writer. Raises ``KafkaError``."""
        assert queue.topic_id is not None and queue.partition is not None and queue.epoch is not None
        step, key = Step(), QueueKey(message.group, queue.topic_id, queue.partition)
        account = self.accounts.get(key)
        if message.state_epoch >= 0 and (account is None or account.head.state_epoch != message.state_epoch):
            raise errors.FencedStateEpochError("the group's progress was reset or deleted")
        if account is None:
            self._check_key_limit([key])
            self._apply_and_emit(step, key, Snapshot(self._offset, queue.epoch))
            account = self.accounts[key]
        elif (queue.epoch, queue.incarnation) < (account.head.leader_epoch, account.incarnation):
            raise errors.FencedLeaderEpochError(f"a newer queue runs, in leader epoch {account.head.leader_epoch}")
        elif queue.epoch > account.head.leader_epoch:
            account.head = replace(account.head, leader_epoch=queue.epoch)
            self._emit_record(step, key, account.to_snapshot())
        self._evict_writer(step, account)
        account.writer, account.incarnation, self._keys[lane] = lane, queue.incarnation, key
        self._topics[key.topic_id] = max(self._topics[key.topic_id], message.applied)
        head = account.head
        step.answer = m.ProgressOpened(
            state_epoch=head.state_epoch,
            progress=account.progress if message.state_epoch < 0 else None,
            written_in=head.written_in,
            moved=head.written_on not in (-1, queue.node),
        )
        return step

    def store_progress(self, lane: Hashable, node: int, message: m.StoreProgress) -> Step:
        """Take a write of a Queue on this node. Raises ``KafkaError``."""
        step, key = Step(m.ProgressStored()), self._keys.get(lane)
        if key is None:
            raise errors.FencedLeaderEpochError("this lane may not write the group's progress any more")
        if message.whole:
            head = self.accounts[key].head
            self._apply_and_emit(
                step, key, replace(head, written_in=head.leader_epoch, written_on=node, progress=message.progress)
            )
        else:
            self._apply_and_emit(step, key, Update(message.progress))
        return step

    def on_lane_closed(self, lane: Hashable) -> None:
        """A lane has closed, which may have been a writer."""
        if (key := self._keys.pop(lane, None)) is not None:
            self.accounts[key].writer = None

    def _evict_writer(self, step: Step, account: Account) -> None:
        if account.writer is not None:
            step.dismissed.append(account.writer)
            self.on_lane_closed(account.writer)

    def _check_key_limit(self, keys: Iterable[QueueKey]) -> None:
        if len(self.accounts) + sum(key not in self.accounts for key in keys) > KEYS_MAX:
            raise errors.GroupMaxSizeReachedError(
                f"the progress of {len(self.accounts)} partitions of queues is stored, and {KEYS_MAX} is the limit: "
                "delete queues that are not used any more"
            )

    # Operators and topics

    def reset_progress(self, message: m.ResetQueues) -> Step:
        """Replace the progress, in a new state epoch. Raises ``KafkaError``, and then changes nothing."""
        wanted = {QueueKey(message.group, topic_id, number): new for topic_id, number, new in message.partitions}
        for progress in wanted.values():
            _check_progress(progress)
        self._check_key_limit(wanted)
        step = Step(leased=self._were_leased(wanted))
        for key, progress in wanted.items():
            account = self.accounts.get(key) or Account()
            self._evict_writer(step, account)
            head = account.head
            self._apply_and_emit(step, key, Snapshot(self._offset, head.leader_epoch, -1, head.written_on, progress))
            self._topics[key.topic_id] = max(self._topics[key.topic_id], message.applied)
        return step

    def delete_progress(self, message: m.DeleteQueues) -> Step:
        """Forget a group's progress."""
        topic_ids = self._topics if message.topic_ids is None else set(message.topic_ids)
        return self._delete_progress_of_keys(
            [key for key in self.accounts if key.group == message.group and key.topic_id in topic_ids]
        )

    def _were_leased(self, keys: Iterable[QueueKey]) -> bool:
        return any(self.accounts[key].head.written_on >= 0 for key in keys if key in self.accounts)

    def forget_deleted_topics(self, existing: Container[str], applied: int) -> Step:
        """Forget the progress in deleted topics. The metadata log is read up to ``applied``, and has these topics."""
        gone = {topic_id for topic_id, needed in self._topics.items() if topic_id not in existing and needed <= applied}
        for topic_id in gone:
            del self._topics[topic_id]
        return self._delete_progress_of_keys([key for key in self.accounts if key.topic_id in gone] if gone else [])

    def _delete_progress_of_keys(self, keys: list[QueueKey]) -> Step:
        step = Step(leased=self._were_leased(keys))
        for key in keys:
            self._evict_writer(step, self.accounts[key])
            self._apply_and_emit(step, key, None)
        return step

    def rewrite_snapshots(self, keys: list[QueueKey]) -> Step:
        """Write a snapshot of each key that still exists. Its earlier records are not needed afterwards."""
        step = Step()
        for key in keys:
            if key in self.accounts:
                self._emit_record(step, key, self.accounts[key].to_snapshot())
        return step


def _check_progress(progress: m.QueueProgress) -> None:
    """A progress may come from a backup."""
    following = 0
    for stored in progress.ranges:
        known = stored.state in (m.AVAILABLE, m.ARCHIVING) and 0 <= stored.count < 2**15
        if not known or not following <= stored.first <= stored.last:
            raise errors.InvalidRequestError(f"the offsets {stored.first} to {stored.last} are no valid open range")
        following = stored.last + 1
    if sum(stored.last - stored.first + 1 for stored in progress.ranges) > RESET_RECORDS_MAX:
        raise errors.InvalidRequestError(f"a partition may have at most {RESET_RECORDS_MAX} unfinished records")
    if progress.end < following:
        raise errors.InvalidRequestError(f"a group cannot go on at offset {progress.end}")

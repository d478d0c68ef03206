"""The patches of ``planted`` that break queues."""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import Any

import pytest
from msgspec.structs import replace

from logeion.actors import messages as m
from logeion.actors.gateway.queues.links import QueueLink
from logeion.actors.queues import progress_writer
from logeion.actors.queues.actor import QueueShell
from logeion.actors.queues.batches import Batches
from logeion.actors.queues.dead_letters import DeadLetters
from logeion.actors.queues.ledger import Account, Ledger, Step
from logeion.actors.queues.machine import QueueMachine
from logeion.actors.queues.runs import Run
from logeion.wire.errors import InvalidRecordStateError

# The Queue


def confirmed_unstored(patch: pytest.MonkeyPatch) -> None:
    """An acknowledgement is confirmed before its write is durable."""
    honest = QueueShell._apply_acknowledgements

    def acknowledge(self: QueueShell, *arguments: Any) -> None:
        with pytest.MonkeyPatch.context() as hasty:
            if self.machine is not None:
                hasty.setattr(self.writer, "call_when_stored", lambda done: done(True))
            honest(self, *arguments)

    patch.setattr(QueueShell, "_apply_acknowledgements", acknowledge)


def renewal_ignored(patch: pytest.MonkeyPatch) -> None:
    """A renewal is confirmed, but the lock keeps its old end."""
    honest = QueueMachine._renew_locks
    patch.setattr(
        QueueMachine, "_renew_locks", lambda self, runs, due_ms: [honest(self, [run], run.due_ms) for run in runs]
    )


def any_member_acknowledges(patch: pytest.MonkeyPatch) -> None:
    """A locked record can be acknowledged by a member whose own lock has ended."""
    honest = QueueMachine._check_locks_held

    def check_held(self: QueueMachine, member: str, first: int, last: int, start: int) -> None:
        for run in self.locked.iter_range(first, last):
            with suppress(InvalidRecordStateError):
                return honest(self, run.member, first, last, start)
        return honest(self, member, first, last, start)

    patch.setattr(QueueMachine, "_check_locks_held", check_held)


def ended_lock_confirmed(patch: pytest.MonkeyPatch) -> None:
    """The lock of an earlier Queue can be acknowledged, once its record lies below the start offset."""
    honest = QueueMachine.apply_acknowledgements

    def acknowledge(self: QueueMachine, message: m.Acknowledge, now_ms: int) -> None:
        if any(last >= self.start_offset for _, last, _ in message.ranges):
            honest(self, message, now_ms)

    patch.setattr(QueueMachine, "apply_acknowledgements", acknowledge)


def lease_without_end(patch: pytest.MonkeyPatch) -> None:
    """A Queue hands out records however long ago its last write has succeeded."""
    patch.setattr(progress_writer, "LEASE_S", inf)


def archived_before_the_letter(patch: pytest.MonkeyPatch) -> None:
    """A dead record is finished while its letter is still on its way."""
    honest = DeadLetters._append_dead_letters

    async def write(self: DeadLetters, wanted: dict[int, Run]) -> int:
        for offset in wanted:
            self._machine.on_archived(offset, offset)
        self._on_archived()
        return await honest(self, wanted)

    patch.setattr(DeadLetters, "_append_dead_letters", write)


def delay_not_stored(patch: pytest.MonkeyPatch) -> None:
    """The end of a retry delay is only in the Queue's memory."""
    honest = Run.to_stored
    patch.setattr(Run, "to_stored", lambda self: replace(honest(self), due_ms=0))


def postponing_not_stored(patch: pytest.MonkeyPatch) -> None:
    """The next Queue takes a postponed record for a retry, and cuts its delay."""
    honest = Run.to_stored
    patch.setattr(Run, "to_stored", lambda self: replace(honest(self), rejected=self.rejected > self.is_postponed))


def postponing_uses_an_attempt(patch: pytest.MonkeyPatch) -> None:
    """A postponed record keeps its delivery count."""
    honest = QueueMachine._postpone

    def postpone(self: QueueMachine, runs: list[Run], *times: int) -> None:
        honest(self, [replace(run, count=run.count + 1) for run in runs], *times)

    patch.setattr(QueueMachine, "_postpone", postpone)


def aborted_delivered(patch: pytest.MonkeyPatch) -> None:
    """With read_committed the index of aborted transactions is not read."""
    patch.setattr(Batches, "_aborted_transactions", lambda self, piece: [])


def unsent_attempt_counts(patch: pytest.MonkeyPatch) -> None:
    """A record that the gateway gives back unsent keeps its delivery count."""

    def return_unsent(self: QueueMachine, member: str, ranges: list[tuple[int, int, int]]) -> None:
        for first, last, count in ranges:
            for run in list(self.locked.iter_range(first, last)):
                if (run.member, run.count) == (member, count):
                    self._redeliver_or_mark_dead(self.locked.pop_range(run.first, run.last), 0)

    patch.setattr(QueueMachine, "return_unsent_records", return_unsent)


# The gateway


def start_fixed_late(patch: pytest.MonkeyPatch) -> None:
    """A Queue loads, and fixes a new group's start, only when a fetch asks that Queue for records."""

    def load(self: QueueLink, lane: Any) -> None:
        self.lane, self.dry, self._starting = lane, False, False
        for waiter in list(self.waiters):
            waiter.on_link_changed(self, None)

    patch.setattr(QueueLink, "_request_progress_load", load)


# The QueueStore


def locked_counts_as_finished(patch: pytest.MonkeyPatch) -> None:
    """The records between two stored ranges are not delivered again, as once in Kafka (kafka#18696)."""
    honest = Account.apply_progress_changes

    def update(self: Account, changes: m.QueueProgress) -> None:
        self.end = changes.end
        honest(self, changes)

    patch.setattr(Account, "apply_progress_changes", update)


def old_queue_writes(patch: pytest.MonkeyPatch) -> None:
    """The Queue of an old leader epoch may open the progress again."""
    honest = Ledger.open_writer_session

    def opened(self: Ledger, lane: Any, queue: m.Hello, message: m.OpenProgress) -> Step:
        return honest(self, lane, replace(queue, epoch=2**30, incarnation=0), message)

    patch.setattr(Ledger, "open_writer_session", opened)


def cut_without_snapshots(patch: pytest.MonkeyPatch) -> None:
    """A checkpoint cuts the state log, and writes no snapshots."""
    patch.setattr(Ledger, "rewrite_snapshots", lambda self, keys: Step())

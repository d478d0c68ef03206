"""The decisions of a TransactionCoordinator, for all transactional ids of one partition. Pure.

A change takes effect in memory at once, and makes a record. Each answer and each marker waits until the newest record
of its id is committed. So nothing leaves the coordinator that the next coordinator would not know.

A coordinator that was cut off does not know that it has been replaced, but it cannot commit. So an answer that changes
nothing writes the id's state again. ``_needs_fencing_check`` has the exceptions.
"""

from __future__ import annotations

import heapq
from collections.abc import Hashable
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace
from sortedcontainers import SortedList

from logeion.wire.errors import (
    ConcurrentTransactionsError,
    CoordinatorNotAvailableError,
    InvalidTransactionTimeoutError,
    KafkaError,
    for_code,
)

from .. import messages as m
from ..rules.expiry_delay import ExpiryDelay
from ..rules.transactions_topic import STATE_NAMES
from ..settings.sections import TransactionsSection
from . import states
from .states import ONGOING, PREPARED, Request, Transaction

# How long a request waits for the markers of the previous transaction, and how many requests of one id may wait.
PARKED_MS, PARKED_MAX = 1_000, 1_000
IDS_LIMIT = "transactions.ids_max"
# Ids in one page of a list. An id has up to 32 KiB, and a message up to 16 MiB.
PAGE = 400
# Ids that expire in one step, and transactions that time out in one step.
EXPIRING = 100
# A start may lie this far in the future, because the clocks of nodes differ a little.
AHEAD_MS = 1_000


class Answer(NamedTuple):
    """Answer the request that came with this token."""

    token: Hashable
    message: m.Message


class Mark(NamedTuple):
    """Write the marker of this prepared transaction to all its partitions, then call ``on_markers_committed``."""

    transactional_id: str
    transaction: Transaction
    serial: int


class Write(NamedTuple):
    """Append this id's state, or its tombstone. That may be put off while no effect waits for it (``awaited``)."""

    transactional_id: str
    transaction: Transaction | None


class TimedOut(NamedTuple):
    """This id's transaction is being aborted."""

    transactional_id: str


Effect = Answer | Mark | Write | TimedOut
# A time in milliseconds, and a transactional id.
_Deadline = tuple[int, str]


class _Parked(NamedTuple):
    token: Hashable
    request: Request
    until_ms: int


class TransactionMachine:
    """Each event is a method that returns its effects.

    A record's number is the end of the log behind that record. ``made`` is the number of the newest record, and
    ``awaited`` is the highest number for which an effect has waited.
    """

    def __init__(self, settings: TransactionsSection, end: int, epoch: int) -> None:
        """The log is committed to ``end``; ``load_transaction`` gets its content. ``epoch`` is the coordinator's."""
        self._epoch = epoch
        self.settings: TransactionsSection = settings
        self.transactions: dict[str, Transaction] = {}
        self.made: int = end
        self.awaited: int = end
        self._sorted: SortedList[str] = SortedList()
        # The time-outs of ongoing transactions, and the expiry of ids without a transaction, the earliest first.
        self._timeouts: SortedList[_Deadline] = SortedList()
        self._expiries: SortedList[_Deadline] = SortedList()
        self.expiry_delay: ExpiryDelay = ExpiryDelay(settings.id_expiration_ms)
        self._may_expire = True
        # No ongoing transaction has a later start.
        self._latest_start_ms = 0
        self._parked: dict[str, list[_Parked]] = {}
        # The records that are not committed, each with its id and the effects that wait for it; the newest of each id.
        self._uncommitted: dict[int, tuple[str, list[Effect]]] = {}
        self._newest: dict[str, int] = {}
        self._committed = end
        # The effects of the current event.
        self._effects: list[Effect] = []

    # Events

    def load_transaction(self, name: str, transaction: Transaction) -> list[Effect]:
        """Take an id's newest state from the log. All ids come before the first request."""
        self._sorted.add(name)
        self._enter_state(name, transaction)
        return self._drain_effects()

    def handle_request(self, token: Hashable, request: Request, now_ms: int) -> list[Effect]:
        """Decide a producer's request. Exactly one ``Answer`` with this token follows."""
        self._dispatch_request(token, request, now_ms)
        return self._drain_effects()

    def describe_transactions(
        self, token: Hashable, request: m.ListTransactions, refusal: m.Refused | None = None
    ) -> list[Effect]:
        """Answer with one id, or with a page of all ids. A ``refusal`` replaces an answer that would have to wait."""
        if request.ongoing:
            names = heapq.nsmallest(PAGE, (name for _, name in self._timeouts if name > request.after))
        elif request.only is None:
            names = list(islice(self._sorted.irange(request.after, inclusive=(False, True)), PAGE))
        else:
            names = [request.only] if request.only in self.transactions else []
        entries = [
            _build_transaction_entry(name, self.transactions[name], whole=request.only is not None) for name in names
        ]
        last_changed = max(names, key=lambda name: self._newest.get(name, 0), default="")
        if refusal is not None and last_changed in self._newest:
            return [Answer(token, refusal)]
        self._emit_when_durable(
            last_changed, Answer(token, m.TransactionsListed(entries=entries, more=len(names) == PAGE))
        )
        return self._drain_effects()

    def on_records_committed(self, end: int) -> list[Effect]:
        """The records up to this number are committed."""
        while self._committed < end:
            self._committed += 1
            name, effects = self._uncommitted.pop(self._committed)
            if self._newest[name] == self._committed:
                del self._newest[name]
            self._effects += effects
        return self._drain_effects()

    def on_markers_committed(self, name: str, now_ms: int) -> list[Effect]:
        """All markers of this id's prepared transaction are committed."""
        self._transition_to(name, states.complete_transaction(self.transactions[name], now_ms))
        for parked in self._parked.pop(name, ()):
            self._dispatch_request(parked.token, parked.request, now_ms)
        return self._drain_effects()

    def check_clock_jump(self, mono: float, now_ms: int) -> list[Effect]:
        """Notice a jump of the time of day. A transaction that began in the future gets its timeout from now."""
        self._may_expire = not self.expiry_delay.update_remaining_delay(mono, now_ms)
        if self._latest_start_ms > now_ms + AHEAD_MS:
            self._latest_start_ms = now_ms
            for name in [name for _, name in self._timeouts if self.transactions[name].started_ms > now_ms]:
                self._transition_to(name, replace(self.transactions[name], started_ms=now_ms, updated_ms=now_ms))
        return self._drain_effects()

    def on_timer(self, now_ms: int) -> list[Effect]:
        """Abort late transactions, refuse requests that have waited too long, and forget unused ids."""
        for name in _overdue_ids(self._timeouts, now_ms):
            self._effects.append(TimedOut(name))
            self._transition_to(name, states.abort_and_fence(self.transactions[name], now_ms, may_return=True))
        for name in [name for name, waiting in self._parked.items() if waiting[0].until_ms <= now_ms]:
            for parked in self._parked.pop(name):
                self._reject_as_concurrent(parked)
        for name in _overdue_ids(self._expiries, now_ms) if self._may_expire else ():
            self._emit_state_record(name, None)
            self._sorted.remove(name)
            del self.transactions[name], self._expiries[0]
        return self._drain_effects()

    def has_deadline_before(self, until_ms: int) -> bool:
        """Whether ``on_timer`` may have work before this time."""
        return bool(self._timeouts or self._parked) or bool(self._expiries and self._expiries[0][0] < until_ms)

    def _drain_effects(self) -> list[Effect]:
        effects, self._effects = self._effects, []
        return effects

    # Requests. None means that the request waits for the markers of the previous transaction.

    def _dispatch_request(self, token: Hashable, request: Request, now_ms: int) -> None:
        name, made = request.transactional_id, self.made
        answer: m.Message | None
        try:
            if isinstance(request, m.Enlist):
                answer = self._add_or_verify_partitions(request, now_ms)
            elif isinstance(request, m.EndTransaction):
                answer = self._end_transaction(request, now_ms)
            else:
                answer = self._init_producer_id(request, now_ms)
        except KafkaError as error:
            answer = m.Refused(code=error.code, reason=str(error))
        if answer is None:
            self._defer_request(_Parked(token, request, now_ms + PARKED_MS))
            return
        if made == self.made and self._needs_fencing_check(request, answer):
            self._emit_state_record(name, self.transactions.get(name))
        self._emit_when_durable(name, Answer(token, answer))

    def _init_producer_id(self, request: m.InitProducer, now_ms: int) -> m.Message | None:
        name, longest = request.transactional_id, self.settings.max_timeout_ms
        if not 0 < request.timeout_ms <= longest:
            raise InvalidTransactionTimeoutError(f"the time-out is {request.timeout_ms} ms; choose 1 to {longest} ms")
        known = self.transactions.get(name)
        if known is None:
            if len(self.transactions) >= self.settings.ids_max:
                raise CoordinatorNotAvailableError(f"there are {len(self.transactions)} ids ({IDS_LIMIT})")
            self._sorted.add(name)
        else:
            states.check_init_producer_id(known, request)
            if known.state == ONGOING:
                self._transition_to(name, states.abort_and_fence(known, now_ms, may_return=request.producer_id >= 0))
            if self.transactions[name].state in PREPARED:
                return None
        return self._grant_producer_epoch(name, states.init_producer_epoch(known, request, now_ms))

    def _add_or_verify_partitions(self, request: m.Enlist, now_ms: int) -> m.Message | None:
        known = states.require_current_producer(self.transactions.get(request.transactional_id), request)
        if not request.add:
            present = known.partitions if known.state == ONGOING else ()
            return m.Enlisted(missing=[partition for partition in request.partitions if partition not in present])
        if known.state in PREPARED:
            return None
        self._transition_to(request.transactional_id, states.add_partitions(known, request, now_ms))
        return m.Enlisted()

    def _end_transaction(self, request: m.EndTransaction, now_ms: int) -> m.Message:
        name = request.transactional_id
        return self._grant_producer_epoch(
            name, states.prepare_commit_or_abort(self.transactions.get(name), request, now_ms)
        )

    def _grant_producer_epoch(self, name: str, transaction: Transaction) -> m.ProducerGranted:
        self._transition_to(name, transaction)
        producer_id, epoch = transaction.next_id_and_epoch
        return m.ProducerGranted(producer_id=producer_id, producer_epoch=epoch)

    def _needs_fencing_check(self, request: Request, answer: m.Message) -> bool:
        """Whether this answer could do harm if it came from a coordinator that has been replaced."""
        if isinstance(answer, m.Refused):
            return not for_code(answer.code).retriable
        if isinstance(request, m.Enlist) and not request.add and answer == m.Enlisted():
            # Until a later coordinator's marker has reached the partition, a batch still gets that marker.
            return request.marked_by is None or request.marked_by > self._epoch
        return True

    def _defer_request(self, parked: _Parked) -> None:
        waiting = self._parked.setdefault(parked.request.transactional_id, [])
        if len(waiting) < PARKED_MAX:
            waiting.append(parked)
        else:
            self._reject_as_concurrent(parked)

    def _reject_as_concurrent(self, parked: _Parked) -> None:
        reason = "the markers of the previous transaction are not written yet"
        self._effects.append(Answer(parked.token, m.Refused(code=ConcurrentTransactionsError.code, reason=reason)))

    # Changes

    def _transition_to(self, name: str, transaction: Transaction) -> None:
        if transaction is not self.transactions.get(name):
            self._emit_state_record(name, transaction)
            self._enter_state(name, transaction)

    def _emit_state_record(self, name: str, transaction: Transaction | None) -> None:
        self.made += 1
        self._effects.append(Write(name, transaction))
        self._uncommitted[self.made] = (name, [])
        self._newest[name] = self.made

    def _enter_state(self, name: str, transaction: Transaction) -> None:
        """Take this state, from a decision or from the log, and begin what the state calls for."""
        before = self.transactions.get(name)
        if before is not None and before.state not in PREPARED:
            deadlines, due_ms = self._deadline_list_and_time(before)
            deadlines.remove((due_ms, name))
        self.transactions[name] = transaction
        self._latest_start_ms = max(self._latest_start_ms, transaction.started_ms)
        if transaction.state in PREPARED:
            self._emit_when_durable(name, Mark(name, transaction, self.made))
        else:
            deadlines, due_ms = self._deadline_list_and_time(transaction)
            deadlines.add((due_ms, name))

    def _deadline_list_and_time(self, transaction: Transaction) -> tuple[SortedList[_Deadline], int]:
        if transaction.state == ONGOING:
            return self._timeouts, transaction.started_ms + transaction.timeout_ms
        return self._expiries, transaction.updated_ms + self.settings.id_expiration_ms

    def _emit_when_durable(self, name: str, effect: Effect) -> None:
        number = self._newest.get(name)
        if number is None:
            self._effects.append(effect)
        else:
            self._uncommitted[number][1].append(effect)
            self.awaited = max(self.awaited, number)


def _overdue_ids(deadlines: SortedList[_Deadline], now_ms: int) -> list[str]:
    return [name for _, name in islice(deadlines.irange(maximum=(now_ms + 1, ""), inclusive=(True, False)), EXPIRING)]


def _build_transaction_entry(name: str, transaction: Transaction, *, whole: bool) -> m.TransactionEntry:
    return m.TransactionEntry(
        transactional_id=name,
        producer_id=transaction.producer_id,
        producer_epoch=transaction.epoch,
        state=STATE_NAMES[transaction.state],
        timeout_ms=transaction.timeout_ms,
        started_ms=transaction.started_ms,
        partitions=sorted(transaction.partitions) if whole else [],
    )

"""The patches of ``planted`` that break transactions."""

from __future__ import annotations

from typing import Any

import pytest

from logeion.actors import messages as m
from logeion.actors.partition import leader
from logeion.actors.partition.machine import ACKS_NONE
from logeion.actors.partition.transactions import Transactions
from logeion.actors.transactions import states
from logeion.actors.transactions.machine import Answer, Mark, TransactionMachine
from logeion.log.log import Log
from logeion.log.reading.view import LogView
from logeion.log.transactions.producers import ProducerStates
from logeion.wire.errors import InvalidProducerEpochError

# The coordinator


def _not_waiting(patch: pytest.MonkeyPatch, is_early: Any) -> None:
    honest = TransactionMachine._emit_when_durable

    def when_durable(self: TransactionMachine, name: str, effect: Any) -> None:
        if is_early(effect, self.transactions.get(name)):
            self._effects.append(effect)
            self.awaited = self.made
        else:
            honest(self, name, effect)

    patch.setattr(TransactionMachine, "_emit_when_durable", when_durable)


def marker_first(patch: pytest.MonkeyPatch) -> None:
    """The markers leave together with the record of their decision."""
    _not_waiting(patch, lambda effect, _transaction: isinstance(effect, Mark))


def answer_first(patch: pytest.MonkeyPatch) -> None:
    """A commit is answered before its record is durable."""
    _not_waiting(
        patch,
        lambda effect, transaction: (
            isinstance(effect, Answer) and transaction and transaction.state == states.PREPARE_COMMIT
        ),
    )


def prepared_aborted(patch: pytest.MonkeyPatch) -> None:
    """A new coordinator takes a prepared transaction for an ongoing one, which then times out."""
    honest = TransactionMachine.load_transaction

    def load(self: TransactionMachine, name: str, stored: Any) -> Any:
        return honest(self, name, states.replace(stored, state=states.ONGOING) if stored.partitions else stored)

    patch.setattr(TransactionMachine, "load_transaction", load)


def zombie_returns(patch: pytest.MonkeyPatch) -> None:
    """A producer gets a new epoch although another producer has taken its id."""
    patch.setattr(states, "check_init_producer_id", lambda known, request: None)


def all_verified(patch: pytest.MonkeyPatch) -> None:
    """Each partition counts as part of the transaction, as before KIP-890."""
    honest = TransactionMachine._add_or_verify_partitions
    patch.setattr(
        TransactionMachine,
        "_add_or_verify_partitions",
        lambda self, request, now: honest(self, request, now) if request.add else m.Enlisted(),
    )


# The leader


def old_epoch_taken(patch: pytest.MonkeyPatch) -> None:
    """The new epoch in a marker does not stop a late batch of the epoch before."""
    honest, appended = ProducerStates.check_epoch_and_sequence, set()

    def check(self: ProducerStates, header: Any) -> Any:
        try:
            return honest(self, header)
        except InvalidProducerEpochError:
            if header.crc in appended:
                raise  # a duplicate would be caught by the rules of idempotence already
            return None
        finally:
            appended.add(header.crc)

    patch.setattr(ProducerStates, "check_epoch_and_sequence", check)


def verified_for_good(patch: pytest.MonkeyPatch) -> None:
    """A verification still counts after a marker has overtaken it."""
    patch.setattr(Transactions, "has_ended_since", lambda self, header, offset: False)


def marker_repeated(patch: pytest.MonkeyPatch) -> None:
    """The late copy of a marker ends the producer's next transaction."""
    patch.setattr(Transactions, "check_marker", lambda self, marker: None)


def marker_unreplicated(patch: pytest.MonkeyPatch) -> None:
    """A marker is answered as soon as the leader has written it."""
    patch.setattr(leader, "ACKS_ALL", ACKS_NONE)


# The log


def stable_too_far(patch: pytest.MonkeyPatch) -> None:
    """The last stable offset stops at the newest open transaction, not at the oldest."""
    patch.setattr(ProducerStates, "first_open_txn_offset", lambda self: max(self._open.values(), default=None))


def aborts_truncated(patch: pytest.MonkeyPatch) -> None:
    """A truncation empties the segment's index of aborted transactions."""
    honest = Log.truncate

    def truncate(self: Log, offset: int) -> None:
        cuts = offset < self.end_offset
        honest(self, offset)
        if cuts:
            self.aborted_transactions.rewrite_entries_from(self.active_segment.base, [])

    patch.setattr(Log, "truncate", truncate)


def open_forgotten(patch: pytest.MonkeyPatch) -> None:
    """The open transactions in a snapshot are not restored."""
    patch.setattr(ProducerStates, "_rebuild_open_transactions", lambda self: None)


def one_index_read(patch: pytest.MonkeyPatch) -> None:
    """A fetch misses the aborts whose markers lie in later segments."""
    honest = LogView._read_abort_entries
    patch.setattr(LogView, "_read_abort_entries", lambda self, piece, last_abort: honest(self, piece, piece.segment))

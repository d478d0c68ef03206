"""The way of markers and transactional batches into a leader's mailbox.

A batch that would open a transaction waits here, with the later batches of its producer. Meanwhile the Gateway that
sent the batch asks the coordinator (KIP-890). ``transactions`` has the rules.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import NamedTuple, cast

from logeion.log.log import Log
from logeion.wire.batch import BatchHeader, read_header
from logeion.wire.errors import CorruptMessageError, KafkaError, NotEnoughReplicasError, for_code

from ..lanes.lane import Lane, LaneError, RefusedError
from ..messages import Done, Message, VerifyTransaction
from .effects import Mail
from .transactions import Transactions
from .writer import Batch

# The Gateway gives the coordinator less time than this.
VERIFY_S = 10.0
# The most batches that wait for one producer. A client has five under way on a connection.
WAITING_MAX = 64


class Mailbox(NamedTuple):
    """What the leader does: take a batch for its next write, write all that it has taken, refuse a batch."""

    post: Callable[[Mail], None]
    drain: Callable[[], None]
    refuse: Callable[[Mail, KafkaError], None]


class Verification:
    """The waiting batches of one leader."""

    def __init__(self, log: Log, rules: Transactions, mailbox: Mailbox) -> None:
        self._log = log
        self._rules = rules
        self._mailbox = mailbox
        # By producer id and epoch, in the order in which they came.
        self._waiting: dict[tuple[int, int], list[Mail]] = {}
        # The producers whose transaction is opened or ended by the leader's next write.
        self._changing: set[int] = set()

    def on_mailbox_drained(self) -> None:
        """The leader's mailbox is empty."""
        self._changing.clear()

    def submit_marker(self, mail: Mail, producer_id: int) -> None:
        """Post a marker. It does not wait for the producer's batches: their verification may wait for the marker."""
        self._write_pending_changes(producer_id)
        self._queue_appends(producer_id, [mail])

    def submit_batch(self, mail: Mail) -> None:
        """Post a transactional batch, now or when its transaction is verified."""
        try:
            header = read_header(cast(Batch, mail.batch).frame.view)
        except CorruptMessageError as error:
            self._mailbox.refuse(mail, error)
            return
        self._write_pending_changes(header.producer_id)
        self._rules.track_first_sequence(header)
        waiting = self._waiting.get((header.producer_id, header.producer_epoch))
        if mail.writer:
            # A group's records must keep their order, so its Gateway has asked the coordinator beforehand.
            self._queue_appends(header.producer_id, [mail])
        elif waiting is None and header.has_producer_id and self._rules.would_open_transaction(header):
            self._request_verification(header, [mail])
        elif waiting is None:
            self._mailbox.post(mail)
        elif len(waiting) < WAITING_MAX:
            waiting.append(mail)
        else:
            self._mailbox.refuse(mail, NotEnoughReplicasError("too many batches wait for the transaction coordinator"))

    def close(self) -> None:
        """The leader ends: the waiting batches are given up."""
        while self._waiting:
            for mail in self._waiting.popitem()[1]:
                cast(Batch, mail.batch).frame.release()

    def _write_pending_changes(self, producer_id: int) -> None:
        """Let the log know of each change of this producer's transaction: the rules read the log's state."""
        if producer_id in self._changing:
            self._mailbox.drain()

    def _queue_appends(self, producer_id: int, batches: list[Mail]) -> None:
        for mail in batches:
            if producer_id not in self._log.producer_states:
                self._write_pending_changes(producer_id)
            self._changing.add(producer_id)
            self._mailbox.post(mail)

    def _request_verification(self, header: BatchHeader, waiting: list[Mail]) -> None:
        self._waiting[header.producer_id, header.producer_epoch] = waiting
        lane, _request = cast(tuple[Lane, int], waiting[-1].ticket)
        known = self._log.producer_states.get(header.producer_id)
        request = VerifyTransaction(
            producer_id=header.producer_id,
            producer_epoch=header.producer_epoch,
            epoch_reused=self._rules.has_ended_since(header, 0),
            marked_by=-1 if known is None else known.coordinator_epoch,
        )
        lane.call(
            request, on_reply=partial(self._on_verification_response, header, self._log.end_offset), timeout_s=VERIFY_S
        )

    def _on_verification_response(self, header: BatchHeader, asked_at: int, reply: Message | LaneError) -> None:
        waiting = self._waiting.pop((header.producer_id, header.producer_epoch), None)
        if waiting is None:
            return
        self._write_pending_changes(header.producer_id)
        if self._rules.has_ended_since(header, asked_at):
            # The answer may be about the transaction that has just ended.
            self._request_verification(header, waiting)
        elif isinstance(reply, Done):
            for mail in waiting:
                cast(Batch, mail.batch).enlisted_at = asked_at
            self._queue_appends(header.producer_id, waiting)
        else:
            error: KafkaError = NotEnoughReplicasError(f"the transaction could not be verified: {reply}")
            if isinstance(reply, RefusedError):
                error = for_code(reply.code)(reply.reason)
            for mail in waiting:
                self._mailbox.refuse(mail, error)

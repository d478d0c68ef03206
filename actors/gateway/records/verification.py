"""Asks the coordinator for the partitions of a transactional Produce, when their leaders need to know (KIP-890).

Before version 12 the client has added its partitions to the transaction, and the coordinator verifies that. Only an
answer to a question that follows the leader's own question counts. From version 12 on the coordinator adds the
partitions. Then each transaction has its own producer epoch, so one early answer holds for the whole request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from logeion.wire.errors import InvalidTxnStateError, KafkaError, NotEnoughReplicasError, TransactionAbortableError

from ...lanes.lane import Lane
from ...messages import Done, Refused, VerifyTransaction
from ...messages.transactions import NamedPartition
from ..transactions.routing import Transactions

# The first versions of Produce that know TRANSACTION_ABORTABLE, and that add their partitions.
ABORTABLE_SINCE, ADDS_SINCE = 11, 12

# A producer's id and epoch.
Producer = tuple[int, int]


class _Question(NamedTuple):
    lane: Lane
    request: int
    partition: NamedPartition


class _Round:
    """One question to the coordinator, and the leaders that wait for it. ``refused`` is None until the answer."""

    def __init__(self) -> None:
        self.partitions: dict[NamedPartition, None] = {}
        self.questions: list[_Question] = []
        self.marked_by = -1
        self.refused: Mapping[NamedPartition, KafkaError] | None = None


class Verification:
    """The questions for one Produce request. Those of one turn of the loop go to the coordinator together."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, transactions: Transactions, transactional_id: str, version: int
    ) -> None:
        self._loop, self._transactions = loop, transactions
        self._transactional_id = transactional_id
        self._version = version
        # Whether each transaction has its own producer epoch, and so begins at sequence 0.
        self.from_zero: bool = version >= ADDS_SINCE
        self._next: dict[Producer, _Round] = {}
        self._early: dict[tuple[Producer, NamedPartition], _Round] = {}

    def prefetch_verification(self, producer: Producer, partition: NamedPartition) -> None:
        """The request has the first batch of a producer epoch for this partition, so the leader will ask."""
        if self._version >= ADDS_SINCE:
            self._early[producer, partition] = self._add_to_next_round(producer, partition)

    def verify_for_leader(
        self, message: VerifyTransaction, lane: Lane, request: int, partition: NamedPartition
    ) -> None:
        """Answer a leader as soon as the coordinator has answered."""
        producer = (message.producer_id, message.producer_epoch)
        round_ = self._early.pop((producer, partition), None)
        if round_ is None or message.epoch_reused:
            round_ = self._add_to_next_round(producer, partition)
        round_.questions.append(_Question(lane, request, partition))
        round_.marked_by = max(round_.marked_by, message.marked_by)
        if round_.refused is not None:
            self._reply_to_leaders(round_, round_.refused)

    def _add_to_next_round(self, producer: Producer, partition: NamedPartition) -> _Round:
        if producer not in self._next:
            self._next[producer] = _Round()
            self._loop.call_soon(self._send_to_coordinator, producer)
        self._next[producer].partitions[partition] = None
        return self._next[producer]

    def _send_to_coordinator(self, producer: Producer) -> None:
        round_ = self._next.pop(producer)
        self._transactions.add_or_verify_partitions(
            self._transactional_id,
            *producer,
            list(round_.partitions),
            add=self._version >= ADDS_SINCE,
            marked_by=round_.marked_by,
            done=partial(self._reply_to_leaders, round_),
        )

    def _reply_to_leaders(self, round_: _Round, refused: Mapping[NamedPartition, KafkaError]) -> None:
        round_.refused, questions, round_.questions = refused, round_.questions, []
        for lane, request, partition in questions:
            error = refused.get(partition)
            lane.reply(
                request, Done() if error is None else Refused(code=self._produce_error_code(error), reason=str(error))
            )

    def _produce_error_code(self, error: KafkaError) -> int:
        if error.retriable:
            # Producers do not expect a coordinator's errors here. With this one they send the batch again.
            return NotEnoughReplicasError.code
        if isinstance(error, InvalidTxnStateError) and self._version == ABORTABLE_SINCE:
            return TransactionAbortableError.code
        return error.code

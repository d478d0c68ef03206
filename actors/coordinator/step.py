"""What a coordinator's machine gets besides a request, and the ``Step`` that it returns."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from ..messages import InTransaction, Message, OffsetsExpired, RebalanceCaused
from .records import GroupRecord

Token = int
"""Identifies a request that waits for its answer. The shell chooses it; the machine only passes it back."""

Known = Mapping[str, tuple[str, int]]
"""The id and the number of partitions of each topic, by name."""


class Now(msgspec.Struct, frozen=True, gc=False):
    """The two clocks: ``mono`` in seconds measures waits, ``wall_ms`` only labels records."""

    mono: float
    wall_ms: int


class PendingRecords(msgspec.Struct, frozen=True):
    """Records for a transactional batch. If the partition refuses the batch, the request ``token`` gets the error."""

    token: Token
    transaction: InTransaction
    records: list[GroupRecord]


class Step(msgspec.Struct):
    """The outcome of one event: records to append atomically, then, once they are committed, the answers.

    Every answer waits for every record before it: a client is never told what a crash could still undo.
    """

    records: list[GroupRecord] = []
    replies: list[tuple[Token, Message]] = []
    pending: PendingRecords | None = None
    causes: list[RebalanceCaused] = []
    expired: OffsetsExpired | None = None

    def queue_reply(self, token: Token, message: Message) -> None:
        self.replies.append((token, message))

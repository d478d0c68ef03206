"""What a coordinator's machine gets besides a request, and the ``Step`` that it returns."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from ..messages import InTransaction, Message
from .records import GroupRecord

Token = int
"""Identifies a request that waits for its answer. The shell chooses it; the machine only passes it back."""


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

    def reply(self, token: Token, message: Message) -> None:
        self.replies.append((token, message))


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The group settings of the node (Kafka's names, dots for underscores)."""

    min_session_timeout_ms: int = 6_000
    max_session_timeout_ms: int = 1_800_000
    initial_rebalance_delay_ms: int = 0
    max_size: int = 2**31 - 1
    offset_metadata_max_bytes: int = 4096
    offsets_retention_ms: int = 7 * 24 * 3600 * 1000
    consumer_session_timeout_ms: int = 45_000
    consumer_heartbeat_interval_ms: int = 5_000
    consumer_max_size: int = 2**31 - 1
    share_session_timeout_ms: int = 45_000
    share_heartbeat_interval_ms: int = 5_000
    share_max_size: int = 200
    may_describe: Callable[[str, str, str], bool] | None = None
    """With an authorizer: whether a principal at a host may describe a topic."""


# What can be set on a single group while it runs (KIP-848), by Kafka's names.
OF_A_GROUP = {
    "consumer.heartbeat.interval.ms": "consumer_heartbeat_interval_ms",
    "consumer.session.timeout.ms": "consumer_session_timeout_ms",
    "share.heartbeat.interval.ms": "share_heartbeat_interval_ms",
    "share.session.timeout.ms": "share_session_timeout_ms",
}


def settings_for(node: Settings, configs: Mapping[str, str]) -> Settings:
    """The node's settings with what was set on one group put over them."""
    own = {OF_A_GROUP[key]: int(value) for key, value in configs.items() if key in OF_A_GROUP}
    return msgspec.structs.replace(node, **own) if own else node

"""Messages by which a node learns the offsets of the whole cluster: those of the logs, and those of the groups."""

from __future__ import annotations

import msgspec

from .base import Message
from .replication import FollowerState


class DescribeLog(Message, frozen=True, kw_only=True):
    """Gateway or Node to Partition: describe the log in figures."""


class LogDescribed(Message, frozen=True, kw_only=True):
    """Partition or Replica to Gateway or Node: the log's size in bytes, its offsets and segments.

    Records below ``synced_end`` survive a power cut. A leader adds its committed ISR and the state of each follower.
    It also tells of its open transactions: ``transaction_idle_ms`` is the longest time since one of them got a batch.
    """

    size: int
    segments: int
    log_start: int
    high_watermark: int
    end: int
    synced_end: int
    producers: int
    isr: list[int] = []
    followers: list[FollowerState] = []
    last_stable: int = -1
    open_transactions: int = 0
    transaction_idle_ms: int = 0


class ListPositions(Message, frozen=True, kw_only=True):
    """Node to a group index: send the committed offsets of all groups, in the order of the groups' names.

    One answer has only a part of the groups: it begins behind the group ``after``, or at the first group for None.
    """

    after: str | None = None


class GroupPositions(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One group: its number of members, and by topic id the (partition, committed offset) pairs."""

    group: str
    members: int
    topics: dict[str, list[tuple[int, int]]]


class PositionsListed(Message, frozen=True, kw_only=True):
    """A group index to Node: the committed offsets of some groups; ``more``: other groups follow in the next answer."""

    groups: list[GroupPositions]
    more: bool = False


class DescribeLogs(Message, frozen=True, kw_only=True):
    """Node to the Node of another host: send the start and end of each log that your node leads."""


class LogEnds(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One partition: its first offset, and its high watermark."""

    topic_id: str
    partition: int
    start: int
    end: int


class LogsDescribed(Message, frozen=True, kw_only=True):
    """Node to Node: one entry for each leader that answered in time."""

    logs: list[LogEnds]


AnyOffsetMessage = DescribeLog | LogDescribed | ListPositions | PositionsListed | DescribeLogs | LogsDescribed

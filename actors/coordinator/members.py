"""A member of a consumer group (KIP-848), and its record in the log. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping

import msgspec

from ..messages import DescribedMember, GroupProtocol, TopicPartitions
from .assignors import Partitions
from .records import MemberValue, convert_struct

DEFAULT_REBALANCE_TIMEOUT_MS = 300_000


class ConsumerMember(msgspec.Struct, kw_only=True):
    """One member. ``owned`` is what it may consume, ``revoking`` what it was told to give up and still holds."""

    member_id: str
    client_id: str
    client_host: str
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = DEFAULT_REBALANCE_TIMEOUT_MS
    subscribed_topics: list[str] = []
    subscribed_regex: str | None = None
    assignor: str | None = None
    epoch: int = 0
    """The assignment epoch that the member has reached; 0 for a new member."""
    previous_epoch: int = 0
    """The epoch before that. A member that has missed an answer may still send it."""
    owned: Partitions = msgspec.field(default_factory=set)
    revoking: Partitions = msgspec.field(default_factory=set)
    since: dict[tuple[str, int], int] = msgspec.field(default_factory=dict)
    """The member epoch in which the member got each partition that it holds."""
    principal: str = ""
    """The member's user under an authorizer. It is not in the log, so it is empty until the next heartbeat."""
    confirmed: bool = False
    """Whether the member has reported ``owned`` as its own. Until then every answer contains the assignment: after a
    time-out, librdkafka does not ask for the lost answer again."""
    expires: float = math.inf
    """When the member's session times out."""
    due: float = math.inf
    """By when the member must do what it was told: give up partitions, join again, or ask for its assignment."""
    left: bool = False
    """Whether this static member has left for a while (epoch -2): its place is kept until its session lapses."""
    protocols: list[GroupProtocol] = []
    """Only for a member that speaks the classic protocol: its assignors, each with its subscription."""
    session_timeout_ms: int = 0
    """Only for a member that speaks the classic protocol; the others have the group's session timeout."""

    @property
    def is_classic(self) -> bool:
        return bool(self.protocols)

    def set_owned_partitions(self, partitions: Partitions) -> None:
        """Set what the member may consume from now on, besides the partitions that it still has to give up."""
        self.confirmed &= partitions == self.owned
        self.owned = set(partitions)
        held = self.owned | self.revoking
        self.since = {partition: self.since.get(partition, self.epoch) for partition in held}

    def has_held_since(self, partition: tuple[str, int], epoch: int) -> bool:
        """Whether the member has held this partition from that member epoch, or an older one, until now."""
        return self.since.get(partition, epoch + 1) <= epoch

    def to_record_value(self) -> MemberValue:
        """The member's record for the log."""
        since = [self.since.get(partition, self.epoch) for partition in sorted(self.owned | self.revoking)]
        owned, revoking = group_by_topic(self.owned), group_by_topic(self.revoking)
        return convert_struct(self, MemberValue, member_epoch=self.epoch, owned=owned, revoking=revoking, since=since)

    @classmethod
    def from_record(cls, member_id: str, value: MemberValue) -> ConsumerMember:
        """The member from its record in the log; its clocks do not run yet."""
        owned, revoking = to_partition_set(value.owned), to_partition_set(value.revoking)
        held = sorted(owned | revoking)
        # Older releases did not write ``since``.
        epochs = value.since if len(value.since) == len(held) else [value.member_epoch] * len(held)
        since = dict(zip(held, epochs, strict=True))
        return convert_struct(
            value, cls, member_id=member_id, epoch=value.member_epoch, owned=owned, revoking=revoking, since=since
        )

    def describe(self, target: Partitions, names: Mapping[str, str]) -> DescribedMember:
        """The member's description for administrators; ``names`` has the topics' names by their ids."""
        # Nobody else can read a partition that the member has not released yet.
        owned, wanted = group_by_topic(self.owned | self.revoking, names), group_by_topic(target, names)
        return convert_struct(
            self,
            DescribedMember,
            member_epoch=self.epoch,
            owned=owned,
            target=wanted,
            classic=self.is_classic,
            awaited=self.due < math.inf,
        )


def to_partition_set(lists: Iterable[TopicPartitions]) -> Partitions:
    """(topic id, partition) pairs."""
    return {(t.topic_id, p) for t in lists for p in t.partitions}


def group_by_topic(partitions: Partitions, names: Mapping[str, str] | None = None) -> list[TopicPartitions]:
    """The pairs grouped by topic, in order."""
    grouped: dict[str, list[int]] = {}
    for topic_id, number in sorted(partitions):
        grouped.setdefault(topic_id, []).append(number)
    return [TopicPartitions(topic_id=t, partitions=p, name=(names or {}).get(t, "")) for t, p in grouped.items()]

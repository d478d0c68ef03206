"""A member of a classic group: joins, gets its assignment by a sync, and sends heartbeats until the next rebalance."""

from __future__ import annotations

from typing import Any, cast

from logeion.wire.apis import (
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    HeartbeatResponse,
    JoinGroupResponse,
    SyncGroupResponse,
)
from logeion.wire.errors import KafkaError, TopicAuthorizationFailedError, for_code

from .. import clock
from ..net.cluster import Cluster
from ..permissions import name_permission
from ..positions import TopicPartition
from . import starts
from .assignors import decode_assignment
from .classic_membership import ClassicMembership
from .consumer import Consumer
from .life import Event
from .member import Member
from .tasks import result_of

JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP, DESCRIBE_GROUPS = 11, 12, 13, 14, 15


class ClassicMember(Member):
    """A ``Member`` for the classic protocol. ``heartbeat_s`` is the time between two heartbeats."""

    _membership: ClassicMembership

    def __init__(
        self, cluster: Cluster, membership: ClassicMembership, consumer: Consumer, *, heartbeat_s: float, **options: Any
    ) -> None:
        super().__init__(cluster, membership, consumer, heartbeat_s=heartbeat_s, **options)
        self._counts: dict[str, int] = {}
        self._news = False
        self._may_inherit = membership.cooperative and membership.instance_id is not None

    async def _round(self) -> None:
        member = self._membership
        if not member.stable:  # after an error that left the membership intact there is no need to join
            await self._give_up(member.to_revoke())
            self.on(Event.JOIN)
            await result_of(self._begin_join())
            self._news = True
        surplus = self._surplus()
        await self._give_up(surplus)
        await self._settle()
        self.life.controls.settled(self._consumer.assignment)
        # Joining again tells the group which partitions were released.
        if (surplus and member.cooperative) or (self._may_inherit and await self._inherited_half_a_rebalance()):
            member.rejoin()
        await self._stay()

    async def _inherited_half_a_rebalance(self) -> bool:
        """Whether partitions lack an owner. Raises KafkaError.

        A member that releases partitions starts a second rebalance. If it ends before that, a static successor takes
        its place without any rebalance, and nobody would ever get those partitions.
        """
        shares = await self._shares()
        half = shares is not None and not await self._complete(shares)
        self._may_inherit = False
        return half

    async def final_assignment(self) -> list[TopicPartition] | None:
        shares = await self._shares()
        if shares is None or (self._membership.cooperative and not await self._complete(shares)):
            return None
        return shares.get(self._membership.member_id)

    async def _shares(self) -> dict[str, list[TopicPartition]] | None:
        """The partitions of each member; None during a rebalance."""
        name = self._membership.group
        request = DescribeGroupsRequest(groups=[name])
        answer = await self._ask(DESCRIBE_GROUPS, request, purpose=self._commit_purpose)
        (group,) = cast(DescribeGroupsResponse, answer).groups
        if group.error_code:
            self._coordinator = None
            raise name_permission(for_code(group.error_code)(f"describing group {name!r}"), "DESCRIBE", group=name)
        if group.group_state != "Stable":
            return None
        return {other.member_id: sorted(decode_assignment(bytes(other.member_assignment))) for other in group.members}

    async def _complete(self, shares: dict[str, list[TopicPartition]]) -> bool:
        """Whether every partition of this member's topics has an owner."""
        topics = self._membership.topics
        owned = {tp for share in shares.values() for tp in share if tp.topic in topics}
        return len(owned) >= sum([await self._count(topic, fresh=False) for topic in topics])

    async def _settle(self) -> None:
        """Starts reading new partitions. ``on_assigned`` is called after each join, even if there are none."""
        missing = self._missing()
        if missing or self._news:
            await self._take_up(missing)
            self._news = False

    async def _join(self) -> None:
        member = self._membership
        limit_s = member.rebalance_timeout_ms / 1000 + 5
        for topic in member.topics:
            await self._count(topic, fresh=False)
        while True:
            answer = cast(JoinGroupResponse, await self._ask(JOIN_GROUP, member.join(), limit_s))
            if member.joined(answer):
                break
        counts = {topic: await self._count(topic) for topic in sorted(member.topics_of(answer))}
        self._counts = counts
        member.synced(cast(SyncGroupResponse, await self._ask(SYNC_GROUP, member.sync(answer, counts), limit_s)))
        self._heard(clock.now())

    async def _stay(self) -> None:
        """Sends heartbeats and commits until the member must join again. Raises the errors of both."""
        member, look_at = self._membership, clock.now() + self._look_again_s
        while member.stable:
            await self._read_until_beat()
            await self._beat()
            if member.resubscribed:
                member.rejoin()
            elif member.leader and clock.now() >= look_at:
                look_at = clock.now() + self._look_again_s
                if await self._grown():
                    member.rejoin()

    async def _send_beat(self) -> None:
        answer = cast(HeartbeatResponse, await self._ask(HEARTBEAT, self._membership.heartbeat()))
        if answer.error_code:
            refused = for_code(answer.error_code)(f"heartbeat in group {self._membership.group!r}")
            raise name_permission(refused, "READ", group=self._membership.group)

    @property
    def _look_again_s(self) -> float:
        """Seconds until the next look for new partitions; fewer while a topic does not exist yet."""
        return starts.METADATA_AGE_S if all(self._counts.values()) else starts.MISSING_AGE_S

    async def _count(self, topic: str, *, fresh: bool = True) -> int:
        """The topic's number of partitions; 0 if the topic does not exist yet.

        Raises TopicAuthorizationFailedError for one of this member's topics: the member would wait for it in vain.
        """
        try:
            return len((await self._cluster.topic(topic, fresh=fresh)).partitions)
        except KafkaError as error:
            if isinstance(error, TopicAuthorizationFailedError) and topic in self._membership.topics:
                raise name_permission(error, "READ") from None
            return 0

    async def _grown(self) -> bool:
        for topic, count in self._counts.items():
            # 0: the topic is missing from metadata for a moment. A rebalance would not help: it cannot be read now.
            if await self._count(topic) not in (count, 0):
                return True
        return False

    async def _leave(self) -> None:
        request = self._membership.leave(for_good=self._leaves, reason=self.leave_reason)
        if request is not None:
            # Not on the connection for heartbeats: there it might wait behind a join that is not answered yet.
            await self._ask(LEAVE_GROUP, request, purpose=self._commit_purpose)

    def _unheard(self) -> None:
        """Nothing to do: each request of a classic member is complete by itself."""

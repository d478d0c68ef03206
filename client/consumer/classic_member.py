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
from .assignors import decode_assignment
from .classic_membership import ClassicMembership
from .consumer import Consumer
from .member import Member

JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP, DESCRIBE_GROUPS = 11, 12, 13, 14, 15
# How often to look for new partitions of existing topics, and for topics that do not exist yet.
METADATA_AGE_S = 30.0
MISSING_AGE_S = 2.0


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
            await self._join()
            self._news = True
        surplus = self._surplus()
        await self._give_up(surplus)
        if not member.stable:
            return  # the program stayed away too long, and the member has left
        await self._settle()
        if surplus and member.cooperative:
            member.rejoin()  # joining again tells the group which partitions were released
            return
        if self._may_inherit and await self._inherited_half_a_rebalance():
            member.rejoin()
            return
        self._tries = 0
        await self._stay()

    async def _inherited_half_a_rebalance(self) -> bool:
        """Whether partitions lack an owner. Raises KafkaError.

        A member that releases partitions starts a second rebalance. If it ends before that, a static successor takes
        its place without any rebalance, and nobody would ever get those partitions.
        """
        member = self._membership
        request = DescribeGroupsRequest(groups=[member.group])
        (group,) = cast(DescribeGroupsResponse, await self._ask(DESCRIBE_GROUPS, request)).groups
        if group.error_code:
            raise for_code(group.error_code)(f"describing group {member.group!r}")
        partitions = sum([await self._count(topic, fresh=False) for topic in member.topics])
        self._may_inherit = False
        owned = {tp for other in group.members for tp in decode_assignment(bytes(other.member_assignment))}
        return group.group_state == "Stable" and sum(tp.topic in member.topics for tp in owned) < partitions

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

    async def _stay(self) -> None:
        """Sends heartbeats and commits until the member must join again. Raises the errors of both."""
        look_at = clock.now() + self._look_again_s
        while True:
            await clock.sleep(min(self._heartbeat_s, max(self._commit_at - clock.now(), 0.01)))
            await self._commit_when_due()
            await self._beat()
            self._tries = 0
            if self._away:
                await self._stayed_away()
                return
            if self._membership.leader and clock.now() >= look_at:
                look_at = clock.now() + self._look_again_s
                if await self._grown():
                    self._membership.rejoin()
                    return

    async def _beat(self) -> None:
        answer = cast(HeartbeatResponse, await self._ask(HEARTBEAT, self._membership.heartbeat()))
        if answer.error_code:
            raise for_code(answer.error_code)(f"heartbeat in group {self._membership.group!r}")

    @property
    def _look_again_s(self) -> float:
        """Seconds until the next look for new partitions; fewer while a topic does not exist yet."""
        return METADATA_AGE_S if all(self._counts.values()) else MISSING_AGE_S

    async def _count(self, topic: str, *, fresh: bool = True) -> int:
        """The topic's number of partitions; 0 if the topic does not exist yet.

        Raises TopicAuthorizationFailedError for one of this member's topics: the member would wait for it in vain.
        """
        try:
            return len((await self._cluster.topic(topic, fresh=fresh)).partitions)
        except KafkaError as error:
            if isinstance(error, TopicAuthorizationFailedError) and topic in self._membership.topics:
                raise
            return 0

    async def _grown(self) -> bool:
        for topic, count in self._counts.items():
            # 0: the topic is missing from metadata for a moment. A rebalance would not help: it cannot be read now.
            if await self._count(topic) not in (count, 0):
                return True
        return False

    async def _leave(self) -> None:
        request = self._membership.leave(for_good=self._leaves)
        if request is not None:
            # On the shared connection: on the member's own, it might wait behind a join that is not answered yet.
            node = self._coordinator
            if node is not None:
                await self._cluster.call(LEAVE_GROUP, request, node=node)

    def _forget_membership(self) -> None:
        self._membership.forget()

    def _unheard(self) -> None:
        """Nothing to do: each request of a classic member is complete by itself."""

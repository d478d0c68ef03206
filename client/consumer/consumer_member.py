"""A member of a group under KIP-848: sends heartbeats and applies the assignment in each answer."""

from __future__ import annotations

from typing import cast

from logeion.wire.apis import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatResponse,
)
from logeion.wire.errors import for_code

from ..permissions import name_permission
from ..positions import TopicPartition
from .consumer_membership import ConsumerMembership
from .member import Member

CONSUMER_GROUP_HEARTBEAT, CONSUMER_GROUP_DESCRIBE = 68, 69


class ConsumerMember(Member):
    """A ``Member`` for KIP-848. ``heartbeat_s`` applies until the coordinator sets the heartbeat interval."""

    _membership: ConsumerMembership

    async def _round(self) -> None:
        member = self._membership
        await self._join()
        change = member.change(self._names())
        await self._give_up(change.revoked)
        member.taken(member.change(self._names()).added)  # the target may have changed meanwhile
        if missing := self._missing():
            await self._take_up(missing)
        self.life.controls.settled(self._consumer.assignment)
        if not (change.revoked or change.added):  # a change is reported at once: the coordinator waits for it
            await self._read_until_beat()

    async def _join(self) -> None:
        await self._beat()
        if self._membership.unknown_ids(self._names()):
            await self._cluster.refresh(self._membership.topics)

    async def final_assignment(self) -> list[TopicPartition] | None:
        member = self._membership
        request = ConsumerGroupDescribeRequest(group_ids=[member.group])
        answer = await self._ask(CONSUMER_GROUP_DESCRIBE, request, purpose=self._commit_purpose)
        (group,) = cast(ConsumerGroupDescribeResponse, answer).groups
        if group.error_code:
            self._coordinator = None
            refused = for_code(group.error_code)(f"describing group {member.group!r}")
            raise name_permission(refused, "DESCRIBE", group=member.group)
        for found in group.members:
            if found.member_id == member.member_id and group.group_state == "Stable":
                topics = found.assignment.topic_partitions
                return sorted(TopicPartition(topic.topic_name, index) for topic in topics for index in topic.partitions)
        return None

    @property
    def _beat_s(self) -> float:
        return self._membership.heartbeat_s or self._heartbeat_s

    def _names(self) -> dict[str, str]:
        return {info.topic_id: name for name, info in self._cluster.metadata.topics.items()}

    async def _send_beat(self) -> None:
        request = self._membership.heartbeat()
        answer = await self._ask(CONSUMER_GROUP_HEARTBEAT, request)
        self._membership.answered(cast(ConsumerGroupHeartbeatResponse, answer))

    async def _leave(self) -> None:
        request = self._membership.leave(for_good=self._leaves)
        if request is not None:
            await self._ask(CONSUMER_GROUP_HEARTBEAT, request)

    def _unheard(self) -> None:
        self._membership.unheard()

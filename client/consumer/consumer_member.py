"""A member of a group under KIP-848: sends heartbeats and applies the assignment in each answer."""

from __future__ import annotations

from typing import cast

from logeion.wire.apis import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatResponse,
)
from logeion.wire.errors import for_code

from ..permissions import add_missing_permission
from ..positions import TopicPartition
from .consumer_membership import ConsumerMembership
from .member import Member

CONSUMER_GROUP_HEARTBEAT, CONSUMER_GROUP_DESCRIBE = 68, 69


class ConsumerMember(Member):
    """A ``Member`` for KIP-848. ``heartbeat_s`` applies until the coordinator sets the heartbeat interval."""

    _membership: ConsumerMembership

    async def _run_membership_round(self) -> None:
        member = self._membership
        await self._join_group()
        change = member.pending_assignment_change(self._topic_names_by_id())
        await self._revoke_partitions(change.revoked)
        member.on_partitions_assigned(
            member.pending_assignment_change(self._topic_names_by_id()).added
        )  # the target may have changed meanwhile
        if missing := self._partitions_to_start():
            await self._assign_partitions(missing)
        self.life.controls.on_assignment_complete(self._consumer.assignment)
        if not (change.revoked or change.added):  # a change is reported at once: the coordinator waits for it
            await self._commit_until_heartbeat_due()

    async def _join_group(self) -> None:
        await self.heartbeat_after_pending()
        if self._membership.has_unknown_topic_ids(self._topic_names_by_id()):
            await self._cluster.refresh(self._membership.topics)

    async def fetch_stable_assignment(self) -> list[TopicPartition] | None:
        member = self._membership
        request = ConsumerGroupDescribeRequest(group_ids=[member.group])
        answer = await self._call_coordinator(CONSUMER_GROUP_DESCRIBE, request, purpose=self._commit_purpose)
        (group,) = cast(ConsumerGroupDescribeResponse, answer).groups
        if group.error_code:
            self._coordinator = None
            refused = for_code(group.error_code)(f"describing group {member.group!r}")
            raise add_missing_permission(refused, "DESCRIBE", group=member.group)
        for found in group.members:
            if found.member_id == member.member_id and group.group_state == "Stable":
                topics = found.assignment.topic_partitions
                return sorted(TopicPartition(topic.topic_name, index) for topic in topics for index in topic.partitions)
        return None

    @property
    def _heartbeat_interval_s(self) -> float:
        return self._membership.heartbeat_s or self._heartbeat_s

    def _topic_names_by_id(self) -> dict[str, str]:
        return {info.topic_id: name for name, info in self._cluster.metadata.topics.items()}

    async def _send_heartbeat(self) -> None:
        request = self._membership.build_heartbeat_request()
        answer = await self._call_coordinator(CONSUMER_GROUP_HEARTBEAT, request)
        self._membership.on_heartbeat_response(cast(ConsumerGroupHeartbeatResponse, answer))

    def _release_due(self, began: float) -> float:
        return self._membership.release_due(began)

    async def _leave_group(self) -> None:
        request = self._membership.build_leave_request(for_good=self._leaves)
        if request is not None:
            await self._call_coordinator(CONSUMER_GROUP_HEARTBEAT, request)

    def _on_request_lost(self) -> None:
        self._membership.on_heartbeat_lost()

"""A member of a classic group: joins, gets its assignment by a sync, and sends heartbeats until the next rebalance."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any, cast

from logeion.wire.apis import (
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    HeartbeatResponse,
    JoinGroupResponse,
    SyncGroupResponse,
)
from logeion.wire.errors import (
    KafkaError,
    LogeionError,
    RebalanceInProgressError,
    TopicAuthorizationFailedError,
    for_code,
)

from .. import clock
from ..net.cluster import Cluster
from ..permissions import add_missing_permission
from ..positions import TopicPartition
from . import starts
from .assignors import decode_assignment
from .classic_membership import ClassicMembership
from .consumer import Consumer
from .life import Event
from .member import Member, log
from .tasks import await_shielded

# A first join that takes longer is explained in the log.
SLOW_JOIN_S = 10.0

JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP, DESCRIBE_GROUPS = 11, 12, 13, 14, 15


class ClassicMember(Member):
    """A ``Member`` for the classic protocol. ``heartbeat_s`` is the time between two heartbeats."""

    _membership: ClassicMembership

    def __init__(
        self, cluster: Cluster, membership: ClassicMembership, consumer: Consumer, *, heartbeat_s: float, **options: Any
    ) -> None:
        super().__init__(cluster, membership, consumer, heartbeat_s=heartbeat_s, **options)
        self._counts: dict[str, int] = {}
        self._explains_slow_join = True
        self._news = False
        self._is_second_join_due = False  # the last assignment has taken partitions that this member had claimed
        self._may_inherit = membership.instance_id is not None

    async def _run_membership_round(self) -> None:
        member = self._membership
        if not member.has_joined:  # after an error that left the membership intact there is no need to join
            await self._revoke_partitions(member.partitions_to_revoke())
            self.on_event(Event.JOIN)
            await self._join_while_reading()
            self._news = True
        surplus = self._partitions_no_longer_owned()
        if surplus and member.has_leader_ignored_owners:
            member.request_rejoin()
            return self._mark_expelled("the group's new leader has given them away without waiting for their handlers")
        await self._revoke_partitions(surplus)
        await self._start_new_partitions()
        self.life.controls.on_assignment_complete(self._consumer.assignment)
        # Joining again tells the group which partitions were released.
        if self._is_second_join_due or (self._may_inherit and await self._has_unowned_partitions()):
            member.request_rejoin()
        await self._heartbeat_until_rejoin()

    async def _join_while_reading(self) -> None:
        """The answer to a join may take minutes. Heartbeats meanwhile tell whether kept partitions may be read."""
        joining = self._begin_join()
        is_reading = self.has_partitions and not self._is_fenced
        beating = asyncio.create_task(self._confirm_session_during_join()) if is_reading else None
        try:
            with self._background_commits():
                await await_shielded(joining)
        finally:
            if beating is not None:
                beating.cancel()

    async def _confirm_session_during_join(self) -> None:
        while True:
            await clock.sleep(max(self._beat_at - clock.now(), 0.01))
            began, request = clock.now(), self._membership.build_heartbeat_request()
            self._beat_at = began + self._heartbeat_s
            with contextlib.suppress(LogeionError):  # the answer to the join says what an error means
                answer = await self._call_coordinator(HEARTBEAT, request, purpose=self._commit_purpose)
                if cast(HeartbeatResponse, answer).error_code in (0, RebalanceInProgressError.code):
                    self._on_session_renewed(began)

    async def _has_unowned_partitions(self) -> bool:
        """Whether partitions lack an owner. Raises KafkaError.

        A member that releases partitions starts a second rebalance. If it ends before that, a static successor takes
        its place without any rebalance, and nobody would ever get those partitions.
        """
        shares = await self._fetch_member_assignments() if self._membership.may_need_second_round else None
        half = shares is not None and not await self._are_all_partitions_owned(shares)
        self._may_inherit = False
        return half

    async def fetch_stable_assignment(self) -> list[TopicPartition] | None:
        shares = await self._fetch_member_assignments()
        if shares is None or (
            self._membership.may_need_second_round and not await self._are_all_partitions_owned(shares)
        ):
            return None
        return shares.get(self._membership.member_id)

    async def _fetch_member_assignments(self) -> dict[str, list[TopicPartition]] | None:
        """The partitions of each member; None during a rebalance."""
        name = self._membership.group
        request = DescribeGroupsRequest(groups=[name])
        answer = await self._call_coordinator(DESCRIBE_GROUPS, request, purpose=self._commit_purpose)
        (group,) = cast(DescribeGroupsResponse, answer).groups
        if group.error_code:
            self._coordinator = None
            raise add_missing_permission(
                for_code(group.error_code)(f"describing group {name!r}"), "DESCRIBE", group=name
            )
        if group.group_state != "Stable":
            return None
        return {other.member_id: sorted(decode_assignment(bytes(other.member_assignment))) for other in group.members}

    async def _are_all_partitions_owned(self, shares: dict[str, list[TopicPartition]]) -> bool:
        """Whether every partition of this member's topics has an owner."""
        topics = self._membership.topics
        owned = {tp for share in shares.values() for tp in share if tp.topic in topics}
        return len(owned) >= sum([await self._fetch_partition_count(topic, fresh=False) for topic in topics])

    async def _start_new_partitions(self) -> None:
        """Starts reading new partitions. ``on_assigned`` is called after each join, even if there are none."""
        missing = self._partitions_to_start()
        if missing or self._news:
            await self._assign_partitions(missing)
            self._news = False

    async def _join_group(self) -> None:
        member = self._membership
        limit_s = member.rebalance_timeout_ms / 1000 + 5
        for topic in member.topics:
            await self._fetch_partition_count(topic, fresh=False)
        while True:
            timer = clock.call_later(SLOW_JOIN_S, self._explain_slow_first_join) if self._explains_slow_join else None
            try:
                joined = await self._call_coordinator(JOIN_GROUP, member.build_join_request(), limit_s)
            finally:
                if timer:
                    timer.cancel()
            answer = cast(JoinGroupResponse, joined)
            if member.on_join_response(answer):
                break
        self._explains_slow_join = False
        counts = {topic: await self._fetch_partition_count(topic) for topic in sorted(member.topics_to_assign(answer))}
        self._counts, began = counts, clock.now()
        synced = await self._call_coordinator(SYNC_GROUP, member.build_sync_request(answer, counts), limit_s)
        self._is_second_join_due = member.on_sync_response(cast(SyncGroupResponse, synced)).again
        self._on_session_renewed(max(began, self._heard_at))

    def _explain_slow_first_join(self) -> None:
        """A program that was restarted after a crash would otherwise seem to hang."""
        if self._coordinator is not None:
            self._explains_slow_join = False
            log.warning(
                "a new member of group %r has waited %g s for the other members. One that was killed holds the group "
                "up until its session ends, by default 45 s after its death",
                *(self._membership.group, SLOW_JOIN_S),
            )

    async def _heartbeat_until_rejoin(self) -> None:
        """Sends heartbeats and commits until the member must join again. Raises the errors of both."""
        member, look_at = self._membership, clock.now() + self._partition_check_interval_s
        while member.has_joined:
            await self._commit_until_heartbeat_due()
            await self.heartbeat_after_pending()
            if member.resubscribed:
                member.request_rejoin()
            elif member.leader and clock.now() >= look_at:
                look_at = clock.now() + self._partition_check_interval_s
                if await self._has_partition_count_changed():
                    member.request_rejoin()

    async def _send_heartbeat(self) -> None:
        answer = cast(
            HeartbeatResponse, await self._call_coordinator(HEARTBEAT, self._membership.build_heartbeat_request())
        )
        if answer.error_code:
            refused = for_code(answer.error_code)(f"heartbeat in group {self._membership.group!r}")
            raise add_missing_permission(refused, "READ", group=self._membership.group)

    @property
    def _partition_check_interval_s(self) -> float:
        """Seconds until the next look for new partitions; fewer while a topic does not exist yet."""
        return starts.METADATA_AGE_S if all(self._counts.values()) else starts.MISSING_AGE_S

    async def _fetch_partition_count(self, topic: str, *, fresh: bool = True) -> int:
        """The topic's number of partitions; 0 if the topic does not exist yet.

        Raises TopicAuthorizationFailedError for one of this member's topics: the member would wait for it in vain.
        """
        try:
            return len((await self._cluster.topic(topic, fresh=fresh)).partitions)
        except KafkaError as error:
            if isinstance(error, TopicAuthorizationFailedError) and topic in self._membership.topics:
                raise add_missing_permission(error, "READ") from None
            return 0

    async def _has_partition_count_changed(self) -> bool:
        for topic, count in self._counts.items():
            # 0: the topic is missing from metadata for a moment. A rebalance would not help: it cannot be read now.
            if await self._fetch_partition_count(topic) not in (count, 0):
                return True
        return False

    async def _leave_group(self) -> None:
        request = self._membership.build_leave_request(for_good=self._leaves, reason=self.leave_reason)
        if request is not None:
            # Not on the connection for heartbeats: there it might wait behind a join that is not answered yet.
            await self._call_coordinator(LEAVE_GROUP, request, purpose=self._commit_purpose)

    def _on_request_lost(self) -> None:
        """Nothing to do: each request of a classic member is complete by itself."""

"""Holds a consumer group's offsets for one program at a time, with any broker.

The holder joins the group with a protocol name that nobody else has. The coordinator refuses every other member, and
every commit from outside.
"""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from collections.abc import AsyncIterator

from logeion.wire import apis, errors

from .. import clock
from ..errors import ClientError
from ..net.cluster import Cluster
from ..net.coordinators import GROUP, Coordinator
from ..positions import TopicPartition

OFFSET_COMMIT, JOIN_GROUP, HEARTBEAT, LEAVE_GROUP, SYNC_GROUP = 8, 11, 12, 13, 14
# How long a killed holder keeps the group. The other times are tried in turn if the broker's limits forbid it.
SESSION_MS, OTHER_SESSIONS_MS = 10_000, (45_000, 300_000, 1_800_000, 6_000)
HEARTBEAT_S, LEAVE_S = 2.0, 2.0
# Kafka's tools parse these of each member: version 0, no topics, and no user data.
_NO_TOPICS = bytes(6) + b"\xff" * 4
_LOST = (errors.UnknownMemberIdError, errors.IllegalGenerationError, errors.RebalanceInProgressError)


class GroupHeldError(ClientError):
    """Another program holds the group, so nothing was done."""


class GroupLock:
    """``what`` names the holder's work in errors. The methods raise LogeionError."""

    def __init__(self, cluster: Cluster, group: str, what: str) -> None:
        self._cluster, self._group, self._what = cluster, group, what
        # A join holds back the later requests of its connection.
        self._purpose = cluster.own_purpose("lock")
        self._coordinator = Coordinator(cluster, GROUP, group, purpose=self._purpose)
        self._member, self._generation = "", -1
        self._session_ms = SESSION_MS

    @contextlib.asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Raises GroupHeldError if another program holds the group."""
        try:
            await self._join_with_allowed_timeout()
            heartbeats = asyncio.create_task(self._send_heartbeats())
            try:
                yield
            finally:
                heartbeats.cancel()
        finally:
            self._cluster.release(self._purpose)
            await self._leave_group()

    async def commit(self, where: TopicPartition, offset: int) -> None:
        """Raises ClientError if the group was lost."""
        entry = apis.OffsetCommitRequestPartition(partition_index=where.partition, committed_offset=offset)
        request = apis.OffsetCommitRequest(
            group_id=self._group,
            generation_id_or_member_epoch=self._generation,
            member_id=self._member,
            topics=[apis.OffsetCommitRequestTopic(name=where.topic, partitions=[entry])],
        )
        about = f"{where.topic}[{where.partition}] of group {self._group!r}"
        try:
            await self._coordinator.send_request(
                OFFSET_COMMIT, request, lambda answer: [(answer.topics[0].partitions[0].error_code, about)]
            )
        except _LOST as error:
            raise ClientError(
                f"the {self._what} has lost group {self._group!r}, as after a pause of {self._session_ms // 1000} s",
                "start it again",
            ) from error

    async def _join_with_allowed_timeout(self) -> None:
        for next_ms in OTHER_SESSIONS_MS:
            try:
                return await self._join_group()
            except errors.InvalidSessionTimeoutError:
                self._session_ms = next_ms
        return await self._join_group()

    async def _join_group(self) -> None:
        protocol = f"lock-{uuid.uuid4().hex}"
        request = apis.JoinGroupRequest(
            group_id=self._group,
            session_timeout_ms=self._session_ms,
            rebalance_timeout_ms=SESSION_MS,
            protocol_type="consumer",
            protocols=[apis.JoinGroupRequestProtocol(name=protocol, metadata=_NO_TOPICS)],
        )

        def on_join_response(answer: apis.JoinGroupResponse) -> list[tuple[int, str]]:
            self._member, self._generation = answer.member_id or self._member, answer.generation_id
            return [(answer.error_code, f"joining group {self._group!r}")]

        try:
            try:
                await self._coordinator.send_request(JOIN_GROUP, request, on_join_response)
            except errors.MemberIdRequiredError:
                request.member_id = self._member
                await self._coordinator.send_request(JOIN_GROUP, request, on_join_response)
        except errors.InconsistentGroupProtocolError:
            raise GroupHeldError(
                f"another {self._what} is running: group {self._group!r} has a member",
                f"wait for its end. If it was killed, try again in {self._session_ms // 1000} s",
            ) from None
        sync = apis.SyncGroupRequest(
            group_id=self._group,
            generation_id=self._generation,
            member_id=self._member,
            protocol_type="consumer",
            protocol_name=protocol,
            assignments=[apis.SyncGroupRequestAssignment(member_id=self._member, assignment=_NO_TOPICS)],
        )
        await self._coordinator.send_request(SYNC_GROUP, sync)

    async def _send_heartbeats(self) -> None:
        request = apis.HeartbeatRequest(group_id=self._group, generation_id=self._generation, member_id=self._member)
        while True:
            await clock.sleep(HEARTBEAT_S)
            with contextlib.suppress(errors.LogeionError):  # the next commit reports a lost group
                await self._coordinator.send_request(HEARTBEAT, request)

    async def _leave_group(self) -> None:
        if not self._member:
            return
        request = apis.LeaveGroupRequest(
            group_id=self._group, member_id=self._member, members=[apis.MemberIdentity(member_id=self._member)]
        )
        with contextlib.suppress(errors.LogeionError, TimeoutError):  # the session ends by itself
            async with clock.timeout(LEAVE_S):
                await Coordinator(self._cluster, GROUP, self._group).send_request(LEAVE_GROUP, request)

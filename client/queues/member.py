"""A worker's membership of its share group: heartbeats and the assignment."""

from __future__ import annotations

import base64
import contextlib
import logging
import uuid
from collections.abc import Sequence

from logeion.wire import apis, errors

from ..admin.queues import explain_unsupported_queues
from ..net.cluster import Cluster
from ..net.coordinators import GROUP, Coordinator
from ..net.retries import backoff_s
from .locks import QueuePartition

log: logging.Logger = logging.getLogger("logeion.client")

SHARE_GROUP_HEARTBEAT = 76
JOIN, LEAVE = 0, -1
# Apache Kafka assigns nothing in its first answers.
# The first ``QUICK_BEATS`` heartbeats without an assignment follow each other quickly.
QUICK_BEATS = 10


class ShareMember:
    """One member of a share group. ``assigned`` has its partitions by topic id."""

    def __init__(self, cluster: Cluster, group: str, topics: Sequence[str], purpose: str) -> None:
        self._cluster, self._group, self._topics = cluster, group, sorted(topics)
        self._coordinator = Coordinator(cluster, GROUP, group, purpose=purpose)
        # Kafka's brokers read the id as a UUID in this form.
        self.member_id: str = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        self._epoch = JOIN
        self._may_have_joined = False
        self._empty_beats = 0
        self.assigned: dict[str, list[int]] = {}

    async def send_heartbeat(self) -> float:
        """Sends one heartbeat. Returns the seconds until the next one. Raises LogeionError."""
        request = apis.ShareGroupHeartbeatRequest(self._group, self.member_id, self._epoch)
        # With the topics in it, a heartbeat gets the whole assignment, even if an earlier answer was lost.
        request.subscribed_topic_names = self._topics
        self._may_have_joined = True
        try:
            with explain_unsupported_queues():
                answer: apis.ShareGroupHeartbeatResponse = await self._coordinator.send_request(
                    SHARE_GROUP_HEARTBEAT, request
                )
        except errors.FencedMemberEpochError, errors.UnknownMemberIdError:
            self._epoch = JOIN
            return backoff_s(1)
        except errors.GroupIdNotFoundError:
            joined, self._epoch = self._epoch != JOIN, JOIN
            if joined:
                return backoff_s(1)
            raise errors.GroupIdNotFoundError(
                f"group {self._group!r} is a consumer group: give the queue another name"
            ) from None
        self._epoch = answer.member_epoch
        if answer.assignment is not None:
            self.assigned = {topic.topic_id: topic.partitions for topic in answer.assignment.topic_partitions}
        self._empty_beats = 0 if self.assigned else self._empty_beats + 1
        if 0 < self._empty_beats <= QUICK_BEATS:
            return backoff_s(self._empty_beats)
        return max(answer.heartbeat_interval_ms / 1000, backoff_s(1))

    def assigned_leaders(self) -> tuple[dict[QueuePartition, int], bool]:
        """The leaders of the assigned partitions, as far as the metadata has them, and whether it has all."""
        metadata, found = self._cluster.metadata, {}
        for name in self._topics:
            info = metadata.topics.get(name)
            for partition in self.assigned.get(info.topic_id, ()) if info is not None else ():
                with contextlib.suppress(errors.KafkaError):
                    node, _, topic_id = metadata.leader_epoch_and_topic_id(name, partition)
                    found[QueuePartition(topic_id, partition, name)] = node
        return found, len(found) == sum(map(len, self.assigned.values()))

    async def leave_group(self) -> None:
        """Leaves the group. Raises LogeionError."""
        if self._may_have_joined and self._coordinator.node >= 0:
            await self._coordinator.send_request(
                SHARE_GROUP_HEARTBEAT, apis.ShareGroupHeartbeatRequest(self._group, self.member_id, LEAVE)
            )

"""A worker's membership of its share group: where a new group starts, heartbeats, and the assignment."""

from __future__ import annotations

import base64
import contextlib
import logging
import shlex
import uuid
from collections.abc import Sequence

from logeion.wire import apis, errors

from ..admin.admin import Admin
from ..admin.queues import AUTO_OFFSET_RESET, needs_queues
from ..errors import ConnectError, said
from ..net.cluster import Cluster
from ..net.coordinators import GROUP, Coordinator
from ..net.retries import backoff_s
from .locks import Source

log: logging.Logger = logging.getLogger("logeion.client")

SHARE_GROUP_HEARTBEAT = 76
JOIN, LEAVE = 0, -1
# Apache Kafka assigns nothing in its first answers. So many heartbeats without an assignment follow each other quickly.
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

    async def start_at_earliest(self) -> None:
        """Makes a new group begin at the oldest records, or warns that it may not. Raises LogeionError."""
        admin = Admin(self._cluster)
        with contextlib.suppress(errors.GroupIdNotFoundError):
            await admin.queue(self._group)
            return
        try:
            setting = await self._cluster.retrying(lambda: self._start_on(admin, None), what=AUTO_OFFSET_RESET)
            if setting is None:
                await admin.alter_queue(self._group, set_values={AUTO_OFFSET_RESET: "earliest"})
        except (errors.GroupAuthorizationFailedError, errors.PolicyViolationError) as error:
            log.warning(
                "this client may not set where the new queue %r begins (%s). By default a queue skips the jobs that "
                "were sent before its first worker. To get them, stop the workers and run "
                "`logeion queue reset %s --to-earliest` as an administrator",
                *(self._group, said(error), shlex.quote(self._group)),
            )
            return

        # A leader that has not heard of the setting would begin at the end, for good.
        async def known_to_all() -> None:
            for node in list(self._cluster.metadata.brokers):
                with contextlib.suppress(ConnectError):
                    if await self._start_on(admin, node) is None:
                        raise errors.RequestTimedOutError(f"broker {node} has not heard of {AUTO_OFFSET_RESET} yet")

        await self._cluster.retrying(known_to_all, what=f"{AUTO_OFFSET_RESET} of group {self._group!r}")

    async def _start_on(self, admin: Admin, node: int | None) -> str | None:
        """The group's own setting as one broker knows it; None if only the default applies."""
        settings = await admin.queue_configs(self._group, node=node)
        return next(
            (setting.value for setting in settings if setting.name == AUTO_OFFSET_RESET and setting.source == "group"),
            None,
        )

    async def beat(self) -> float:
        """Sends one heartbeat. Returns the seconds until the next one. Raises LogeionError."""
        request = apis.ShareGroupHeartbeatRequest(self._group, self.member_id, self._epoch)
        # With the topics in it, a heartbeat gets the whole assignment, even if an earlier answer was lost.
        request.subscribed_topic_names = self._topics
        self._may_have_joined = True
        try:
            with needs_queues():
                answer: apis.ShareGroupHeartbeatResponse = await self._coordinator.ask(SHARE_GROUP_HEARTBEAT, request)
        except (errors.FencedMemberEpochError, errors.UnknownMemberIdError):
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

    def leaders(self) -> tuple[dict[Source, int], bool]:
        """The leaders of the assigned partitions, as far as the metadata has them, and whether it has all."""
        metadata, found = self._cluster.metadata, {}
        for name in self._topics:
            info = metadata.topics.get(name)
            for partition in self.assigned.get(info.topic_id, ()) if info is not None else ():
                with contextlib.suppress(errors.KafkaError):
                    node, _, topic_id = metadata.leading(name, partition)
                    found[Source(topic_id, partition, name)] = node
        return found, len(found) == sum(map(len, self.assigned.values()))

    async def leave(self) -> None:
        """Leaves the group. Raises LogeionError."""
        if self._may_have_joined and self._coordinator.node >= 0:
            await self._coordinator.ask(
                SHARE_GROUP_HEARTBEAT, apis.ShareGroupHeartbeatRequest(self._group, self.member_id, LEAVE)
            )

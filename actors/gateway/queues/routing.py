"""The part of a gateway's state for queues: the sessions, the links to Queues, and the lanes to QueueStores."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from logeion.wire import errors
from logeion.wire.apis import CLOSE_SHARE_SESSION

from ... import messages as m
from ...lanes.calls import future_result_setter
from ...lanes.lane import LaneClosed, LaneError
from ...metadata.features import DEAD_LETTERS, SHARE_VERSION
from ...rules.offsets_topic import partition_for_group
from ...rules.queues_topic import QUEUES_CONFIGS, QUEUES_TOPIC, queue_store_socket_name
from ...runtime.cluster.cluster_view import ClusterView
from ...runtime.cluster.leader_lanes import LeaderLanes
from ..core.coordinator_topic import CoordinatorTopic
from ..core.lane_errors import COORDINATOR, GATEWAY, check_reply_type, to_kafka_error
from ..core.requests import Deadline
from ..port.connection import Connection
from ..port.node_limits import SHARE_SESSIONS, NodeLimits
from .links import ANSWER_S, QueueLinks
from .sessions import NO_SESSION, Sessions, ShareSession
from .worker import Worker

# The pause before a request to a QueueStore is repeated.
AGAIN_S = 0.02


class Queues(CoordinatorTopic):
    """Queues and QueueStores, as one gateway sees them."""

    def __init__(self, cluster: ClusterView, limits: NodeLimits) -> None:
        settings = cluster.config.groups
        super().__init__(
            cluster, QUEUES_TOPIC, settings.offsets_partitions, settings.offsets_replication_factor, QUEUES_CONFIGS
        )
        self.links: QueueLinks = QueueLinks(cluster, self.get_or_create_topic)
        self._limits = limits
        limits.continue_session = self._continue_local_session
        self.sessions: Sessions[Worker] = Sessions(
            settings.share_max_sessions, self._begin_session, partial(limits.node_wide_count, SHARE_SESSIONS)
        )
        self.stores: LeaderLanes = LeaderLanes(
            cluster.system, cluster.node, cluster.data_dir / "run", queue_store_socket_name, cluster.suspicion
        )

    @property
    def has_state_topic(self) -> bool:
        """Whether the cluster has the topic for the queues' progress."""
        return self._cluster.image.topic(QUEUES_TOPIC) is not None

    def check_share_groups_enabled(self) -> None:
        """Raise unless the cluster has finalised share groups."""
        if not self._cluster.image.features.get(SHARE_VERSION):
            raise errors.UnsupportedVersionError(
                f"share groups are off: upgrade all nodes, then finalise {SHARE_VERSION}={DEAD_LETTERS}"
            )

    def precreate_state_topic(self) -> None:
        """Begin to create the topic, so that the first fetch need not wait for it."""
        if not self.has_state_topic:
            self._ensure_topic_creation_task()

    def _begin_session(self, session: ShareSession[Worker]) -> Worker:
        self._limits.adjust_count(SHARE_SESSIONS, 1)
        # An older session at another Gateway would refuse the member's acknowledgements there, for their epoch.
        close = m.ContinueShareSession(group=session.group, member=session.member, epoch=CLOSE_SHARE_SESSION, ends=True)
        self.continue_remote_session(close, lambda _: None)
        return Worker(self.links, session)

    def end_session(self, session: ShareSession[Worker]) -> None:
        """Close a session, and release its locks."""
        self.sessions.remove_session(session)
        self._limits.adjust_count(SHARE_SESSIONS, -1)
        session.served.close_and_release_locks()

    def on_connection_lost(self, connection: Connection) -> None:
        """End the sessions of a connection that has closed."""
        for session in self.sessions.sessions_of_connection(connection):
            self.end_session(session)

    def continue_remote_session(
        self, message: m.ContinueShareSession, done: Callable[[errors.KafkaError | None], object]
    ) -> None:
        """Ask the node's other Gateways. ``done`` is called when one has agreed, or when all have refused."""
        lanes = self._limits.peer_gateway_lanes
        unanswered = len(lanes)
        error: errors.KafkaError = errors.ShareSessionNotFoundError(NO_SESSION)

        def on_reply(reply: m.Message | LaneError) -> None:
            nonlocal unanswered, error
            if not unanswered:
                return
            agreed = isinstance(reply, m.Done)
            unanswered = 0 if agreed else unanswered - 1
            if not agreed and isinstance(error, errors.ShareSessionNotFoundError):
                error = to_kafka_error(reply, GATEWAY)
            if not unanswered:
                done(None if agreed else error)

        for lane in lanes:
            lane.call(message, on_reply=on_reply, timeout_s=ANSWER_S)
        if not lanes:
            done(error)

    def _continue_local_session(self, message: m.ContinueShareSession) -> m.Message:
        """The session stays with its connection at this Gateway."""
        session = self.sessions.find(message.group, message.member)
        connection = None if session is None else session.connection
        try:
            session, _ = self.sessions.open_or_continue(message.group, message.member, message.epoch, connection)
        except errors.KafkaError as error:
            return m.Refused(code=error.code, reason=str(error))
        worker = session.served
        if message.renews and isinstance(connection, Connection):
            worker.defer_idle_timeout(connection)
        if message.ends:
            self.end_session(session)
        elif worker.hurry is not None:
            worker.hurry()
        return m.Done()

    async def call_queue_store[Reply: m.Message](
        self, group: str, message: m.Message, expected: type[Reply], deadline: Deadline
    ) -> Reply:
        """The answer of the group's QueueStore, on any node; waits while it starts or moves. Raises ``KafkaError``."""
        while True:
            partitions = (await self.get_or_create_topic(deadline)).partitions
            answered: asyncio.Future[m.AnyMessage | LaneError] = self._cluster.loop.create_future()
            state = partitions[partition_for_group(group, len(partitions))]
            self.stores.call_leader(
                self._cluster.image, state, message, future_result_setter(answered), max(AGAIN_S, deadline.remaining_s)
            )
            reply = await answered
            if not isinstance(reply, LaneError):
                return check_reply_type(reply, expected)
            if not isinstance(reply, LaneClosed):
                raise to_kafka_error(reply, COORDINATOR)
            if deadline.remaining_s < 2 * AGAIN_S:
                raise errors.CoordinatorNotAvailableError(f"the store of the group's progress does not run: {reply}")
            await asyncio.sleep(AGAIN_S)

    def close(self) -> None:
        """Close all lanes."""
        self.links.pool.close()
        self.stores.close()

"""An internal topic whose leaders are the coordinators of keys. A key is a group's id or a transactional id."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from logeion.wire import errors

from ... import messages as m
from ...rules.offsets_topic import partition_for_group
from .brokers import is_broker_alive
from .requests import Deadline, call_controller, wait_for_local_leaders, wait_until_applied

if TYPE_CHECKING:
    from ...metadata.image import Key, Topic
    from ...runtime.cluster.cluster_view import ClusterView

log: logging.Logger = logging.getLogger(__name__)

# How long FindCoordinator waits while the key's partition has no leader, which is the case during a failover.
LEADER_S = 5.0
CREATION_S, CREATE_AGAIN_S = 10.0, 0.1


class CoordinatorTopic:
    """Creates the topic when it is first needed, and finds the partition and the node of a key."""

    def __init__(
        self, cluster: ClusterView, name: str, partitions: int, replicas: int, configs: dict[str, str | None]
    ) -> None:
        self._cluster = cluster
        self._name = name
        self._wanted = m.TopicToCreate(name=name, partitions=partitions, replication_factor=replicas, configs=configs)
        self._creating: asyncio.Task[None] | None = None
        # Why the topic is missing, for clients.
        self._missing = f"{name} does not exist yet"
        self._refused = False

    async def get_or_create_topic(self, deadline: Deadline) -> Topic:
        """The topic, created when it is first needed. Raises ``KafkaError``."""
        topic = self._cluster.image.topic(self._name)
        if topic is None:
            await asyncio.wait([self._ensure_topic_creation_task()], timeout=deadline.remaining_s)
            topic = self._cluster.image.topic(self._name)
        if topic is None:
            raise errors.CoordinatorNotAvailableError(self._missing)
        return topic

    def _ensure_topic_creation_task(self) -> asyncio.Task[None]:
        if self._creating is None:
            self._creating = self._cluster.spawn(self._create_topic())
        return self._creating

    async def _create_topic(self) -> None:
        cluster, deadline = self._cluster, Deadline(CREATION_S)
        message = m.CreateTopics(topics=[self._wanted], internal=True)
        try:
            while True:
                try:
                    reply = await call_controller(cluster, message, m.TopicsChanged, deadline)
                    break
                except (errors.CoordinatorNotAvailableError, errors.NotControllerError) as early:
                    # The cluster or its controller is starting. An error would only make the client ask again.
                    if deadline.remaining_s < CREATE_AGAIN_S:
                        raise
                    log.info("creating %s: %s", self._name, early)
                await asyncio.sleep(CREATE_AGAIN_S)
            code, reason = reply.results[0].code, reply.results[0].reason
            if code not in (0, errors.TopicAlreadyExistsError.code):
                raise errors.for_code(code)(reason)
            await wait_until_applied(cluster, reply.committed, deadline)
            await wait_for_local_leaders(cluster, [reply.results[0].topic_id], deadline)
        except errors.KafkaError as error:
            before, self._missing = self._missing, f"{self._name} cannot be created: {error}"
            self._refused = True
            if before != self._missing:
                log.warning("%s", self._missing)
        finally:
            self._creating = None

    async def local_partition_for(self, key: str, deadline: Deadline) -> Key:
        """The partition that holds this key; raises ``KafkaError`` unless this node leads it."""
        topic = await self.get_or_create_topic(deadline)
        return self._require_local_leader(topic, partition_for_group(key, len(topic.partitions)))

    async def find_coordinator(self, key: str, deadline: Deadline) -> int:
        """The node that coordinates this key; waits until there is one. Raises ``KafkaError``.

        It waits because a refused client asks again only after a second or so, and a leader is mostly there sooner. But
        librdkafka may lose a question that waits: it drops its first connection as soon as it knows the brokers, and
        may take a second to ask again. So in a cluster of one node, which coordinates every key, the answer comes at
        once, and the next request for the key waits until its partition runs. But only this answer can tell why the
        topic could not be created.
        """
        cluster = self._cluster
        topic = cluster.image.topic(self._name)
        if not cluster.config.cluster.voters and (
            not self._refused if topic is None else self._leader_for_key(topic, key) == cluster.node
        ):
            if topic is None:
                self._ensure_topic_creation_task()
            return cluster.node
        await self.get_or_create_topic(deadline)

        def has_live_coordinator() -> bool:
            topic = cluster.image.topic(self._name)
            return topic is not None and is_broker_alive(cluster, self._leader_for_key(topic, key))

        await cluster.wait_until(has_live_coordinator, min(deadline.remaining_s, LEADER_S))
        topic = await self.get_or_create_topic(deadline)
        # Wait until the leader runs, because the client's next request follows at once. If the leader is not there in
        # time, that request says so.
        await wait_for_local_leaders(cluster, [topic.topic_id], deadline)
        return self.coordinator_node(topic, key)

    @staticmethod
    def _leader_for_key(topic: Topic, key: str) -> int:
        return topic.partitions[partition_for_group(key, len(topic.partitions))].leader

    def coordinator_node(self, topic: Topic, key: str) -> int:
        """The node that coordinates this key: the leader of its partition."""
        node = self._leader_for_key(topic, key)
        if not is_broker_alive(self._cluster, node):
            number = partition_for_group(key, len(topic.partitions))
            raise errors.CoordinatorNotAvailableError(f"{self._name}-{number} has no leader")
        return node

    def _require_local_leader(self, topic: Topic, partition: int) -> Key:
        cluster = self._cluster
        code = cluster.leader_error_code(topic.topic_id, partition)
        if code == errors.NotLeaderOrFollowerError.code:
            raise errors.NotCoordinatorError(f"{self._name}-{partition} is not led by node {cluster.node}")
        if code or cluster.is_offline(topic.topic_id, partition):
            raise errors.CoordinatorNotAvailableError(f"{self._name}-{partition} has no leader")
        return topic.topic_id, partition

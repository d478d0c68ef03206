"""The gateway's requests to TransactionCoordinators.

A client's own request goes to a coordinator of this node. The question whether a partition belongs to a transaction
goes to any node. A request is repeated while its coordinator starts or moves: a coordinator knows a repeated request.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from logeion.wire import errors

from ... import messages as m
from ...lanes.calls import future_result_setter
from ...lanes.lane import LaneClosed, LaneError, OnReply
from ...metadata.features import EPOCH_PER_TRANSACTION, TRANSACTION_VERSION
from ...rules.offsets_topic import partition_for_group
from ...rules.transactions_topic import TRANSACTIONS_TOPIC, transactions_socket_name
from ...runtime.cluster.leader_lanes import LeaderLanes
from ..core.coordinator_topic import CoordinatorTopic
from ..core.lane_errors import COORDINATOR, check_reply_type, to_kafka_error
from ..core.requests import Deadline

if TYPE_CHECKING:
    from ...runtime.cluster.cluster_view import ClusterView

Refusals = dict[m.NamedPartition, errors.KafkaError]

# How long a request may take, and the pause before it is repeated.
ANSWER_S, AGAIN_S = 5.0, 0.02
# The most bytes of a transactional id in the key of a record.
ID_BYTES = 32_767

# A new coordinator reads the whole log. So segments are smaller than Kafka's, and ``Compaction`` closes them early.
CONFIGS: dict[str, str | None] = {
    "cleanup.policy": "compact",
    "compression.type": "producer",
    "segment.bytes": "8388608",
    "max.message.bytes": "8388608",
    "unclean.leader.election.enable": "false",
}


class Transactions(CoordinatorTopic):
    """The TransactionCoordinators, as one gateway sees them."""

    def __init__(self, cluster: ClusterView, run_dir: Path) -> None:
        settings = cluster.config.transactions
        configs = CONFIGS | {"min.insync.replicas": str(settings.state_min_isr)}
        super().__init__(
            cluster, TRANSACTIONS_TOPIC, settings.state_partitions, settings.state_replication_factor, configs
        )
        self.lanes: LeaderLanes = LeaderLanes(
            cluster.system, cluster.node, run_dir, transactions_socket_name, cluster.suspicion
        )

    def check_transactions_enabled(self) -> None:
        """Raise unless the cluster has finalised transactions."""
        if not self._cluster.image.features.get(TRANSACTION_VERSION):
            # Every client stops at this error; librdkafka takes any other for a temporary one and asks for ever.
            raise errors.TransactionalIdAuthorizationFailedError(
                f"transactions are off: upgrade all nodes, then finalise {TRANSACTION_VERSION}={EPOCH_PER_TRANSACTION}"
            )

    def check_transactional_id(self, transactional_id: str) -> None:
        """Raise unless a transaction can have this id."""
        if not 0 < len(transactional_id.encode()) <= ID_BYTES:
            raise errors.InvalidRequestError(f"a transactional id must have 1 to {ID_BYTES} bytes")
        self.check_transactions_enabled()

    async def call_coordinator[Reply: m.Message](
        self, transactional_id: str, message: m.Message, expected: type[Reply]
    ) -> Reply:
        """The answer of this id's coordinator, which must be on this node. Raises ``KafkaError``."""
        self.check_transactional_id(transactional_id)
        topic = self._cluster.image.topic(TRANSACTIONS_TOPIC) or await self.get_or_create_topic(Deadline(ANSWER_S))
        return await self.call_partition_coordinator(
            partition_for_group(transactional_id, len(topic.partitions)), message, expected
        )

    async def call_partition_coordinator[Reply: m.Message](
        self, partition: int, message: m.Message, expected: type[Reply]
    ) -> Reply:
        """The answer of this partition's coordinator, which must be on this node. Raises ``KafkaError``."""
        deadline = Deadline(ANSWER_S)
        while True:
            self._require_local_leader(await self.get_or_create_topic(deadline), partition)
            answered: asyncio.Future[m.AnyMessage | LaneError] = self._cluster.loop.create_future()
            self._send_to_coordinator(partition, message, future_result_setter(answered), deadline.remaining_s)
            reply = await answered
            if not isinstance(reply, LaneError):
                return check_reply_type(reply, expected)
            if not isinstance(reply, LaneClosed) or deadline.remaining_s < 2 * AGAIN_S:
                raise to_kafka_error(reply, COORDINATOR)
            await asyncio.sleep(AGAIN_S)

    def add_or_verify_partitions(
        self,
        transactional_id: str,
        producer_id: int,
        producer_epoch: int,
        partitions: Sequence[m.NamedPartition],
        *,
        add: bool,
        done: Callable[[Refusals], None],
        marked_by: int | None = None,
    ) -> None:
        """Add these partitions to the transaction, or only verify them (KIP-890). See ``Enlist``.

        ``done`` gets the refused partitions. It is called once, never before this returns.
        """
        cluster = self._cluster
        try:
            self.check_transactional_id(transactional_id)
        except errors.KafkaError as error:
            cluster.loop.call_soon(done, dict.fromkeys(partitions, error))
            return
        message = m.Enlist(
            transactional_id=transactional_id,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            partitions=list(partitions),
            add=add,
            transaction_version=EPOCH_PER_TRANSACTION if add else 0,
            applied=cluster.applied,
            marked_by=marked_by,
        )
        self._send_add_partitions(message, done, cluster.loop.time() + ANSWER_S)

    def _send_add_partitions(self, message: m.Enlist, done: Callable[[Refusals], None], until: float) -> None:
        loop = self._cluster.loop

        def on_reply(reply: m.AnyMessage | LaneError) -> None:
            if isinstance(reply, m.Enlisted):
                done({partition: _not_in_transaction_error(partition) for partition in reply.missing})
                return
            error = to_kafka_error(reply, COORDINATOR)
            if error.retriable and until - loop.time() > 2 * AGAIN_S:
                self._cluster.start_timer(AGAIN_S, self._send_add_partitions, message, done, until)
                return
            if isinstance(error, errors.ProducerFencedError):
                error = errors.InvalidProducerEpochError(str(error))
            done(dict.fromkeys(message.partitions, error))

        topic = self._cluster.image.topic(TRANSACTIONS_TOPIC)
        partition = partition_for_group(message.transactional_id, len(topic.partitions)) if topic is not None else 0
        self._send_to_coordinator(partition, message, on_reply, max(AGAIN_S, until - loop.time()))

    def _send_to_coordinator(self, partition: int, message: m.Message, on_reply: OnReply, timeout_s: float) -> None:
        image = self._cluster.image
        topic = image.topic(TRANSACTIONS_TOPIC)
        if topic is None:
            self._ensure_topic_creation_task()
            self._cluster.loop.call_soon(on_reply, LaneClosed(f"{TRANSACTIONS_TOPIC} does not exist yet"))
        else:
            self.lanes.call_leader(image, topic.partitions[partition], message, on_reply, timeout_s)


def _not_in_transaction_error(partition: m.NamedPartition) -> errors.KafkaError:
    return errors.InvalidTxnStateError("{}-{} was not added to the transaction".format(*partition))

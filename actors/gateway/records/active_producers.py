"""DescribeProducers (61): the producers that a partition's leader remembers, with their open transactions (KIP-664)."""

from __future__ import annotations

from logeion.wire import apis
from logeion.wire.errors import KafkaError

from ...messages import ListProducers, ProducersListed
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_deduplicated, truncated_error_message
from ..port.connection import Exchange
from .leader_requests import call_partition_leader, require_local_leader
from .list_offsets import DEFAULT_MS
from .partitions import Partitions


async def describe_producers(
    cluster: ClusterView, partitions: Partitions, exchange: Exchange, request: apis.DescribeProducersRequest
) -> apis.DescribeProducersResponse:
    """Handler of DescribeProducers."""
    deadline = Deadline.from_request_timeout(DEFAULT_MS)

    async def describe_partition(item: tuple[str, int]) -> apis.DescribeProducersPartitionResult:
        result = apis.DescribeProducersPartitionResult(partition_index=item[1])
        try:
            result.active_producers = await _fetch_active_producers(cluster, partitions, *item, deadline)
        except KafkaError as error:
            result.error_code, result.error_message = error.code, truncated_error_message(error)
        return result

    items = [
        (topic.name, index)
        async for topic in iter_yielding(request.topics)
        async for index in iter_yielding(topic.partition_indexes)
    ]
    results = iter(await map_deduplicated(items, describe_partition))
    return apis.DescribeProducersResponse(
        topics=[
            apis.DescribeProducersTopicResult(
                name=topic.name, partitions=[next(results) async for _ in iter_yielding(topic.partition_indexes)]
            )
            async for topic in iter_yielding(request.topics)
        ]
    )


async def _fetch_active_producers(
    cluster: ClusterView, partitions: Partitions, name: str, index: int, deadline: Deadline
) -> list[apis.ActiveProducer]:
    topic, _ = require_local_leader(cluster, name, index)
    listed = await call_partition_leader(
        partitions, topic.topic_id, index, lambda epoch: ListProducers(epoch=epoch), ProducersListed, deadline
    )
    return [
        apis.ActiveProducer(
            producer_id=producer.producer_id,
            producer_epoch=producer.producer_epoch,
            last_sequence=producer.last_sequence,
            last_timestamp=producer.last_timestamp,
            coordinator_epoch=producer.coordinator_epoch,
            current_txn_start_offset=producer.transaction_start,
        )
        async for producer in iter_yielding(listed.producers)
    ]

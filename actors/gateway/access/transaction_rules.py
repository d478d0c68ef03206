"""The rules of the APIs about producers and transactions."""

from __future__ import annotations

from typing import Any

from logeion.wire import apis
from logeion.wire.errors import KafkaError, OperationNotAttemptedError

from ...runtime.cluster.permissions import (
    ALTER,
    CLUSTER,
    CLUSTER_ACTION,
    DESCRIBE,
    IDEMPOTENT_WRITE,
    READ,
    TOPIC,
    TRANSACTIONAL_ID,
    WRITE,
)
from ..core.pace import paced
from .guards import Call, Rule, each, failed, failed_partitions, named, on_cluster, on_group, on_transactional_id, whole

# From this version on, AddPartitionsToTxn is a request between brokers (KIP-890).
BROKERS_SINCE = 4


def _may_have_producer_id(call: Call) -> KafkaError | None:
    if call.request.transactional_id is not None:
        return call.rights.denial(WRITE, TRANSACTIONAL_ID, call.request.transactional_id)
    return None if call.rights.allows(WRITE, TOPIC, None) else call.rights.denial(IDEMPOTENT_WRITE, CLUSTER)


init_producer_id: Rule = whole(
    _may_have_producer_id, refusal=lambda _, error: failed(apis.InitProducerIdResponse, error, producer_epoch=-1)
)


async def _not_added(topic: apis.AddPartitionsToTxnTopic, error: KafkaError) -> apis.AddPartitionsToTxnTopicResult:
    kind = apis.AddPartitionsToTxnPartitionResult
    rows = [kind(partition_index=index, partition_error_code=error.code) async for index in paced(topic.partitions)]
    return apis.AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=rows)


async def add_partitions_to_txn(call: Call) -> Any:
    """WRITE on the transactional id and on every topic; otherwise no partition is added."""
    if call.header.api_version >= BROKERS_SINCE:
        return await whole(on_cluster(CLUSTER_ACTION))(call)
    topics = call.request.v3_and_below_topics
    of_id = call.rights.denial(WRITE, TRANSACTIONAL_ID, call.request.v3_and_below_transactional_id)
    errors = [of_id or call.rights.denial(WRITE, TOPIC, topic.name) async for topic in paced(topics)]
    if of_id is None and not any(errors):
        return await call.handle()
    results = [
        await _not_added(topic, error or OperationNotAttemptedError())
        async for topic, error in paced(zip(topics, errors, strict=True))
    ]
    return apis.AddPartitionsToTxnResponse(results_by_topic_v3_and_below=results)


def _may_write_markers(call: Call) -> KafkaError | None:
    return None if call.rights.allows(CLUSTER_ACTION, CLUSTER) else call.rights.denial(ALTER, CLUSTER)


async def _no_markers(request: apis.WriteTxnMarkersRequest, error: KafkaError) -> apis.WriteTxnMarkersResponse:
    async def refused(topic: apis.WritableTxnMarkerTopic) -> apis.WritableTxnMarkerTopicResult:
        rows = await failed_partitions(apis.WritableTxnMarkerPartitionResult, error, topic.partition_indexes)
        return apis.WritableTxnMarkerTopicResult(name=topic.name, partitions=rows)

    return apis.WriteTxnMarkersResponse(
        markers=[
            apis.WritableTxnMarkerResult(
                producer_id=marker.producer_id, topics=[await refused(topic) async for topic in paced(marker.topics)]
            )
            async for marker in paced(request.markers)
        ]
    )


write_txn_markers: Rule = whole(_may_write_markers, refusal=_no_markers)


async def _not_committed(
    topic: apis.TxnOffsetCommitRequestTopic, error: KafkaError
) -> apis.TxnOffsetCommitResponseTopic:
    rows = await failed_partitions(apis.TxnOffsetCommitResponsePartition, error, topic.partitions)
    return apis.TxnOffsetCommitResponseTopic(name=topic.name, partitions=rows)


async def _none_committed(request: apis.TxnOffsetCommitRequest, error: KafkaError) -> apis.TxnOffsetCommitResponse:
    return apis.TxnOffsetCommitResponse(
        topics=[await _not_committed(topic, error) async for topic in paced(request.topics)]
    )


txn_offset_commit: Rule = whole(
    on_transactional_id(WRITE),
    on_group(READ),
    refusal=_none_committed,
    then=each("topics", named(READ, TOPIC), "topics", _not_committed),
)


async def _no_producers(topic: apis.DescribeProducersTopic, error: KafkaError) -> apis.DescribeProducersTopicResult:
    kind = apis.DescribeProducersPartitionResult
    rows = [kind(partition_index=index, error_code=error.code) async for index in paced(topic.partition_indexes)]
    return apis.DescribeProducersTopicResult(name=topic.name, partitions=rows)


describe_producers: Rule = each("topics", named(READ, TOPIC), "topics", _no_producers)


async def _hide_topics(call: Call) -> Any:
    response = await call.handle()
    async for state in paced(response.transaction_states):
        state.topics = [
            topic async for topic in paced(state.topics) if call.rights.allows(DESCRIBE, TOPIC, topic.topic)
        ]
    return response


describe_transactions: Rule = each(
    "transactional_ids",
    named(DESCRIBE, TRANSACTIONAL_ID),
    "transaction_states",
    lambda name, error: failed(apis.DescribedTransaction, error, transactional_id=name),
    then=_hide_topics,
)


async def list_transactions(call: Call) -> Any:
    """The transactional ids that the client may describe."""
    response, allows = await call.handle(), call.rights.allows
    states = response.transaction_states
    response.transaction_states = [
        state async for state in paced(states) if allows(DESCRIBE, TRANSACTIONAL_ID, state.transactional_id)
    ]
    return response

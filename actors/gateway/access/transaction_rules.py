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
from ..core.pace import iter_yielding
from .guards import (
    Call,
    Rule,
    cluster_acl_check,
    error_result,
    group_acl_check,
    named_item_acl_check,
    partition_error_results,
    per_item_rule,
    transactional_id_acl_check,
    whole_request_rule,
)

# From this version on, AddPartitionsToTxn is a request between brokers (KIP-890).
BROKERS_SINCE = 4


def _check_producer_id_access(call: Call) -> KafkaError | None:
    if call.request.transactional_id is not None:
        return call.rights.authorization_error(WRITE, TRANSACTIONAL_ID, call.request.transactional_id)
    return (
        None if call.rights.allows(WRITE, TOPIC, None) else call.rights.authorization_error(IDEMPOTENT_WRITE, CLUSTER)
    )


init_producer_id: Rule = whole_request_rule(
    _check_producer_id_access,
    refusal=lambda _, error: error_result(apis.InitProducerIdResponse, error, producer_epoch=-1),
)


async def _refuse_add_partitions(
    topic: apis.AddPartitionsToTxnTopic, error: KafkaError
) -> apis.AddPartitionsToTxnTopicResult:
    kind = apis.AddPartitionsToTxnPartitionResult
    rows = [
        kind(partition_index=index, partition_error_code=error.code) async for index in iter_yielding(topic.partitions)
    ]
    return apis.AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=rows)


async def authorize_add_partitions(call: Call) -> Any:
    """WRITE on the transactional id and on every topic; otherwise no partition is added."""
    if call.header.api_version >= BROKERS_SINCE:
        return await whole_request_rule(cluster_acl_check(CLUSTER_ACTION))(call)
    topics = call.request.v3_and_below_topics
    of_id = call.rights.authorization_error(WRITE, TRANSACTIONAL_ID, call.request.v3_and_below_transactional_id)
    errors = [
        of_id or call.rights.authorization_error(WRITE, TOPIC, topic.name) async for topic in iter_yielding(topics)
    ]
    if of_id is None and not any(errors):
        return await call.handle()
    results = [
        await _refuse_add_partitions(topic, error or OperationNotAttemptedError())
        async for topic, error in iter_yielding(zip(topics, errors, strict=True))
    ]
    return apis.AddPartitionsToTxnResponse(results_by_topic_v3_and_below=results)


def _check_write_markers_access(call: Call) -> KafkaError | None:
    return None if call.rights.allows(CLUSTER_ACTION, CLUSTER) else call.rights.authorization_error(ALTER, CLUSTER)


async def _refuse_write_markers(
    request: apis.WriteTxnMarkersRequest, error: KafkaError
) -> apis.WriteTxnMarkersResponse:
    async def topic_error_result(topic: apis.WritableTxnMarkerTopic) -> apis.WritableTxnMarkerTopicResult:
        rows = await partition_error_results(apis.WritableTxnMarkerPartitionResult, error, topic.partition_indexes)
        return apis.WritableTxnMarkerTopicResult(name=topic.name, partitions=rows)

    return apis.WriteTxnMarkersResponse(
        markers=[
            apis.WritableTxnMarkerResult(
                producer_id=marker.producer_id,
                topics=[await topic_error_result(topic) async for topic in iter_yielding(marker.topics)],
            )
            async for marker in iter_yielding(request.markers)
        ]
    )


write_txn_markers: Rule = whole_request_rule(_check_write_markers_access, refusal=_refuse_write_markers)


async def _refuse_topic_commit(
    topic: apis.TxnOffsetCommitRequestTopic, error: KafkaError
) -> apis.TxnOffsetCommitResponseTopic:
    rows = await partition_error_results(apis.TxnOffsetCommitResponsePartition, error, topic.partitions)
    return apis.TxnOffsetCommitResponseTopic(name=topic.name, partitions=rows)


async def _refuse_whole_commit(request: apis.TxnOffsetCommitRequest, error: KafkaError) -> apis.TxnOffsetCommitResponse:
    return apis.TxnOffsetCommitResponse(
        topics=[await _refuse_topic_commit(topic, error) async for topic in iter_yielding(request.topics)]
    )


txn_offset_commit: Rule = whole_request_rule(
    transactional_id_acl_check(WRITE),
    group_acl_check(READ),
    refusal=_refuse_whole_commit,
    then=per_item_rule("topics", named_item_acl_check(READ, TOPIC), "topics", _refuse_topic_commit),
)


async def _refuse_describe_producers(
    topic: apis.DescribeProducersTopic, error: KafkaError
) -> apis.DescribeProducersTopicResult:
    kind = apis.DescribeProducersPartitionResult
    rows = [
        kind(partition_index=index, error_code=error.code) async for index in iter_yielding(topic.partition_indexes)
    ]
    return apis.DescribeProducersTopicResult(name=topic.name, partitions=rows)


describe_producers: Rule = per_item_rule(
    "topics", named_item_acl_check(READ, TOPIC), "topics", _refuse_describe_producers
)


async def _hide_unauthorized_topics(call: Call) -> Any:
    response = await call.handle()
    async for state in iter_yielding(response.transaction_states):
        state.topics = [
            topic async for topic in iter_yielding(state.topics) if call.rights.allows(DESCRIBE, TOPIC, topic.topic)
        ]
    return response


describe_transactions: Rule = per_item_rule(
    "transactional_ids",
    named_item_acl_check(DESCRIBE, TRANSACTIONAL_ID),
    "transaction_states",
    lambda name, error: error_result(apis.DescribedTransaction, error, transactional_id=name),
    then=_hide_unauthorized_topics,
)


async def list_authorized_transactions(call: Call) -> Any:
    """The transactional ids that the client may describe."""
    response, allows = await call.handle(), call.rights.allows
    states = response.transaction_states
    response.transaction_states = [
        state async for state in iter_yielding(states) if allows(DESCRIBE, TRANSACTIONAL_ID, state.transactional_id)
    ]
    return response

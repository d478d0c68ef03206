"""The refusals of those requests about transactions whose answers ``answers`` cannot build by field names. Pure."""

from __future__ import annotations

from logeion.wire.fields import Struct
from logeion.wire.schema import transactions as schema


def transaction_error_response(request: Struct, code: int) -> Struct | None:
    """The answer with this error for each item of the request; None for any other API."""
    if isinstance(request, schema.AddPartitionsToTxnRequest):
        topics = [_add_partitions_error(topic, code) for topic in request.v3_and_below_topics]
        return schema.AddPartitionsToTxnResponse(error_code=code, results_by_topic_v3_and_below=topics)
    if isinstance(request, schema.WriteTxnMarkersRequest):
        return schema.WriteTxnMarkersResponse([_write_marker_error(marker, code) for marker in request.markers])
    if isinstance(request, schema.DescribeTransactionsRequest):
        states = [schema.DescribedTransaction(code, name) for name in request.transactional_ids]
        return schema.DescribeTransactionsResponse(transaction_states=states)
    return None


def _add_partitions_error(topic: schema.AddPartitionsToTxnTopic, code: int) -> schema.AddPartitionsToTxnTopicResult:
    results = [schema.AddPartitionsToTxnPartitionResult(partition, code) for partition in topic.partitions]
    return schema.AddPartitionsToTxnTopicResult(topic.name, results)


def _write_marker_error(marker: schema.WritableTxnMarker, code: int) -> schema.WritableTxnMarkerResult:
    topics = [
        schema.WritableTxnMarkerTopicResult(
            topic.name, [schema.WritableTxnMarkerPartitionResult(index, code) for index in topic.partition_indexes]
        )
        for topic in marker.topics
    ]
    return schema.WritableTxnMarkerResult(marker.producer_id, topics)

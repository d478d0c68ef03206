"""Transactions: their partitions and offsets, their end, and what operators ask about them."""

from __future__ import annotations

from typing import Annotated

from ..fields import Bool, Int8, Int16, Int32, Int64, Since, String, Struct, Until


class AddPartitionsToTxnTopic(Struct):
    """The partitions of one topic that join a transaction."""

    name: String = ""
    partitions: list[Int32] = []


class AddPartitionsToTxnTransaction(Struct):
    """An element of ``AddPartitionsToTxnRequest.transactions``."""

    transactional_id: String = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    verify_only: Bool = False
    topics: list[AddPartitionsToTxnTopic] = []


class AddPartitionsToTxnRequest(Struct):
    """Key 24, versions 0-5, flexible from 3."""

    transactions: Annotated[list[AddPartitionsToTxnTransaction], Since(4)] = []
    v3_and_below_transactional_id: Annotated[String, Until(3)] = ""
    v3_and_below_producer_id: Annotated[Int64, Until(3)] = 0
    v3_and_below_producer_epoch: Annotated[Int16, Until(3)] = 0
    v3_and_below_topics: Annotated[list[AddPartitionsToTxnTopic], Until(3)] = []


class AddPartitionsToTxnPartitionResult(Struct):
    """An element of ``AddPartitionsToTxnTopicResult.results_by_partition``."""

    partition_index: Int32 = 0
    partition_error_code: Int16 = 0


class AddPartitionsToTxnTopicResult(Struct):
    """The results for the partitions of one topic."""

    name: String = ""
    results_by_partition: list[AddPartitionsToTxnPartitionResult] = []


class AddPartitionsToTxnResult(Struct):
    """An element of ``AddPartitionsToTxnResponse.results_by_transaction``."""

    transactional_id: String = ""
    topic_results: list[AddPartitionsToTxnTopicResult] = []


class AddPartitionsToTxnResponse(Struct):
    """Key 24, versions 0-5, flexible from 3."""

    throttle_time_ms: Int32 = 0
    error_code: Annotated[Int16, Since(4)] = 0
    results_by_transaction: Annotated[list[AddPartitionsToTxnResult], Since(4)] = []
    results_by_topic_v3_and_below: Annotated[list[AddPartitionsToTxnTopicResult], Until(3)] = []


class AddOffsetsToTxnRequest(Struct):
    """Key 25, versions 0-4, flexible from 3."""

    transactional_id: String = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    group_id: String = ""


class AddOffsetsToTxnResponse(Struct):
    """Key 25, versions 0-4, flexible from 3."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0


class EndTxnRequest(Struct):
    """Key 26, versions 0-5, flexible from 3."""

    transactional_id: String = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    committed: Bool = False


class EndTxnResponse(Struct):
    """Key 26, versions 0-5, flexible from 3."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    producer_id: Annotated[Int64, Since(5)] = -1
    producer_epoch: Annotated[Int16, Since(5)] = -1


class WritableTxnMarkerTopic(Struct):
    """An element of ``WritableTxnMarker.topics``."""

    name: String = ""
    partition_indexes: list[Int32] = []


class WritableTxnMarker(Struct):
    """An element of ``WriteTxnMarkersRequest.markers``."""

    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    transaction_result: Bool = False
    topics: list[WritableTxnMarkerTopic] = []
    coordinator_epoch: Int32 = 0
    transaction_version: Annotated[Int8, Since(2)] = 0


class WriteTxnMarkersRequest(Struct):
    """Key 27, versions 1-2, flexible from 1."""

    markers: list[WritableTxnMarker] = []


class WritableTxnMarkerPartitionResult(Struct):
    """An element of ``WritableTxnMarkerTopicResult.partitions``."""

    partition_index: Int32 = 0
    error_code: Int16 = 0


class WritableTxnMarkerTopicResult(Struct):
    """An element of ``WritableTxnMarkerResult.topics``."""

    name: String = ""
    partitions: list[WritableTxnMarkerPartitionResult] = []


class WritableTxnMarkerResult(Struct):
    """An element of ``WriteTxnMarkersResponse.markers``."""

    producer_id: Int64 = 0
    topics: list[WritableTxnMarkerTopicResult] = []


class WriteTxnMarkersResponse(Struct):
    """Key 27, versions 1-2, flexible from 1."""

    markers: list[WritableTxnMarkerResult] = []


class TxnOffsetCommitRequestPartition(Struct):
    """An element of ``TxnOffsetCommitRequestTopic.partitions``."""

    partition_index: Int32 = 0
    committed_offset: Int64 = 0
    committed_leader_epoch: Annotated[Int32, Since(2)] = -1
    committed_metadata: String | None = ""


class TxnOffsetCommitRequestTopic(Struct):
    """An element of ``TxnOffsetCommitRequest.topics``."""

    name: String = ""
    partitions: list[TxnOffsetCommitRequestPartition] = []


class TxnOffsetCommitRequest(Struct):
    """Key 28, versions 0-5, flexible from 3."""

    transactional_id: String = ""
    group_id: String = ""
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    generation_id: Annotated[Int32, Since(3)] = -1
    member_id: Annotated[String, Since(3)] = ""
    group_instance_id: Annotated[String | None, Since(3)] = None
    topics: list[TxnOffsetCommitRequestTopic] = []


class TxnOffsetCommitResponsePartition(Struct):
    """An element of ``TxnOffsetCommitResponseTopic.partitions``."""

    partition_index: Int32 = 0
    error_code: Int16 = 0


class TxnOffsetCommitResponseTopic(Struct):
    """An element of ``TxnOffsetCommitResponse.topics``."""

    name: String = ""
    partitions: list[TxnOffsetCommitResponsePartition] = []


class TxnOffsetCommitResponse(Struct):
    """Key 28, versions 0-5, flexible from 3."""

    throttle_time_ms: Int32 = 0
    topics: list[TxnOffsetCommitResponseTopic] = []


class DescribeProducersTopic(Struct):
    """An element of ``DescribeProducersRequest.topics``."""

    name: String = ""
    partition_indexes: list[Int32] = []


class DescribeProducersRequest(Struct):
    """Key 61, version 0, flexible from 0."""

    topics: list[DescribeProducersTopic] = []


class ActiveProducer(Struct):
    """An element of ``DescribeProducersPartitionResult.active_producers``."""

    producer_id: Int64 = 0
    producer_epoch: Int32 = 0
    last_sequence: Int32 = -1
    last_timestamp: Int64 = -1
    coordinator_epoch: Int32 = 0
    current_txn_start_offset: Int64 = -1


class DescribeProducersPartitionResult(Struct):
    """An element of ``DescribeProducersTopicResult.partitions``."""

    partition_index: Int32 = 0
    error_code: Int16 = 0
    error_message: String | None = None
    active_producers: list[ActiveProducer] = []


class DescribeProducersTopicResult(Struct):
    """An element of ``DescribeProducersResponse.topics``."""

    name: String = ""
    partitions: list[DescribeProducersPartitionResult] = []


class DescribeProducersResponse(Struct):
    """Key 61, version 0, flexible from 0."""

    throttle_time_ms: Int32 = 0
    topics: list[DescribeProducersTopicResult] = []


class DescribeTransactionsRequest(Struct):
    """Key 65, version 0, flexible from 0."""

    transactional_ids: list[String] = []


class DescribedTransactionTopic(Struct):
    """An element of ``DescribedTransaction.topics``."""

    topic: String = ""
    partitions: list[Int32] = []


class DescribedTransaction(Struct):
    """An element of ``DescribeTransactionsResponse.transaction_states``."""

    error_code: Int16 = 0
    transactional_id: String = ""
    transaction_state: String = ""
    transaction_timeout_ms: Int32 = 0
    transaction_start_time_ms: Int64 = 0
    producer_id: Int64 = 0
    producer_epoch: Int16 = 0
    topics: list[DescribedTransactionTopic] = []


class DescribeTransactionsResponse(Struct):
    """Key 65, version 0, flexible from 0."""

    throttle_time_ms: Int32 = 0
    transaction_states: list[DescribedTransaction] = []


class ListTransactionsRequest(Struct):
    """Key 66, versions 0-2, flexible from 0."""

    state_filters: list[String] = []
    producer_id_filters: list[Int64] = []
    duration_filter: Annotated[Int64, Since(1)] = -1
    transactional_id_pattern: Annotated[String | None, Since(2)] = None


class ListedTransaction(Struct):
    """An element of ``ListTransactionsResponse.transaction_states``."""

    transactional_id: String = ""
    producer_id: Int64 = 0
    transaction_state: String = ""


class ListTransactionsResponse(Struct):
    """Key 66, versions 0-2, flexible from 0."""

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    unknown_state_filters: list[String] = []
    transaction_states: list[ListedTransaction] = []

"""AddPartitionsToTxn (24), AddOffsetsToTxn (25) and EndTxn (26): the steps of a producer's transaction."""

from __future__ import annotations

from logeion.wire import apis, errors

from ... import messages as m
from ...metadata.features import EPOCH_PER_TRANSACTION
from ...rules.offsets_topic import partition_for_group
from ...rules.transactions_topic import LAST_EPOCH, TRANSACTIONS_TOPIC
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline, map_concurrently
from ..groups.routing import Groups
from ..port.connection import Exchange
from .producer_ids import ProducerIds, compatible_error_code
from .routing import ANSWER_S, Transactions

# The first version of these three APIs that knows PRODUCER_FENCED.
FENCED_SINCE = 2
# The first version of AddPartitionsToTxn with several transactions. Only Kafka's brokers send it.
SEVERAL_SINCE = 4
# The first version of EndTxn that gives the producer a new epoch (KIP-890).
NEW_EPOCH_SINCE = 5


async def add_partitions_to_txn(
    cluster: ClusterView, transactions: Transactions, exchange: Exchange, request: apis.AddPartitionsToTxnRequest
) -> apis.AddPartitionsToTxnResponse:
    """Handler of AddPartitionsToTxn: a transaction gets all of the partitions or none."""

    async def add_to_transaction(asked: apis.AddPartitionsToTxnTransaction) -> apis.AddPartitionsToTxnResult:
        codes = await _validate_and_add_partitions(cluster, transactions, asked, exchange.header.api_version)
        results = [
            apis.AddPartitionsToTxnTopicResult(
                name=topic.name,
                results_by_partition=[
                    apis.AddPartitionsToTxnPartitionResult(partition, codes.get((topic.name, partition), 0))
                    async for partition in iter_yielding(topic.partitions)
                ],
            )
            async for topic in iter_yielding(asked.topics)
        ]
        return apis.AddPartitionsToTxnResult(transactional_id=asked.transactional_id, topic_results=results)

    if exchange.header.api_version >= SEVERAL_SINCE:
        return apis.AddPartitionsToTxnResponse(
            results_by_transaction=await map_concurrently(request.transactions, add_to_transaction)
        )
    only = apis.AddPartitionsToTxnTransaction(
        transactional_id=request.v3_and_below_transactional_id,
        producer_id=request.v3_and_below_producer_id,
        producer_epoch=request.v3_and_below_producer_epoch,
        topics=request.v3_and_below_topics,
    )
    return apis.AddPartitionsToTxnResponse(results_by_topic_v3_and_below=(await add_to_transaction(only)).topic_results)


async def _validate_and_add_partitions(
    cluster: ClusterView, transactions: Transactions, asked: apis.AddPartitionsToTxnTransaction, version: int
) -> dict[m.NamedPartition, int]:
    """The error codes of the partitions that have one."""
    codes = {
        (topic.name, partition): _partition_error_code(cluster, topic.name, partition)
        async for topic in iter_yielding(asked.topics)
        async for partition in iter_yielding(topic.partitions)
    }
    if any(codes.values()):
        return {
            partition: code or errors.OperationNotAttemptedError.code
            async for partition, code in iter_yielding(codes.items())
        }
    try:
        enlisted = await _request_add_partitions(cluster, transactions, asked, list(codes), add=not asked.verify_only)
    except errors.KafkaError as error:
        return dict.fromkeys(codes, compatible_error_code(error, knows_fenced=version >= FENCED_SINCE))
    return dict.fromkeys(enlisted.missing, errors.TransactionAbortableError.code)


def _partition_error_code(cluster: ClusterView, name: str, partition: int) -> int:
    topic = cluster.image.topic(name)
    if topic is None or partition not in topic.partitions:
        return errors.UnknownTopicOrPartitionError.code
    return errors.InvalidTopicError.code if name == TRANSACTIONS_TOPIC else 0


async def _request_add_partitions(
    cluster: ClusterView,
    transactions: Transactions,
    asked: apis.AddPartitionsToTxnTransaction | apis.AddOffsetsToTxnRequest,
    partitions: list[m.NamedPartition],
    *,
    add: bool,
) -> m.Enlisted:
    message = m.Enlist(
        transactional_id=asked.transactional_id,
        producer_id=asked.producer_id,
        producer_epoch=asked.producer_epoch,
        partitions=partitions,
        add=add,
        applied=cluster.applied,
    )
    return await transactions.call_coordinator(asked.transactional_id, message, m.Enlisted)


async def add_offsets_to_txn(
    cluster: ClusterView,
    groups: Groups,
    transactions: Transactions,
    exchange: Exchange,
    request: apis.AddOffsetsToTxnRequest,
) -> apis.AddOffsetsToTxnResponse:
    """Handler of AddOffsetsToTxn: the transaction gets the group's partition of ``__consumer_offsets``."""
    try:
        topic = await groups.get_or_create_topic(Deadline(ANSWER_S))
        await _request_add_partitions(
            cluster,
            transactions,
            request,
            [(topic.name, partition_for_group(request.group_id, len(topic.partitions)))],
            add=True,
        )
    except errors.KafkaError as error:
        return apis.AddOffsetsToTxnResponse(
            error_code=compatible_error_code(error, knows_fenced=exchange.header.api_version >= FENCED_SINCE)
        )
    return apis.AddOffsetsToTxnResponse()


async def end_txn(
    transactions: Transactions, producer_ids: ProducerIds, exchange: Exchange, request: apis.EndTxnRequest
) -> apis.EndTxnResponse:
    """Handler of EndTxn. The answer says that the decision is durable; the markers follow."""
    bumps = exchange.header.api_version >= NEW_EPOCH_SINCE
    try:
        message = m.EndTransaction(
            transactional_id=request.transactional_id,
            producer_id=request.producer_id,
            producer_epoch=request.producer_epoch,
            commit=request.committed,
            transaction_version=EPOCH_PER_TRANSACTION if bumps else 0,
            spare_id=await producer_ids.next_producer_id() if bumps and request.producer_epoch == LAST_EPOCH else -1,
        )
        granted = await transactions.call_coordinator(request.transactional_id, message, m.ProducerGranted)
    except errors.KafkaError as error:
        return apis.EndTxnResponse(
            error_code=compatible_error_code(error, knows_fenced=exchange.header.api_version >= FENCED_SINCE)
        )
    return apis.EndTxnResponse(producer_id=granted.producer_id, producer_epoch=granted.producer_epoch)

"""WriteTxnMarkers (27), DescribeTransactions (65) and ListTransactions (66): the operator's tools (KIP-664)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from itertools import groupby, islice
from typing import TYPE_CHECKING

from logeion.wire.apis import (
    DescribedTransaction,
    DescribedTransactionTopic,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    ListedTransaction,
    ListTransactionsRequest,
    ListTransactionsResponse,
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    InvalidRegularExpressionError,
    InvalidRequestError,
    InvalidTopicError,
    KafkaError,
    TransactionalIdNotFoundError,
    UnknownTopicOrPartitionError,
)

from ... import messages as m
from ...rules.topic_patterns import compiled
from ...rules.transactions_topic import STATE_NAMES, TRANSACTIONS_TOPIC
from ..core.pace import counted, paced
from ..core.requests import Deadline, ask_partition, each

if TYPE_CHECKING:
    from logeion.wire.codec import RequestHeader

    from ..port.connection import Connection
    from ..state import GatewayState

# These requests carry no timeout; their clients wait 30 s.
TIMEOUT_S = 10.0


async def write_txn_markers(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: WriteTxnMarkersRequest
) -> WriteTxnMarkersResponse:
    """Handler of WriteTxnMarkers, by which an operator aborts a hanging transaction. Coordinators use lanes."""
    deadline = Deadline(TIMEOUT_S)

    async def write(which: tuple[WritableTxnMarker, str, int]) -> WritableTxnMarkerPartitionResult:
        try:
            await _write_marker(gateway, *which, deadline)
        except KafkaError as error:
            return WritableTxnMarkerPartitionResult(partition_index=which[2], error_code=error.code)
        return WritableTxnMarkerPartitionResult(partition_index=which[2])

    response = WriteTxnMarkersResponse(markers=[])
    async for marker in paced(request.markers):
        asked = [
            (marker, topic.name, index)
            async for topic in paced(marker.topics)
            async for index in paced(topic.partition_indexes)
        ]
        results = iter(await each(asked, write))
        topics = [
            WritableTxnMarkerTopicResult(
                name=topic.name, partitions=list(islice(results, len(topic.partition_indexes)))
            )
            async for topic in paced(marker.topics)
        ]
        response.markers.append(WritableTxnMarkerResult(producer_id=marker.producer_id, topics=topics))
    return response


async def _write_marker(
    gateway: GatewayState, marker: WritableTxnMarker, name: str, index: int, deadline: Deadline
) -> None:
    gateway.transactions.check_enabled()
    topic = gateway.image.topic(name)
    if topic is None:
        raise UnknownTopicOrPartitionError(f"there is no topic {name!r}")
    if name == TRANSACTIONS_TOPIC:
        raise InvalidTopicError(f"{name} is part of no transaction")
    if marker.producer_id < 0 or marker.producer_epoch < 0:
        raise InvalidRequestError("a marker needs a producer id and its epoch")

    def make(epoch: int) -> m.WriteMarker:
        return m.WriteMarker(
            epoch=epoch,
            producer_id=marker.producer_id,
            producer_epoch=marker.producer_epoch,
            commit=marker.transaction_result,
            coordinator_epoch=marker.coordinator_epoch,
            timeout_ms=int(deadline.left * 1000),
            transaction_version=marker.transaction_version,
        )

    await ask_partition(gateway, topic.topic_id, index, make, m.Appended, deadline)


async def describe_transactions(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: DescribeTransactionsRequest
) -> DescribeTransactionsResponse:
    """Handler of DescribeTransactions."""
    deadline = Deadline(TIMEOUT_S)

    async def describe(name: str) -> DescribedTransaction:
        if not deadline.left:
            return DescribedTransaction(error_code=CoordinatorLoadInProgressError.code, transactional_id=name)
        try:
            listed = await gateway.transactions.ask(name, m.ListTransactions(only=name), m.TransactionsListed)
        except KafkaError as error:
            return DescribedTransaction(error_code=error.code, transactional_id=name)
        if not listed.entries:
            return DescribedTransaction(error_code=TransactionalIdNotFoundError.code, transactional_id=name)
        return _described(listed.entries[0])

    names = list(await counted(request.transactional_ids))
    return DescribeTransactionsResponse(transaction_states=await each(names, describe))


def _described(entry: m.TransactionEntry) -> DescribedTransaction:
    return DescribedTransaction(
        transactional_id=entry.transactional_id,
        transaction_state=entry.state,
        transaction_timeout_ms=entry.timeout_ms,
        transaction_start_time_ms=entry.started_ms,
        producer_id=entry.producer_id,
        producer_epoch=entry.producer_epoch,
        topics=[
            DescribedTransactionTopic(topic=topic, partitions=[index for _, index in partitions])
            for topic, partitions in groupby(entry.partitions, key=lambda item: item[0])
        ],
    )


async def list_transactions(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: ListTransactionsRequest
) -> ListTransactionsResponse:
    """Handler of ListTransactions: the transactional ids that this node coordinates."""
    try:
        is_wanted = _filter(request, gateway.system.now_ms())
        found = [
            ListedTransaction(entry.transactional_id, entry.producer_id, entry.state)
            async for entry in _entries(gateway)
            if is_wanted(entry)
        ]
    except KafkaError as error:
        # Clients ask each node, and ask again only after this code.
        code = CoordinatorLoadInProgressError.code if error.retriable else error.code
        return ListTransactionsResponse(error_code=code)
    unknown = [name async for name in paced(request.state_filters) if name not in STATE_NAMES]
    return ListTransactionsResponse(unknown_state_filters=unknown, transaction_states=found)


def _filter(request: ListTransactionsRequest, now_ms: int) -> Callable[[m.TransactionEntry], bool]:
    states, producers = set(STATE_NAMES).intersection(request.state_filters), set(request.producer_id_filters)
    try:
        pattern = compiled(request.transactional_id_pattern) if request.transactional_id_pattern else None
    except ValueError as error:
        raise InvalidRegularExpressionError(str(error)) from error
    return lambda entry: (
        (not request.state_filters or entry.state in states)
        and (not producers or entry.producer_id in producers)
        and (request.duration_filter < 0 or now_ms - entry.started_ms > request.duration_filter)
        and (pattern is None or pattern.fullmatch(entry.transactional_id) is not None)
    )


async def _entries(gateway: GatewayState) -> AsyncIterator[m.TransactionEntry]:
    topic = gateway.image.topic(TRANSACTIONS_TOPIC)
    led = (
        [partition.partition for partition in topic.partitions.values() if partition.leader == gateway.node]
        if topic
        else []
    )
    for partition in led:
        after, more = "", True
        while more:
            message = m.ListTransactions(after=after)
            page = await gateway.transactions.ask_partition(partition, message, m.TransactionsListed)
            more = page.more
            async for entry in paced(page.entries):
                after = entry.transactional_id
                yield entry

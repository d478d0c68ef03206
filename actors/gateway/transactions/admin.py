"""DescribeTransactions (65) and ListTransactions (66): the operator's tools (KIP-664)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from itertools import groupby

from logeion.wire import apis, errors

from ... import messages as m
from ...rules.topic_patterns import compile_pattern
from ...rules.transactions_topic import STATE_NAMES, TRANSACTIONS_TOPIC
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import count_in_steps, iter_yielding
from ..core.requests import Deadline, map_concurrently
from ..port.connection import Exchange
from .routing import Transactions

# These requests carry no timeout; their clients wait 30 s.
TIMEOUT_S = 10.0


async def describe_transactions(
    transactions: Transactions, exchange: Exchange, request: apis.DescribeTransactionsRequest
) -> apis.DescribeTransactionsResponse:
    """Handler of DescribeTransactions."""
    deadline = Deadline(TIMEOUT_S)

    async def describe_transaction(name: str) -> apis.DescribedTransaction:
        if not deadline.remaining_s:
            return apis.DescribedTransaction(
                error_code=errors.CoordinatorLoadInProgressError.code, transactional_id=name
            )
        try:
            listed = await transactions.call_coordinator(name, m.ListTransactions(only=name), m.TransactionsListed)
        except errors.KafkaError as error:
            return apis.DescribedTransaction(error_code=error.code, transactional_id=name)
        if not listed.entries:
            return apis.DescribedTransaction(error_code=errors.TransactionalIdNotFoundError.code, transactional_id=name)
        return _entry_to_description(listed.entries[0])

    names = list(await count_in_steps(request.transactional_ids))
    return apis.DescribeTransactionsResponse(transaction_states=await map_concurrently(names, describe_transaction))


def _entry_to_description(entry: m.TransactionEntry) -> apis.DescribedTransaction:
    return apis.DescribedTransaction(
        transactional_id=entry.transactional_id,
        transaction_state=entry.state,
        transaction_timeout_ms=entry.timeout_ms,
        transaction_start_time_ms=entry.started_ms,
        producer_id=entry.producer_id,
        producer_epoch=entry.producer_epoch,
        topics=[
            apis.DescribedTransactionTopic(topic=topic, partitions=[index for _, index in partitions])
            for topic, partitions in groupby(entry.partitions, key=lambda item: item[0])
        ],
    )


async def list_transactions(
    cluster: ClusterView, transactions: Transactions, exchange: Exchange, request: apis.ListTransactionsRequest
) -> apis.ListTransactionsResponse:
    """Handler of ListTransactions: the transactional ids that this node coordinates."""
    try:
        is_wanted = _build_transaction_filter(request, cluster.system.now_ms())
        found = [
            apis.ListedTransaction(entry.transactional_id, entry.producer_id, entry.state)
            async for entry in _iter_local_transactions(cluster, transactions)
            if is_wanted(entry)
        ]
    except errors.KafkaError as error:
        # Clients ask each node, and ask again only after this code.
        code = errors.CoordinatorLoadInProgressError.code if error.retriable else error.code
        return apis.ListTransactionsResponse(error_code=code)
    unknown = [name async for name in iter_yielding(request.state_filters) if name not in STATE_NAMES]
    return apis.ListTransactionsResponse(unknown_state_filters=unknown, transaction_states=found)


def _build_transaction_filter(
    request: apis.ListTransactionsRequest, now_ms: int
) -> Callable[[m.TransactionEntry], bool]:
    states, producers = set(STATE_NAMES).intersection(request.state_filters), set(request.producer_id_filters)
    try:
        pattern = compile_pattern(request.transactional_id_pattern) if request.transactional_id_pattern else None
    except ValueError as error:
        raise errors.InvalidRegularExpressionError(str(error)) from error
    return lambda entry: (
        (not request.state_filters or entry.state in states)
        and (not producers or entry.producer_id in producers)
        and (request.duration_filter < 0 or now_ms - entry.started_ms > request.duration_filter)
        and (pattern is None or pattern.fullmatch(entry.transactional_id) is not None)
    )


async def _iter_local_transactions(
    cluster: ClusterView, transactions: Transactions
) -> AsyncIterator[m.TransactionEntry]:
    topic = cluster.image.topic(TRANSACTIONS_TOPIC)
    led = (
        [partition.partition for partition in topic.partitions.values() if partition.leader == cluster.node]
        if topic
        else []
    )
    for partition in led:
        after, more = "", True
        while more:
            message = m.ListTransactions(after=after)
            page = await transactions.call_partition_coordinator(partition, message, m.TransactionsListed)
            more = page.more
            async for entry in iter_yielding(page.entries):
                after = entry.transactional_id
                yield entry

"""InitProducerId (22): ids for idempotent producers, from blocks that the controller gives only to this gateway.

A producer with a transactional id gets its id and epoch from its TransactionCoordinator.
"""

from __future__ import annotations

import asyncio

from logeion.wire import errors
from logeion.wire.apis import InitProducerIdRequest, InitProducerIdResponse

from ... import messages as m
from ...rules.producer_ids import first_producer_id
from ...runtime.cluster.cluster_view import ClusterView
from ..core.requests import Deadline, call_controller_with_retry
from ..port.connection import Exchange
from .routing import Transactions

# A client waits for this answer with its default request timeout (30 s or more); the request carries no timeout.
TIMEOUT_S = 10.0

# The first version that knows PRODUCER_FENCED.
FENCED_SINCE = 4


class ProducerIds:
    """The unused ids of the newest block. Only one request for a new block is under way; all clients wait for it."""

    def __init__(self, cluster: ClusterView) -> None:
        self._cluster = cluster
        self._next = 0
        self._end = 0
        self._asking = asyncio.Lock()

    async def next_producer_id(self) -> int:
        """An id that no producer of this or another cluster has had. Raises ``KafkaError``."""
        deadline = Deadline(TIMEOUT_S)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                while self._next >= self._end:
                    async with self._asking:
                        if self._next >= self._end:
                            await self._allocate_block(deadline)
        except (TimeoutError, errors.RequestTimedOutError, errors.NotControllerError) as late:
            # Kafka's answer while it waits for a block, and the only code after which every client asks again.
            raise errors.CoordinatorLoadInProgressError("the controller did not assign producer ids in time") from late
        self._next += 1
        return self._next - 1

    async def _allocate_block(self, deadline: Deadline) -> None:
        # If the controller's answer is lost, the ids of that block are never used, which does no harm.
        message = m.AllocateProducerIds(node=self._cluster.node)
        block, _ = await call_controller_with_retry(self._cluster, message, m.ProducerIdsAllocated, deadline)
        self._next = first_producer_id(self._cluster.image.cluster_id) + block.first
        self._end = self._next + block.count


async def init_producer_id(
    transactions: Transactions, producer_ids: ProducerIds, exchange: Exchange, request: InitProducerIdRequest
) -> InitProducerIdResponse:
    """Handler of InitProducerId. Without a transactional id, even an old producer gets a new id with epoch 0."""
    try:
        granted = await _init_transactional_producer(transactions, producer_ids, request)
    except errors.KafkaError as error:
        code = compatible_error_code(error, knows_fenced=exchange.header.api_version >= FENCED_SINCE)
        return InitProducerIdResponse(error_code=code, producer_id=-1, producer_epoch=-1)
    return InitProducerIdResponse(producer_id=granted.producer_id, producer_epoch=granted.producer_epoch)


def compatible_error_code(error: errors.KafkaError, *, knows_fenced: bool) -> int:
    """The error's code. An old client gets INVALID_PRODUCER_EPOCH in place of PRODUCER_FENCED."""
    return (
        errors.InvalidProducerEpochError.code
        if isinstance(error, errors.ProducerFencedError) and not knows_fenced
        else error.code
    )


async def _init_transactional_producer(
    transactions: Transactions, producer_ids: ProducerIds, request: InitProducerIdRequest
) -> m.ProducerGranted:
    if (request.producer_id < 0) != (request.producer_epoch < 0):
        raise errors.InvalidRequestError("the request must have both a producer id and its epoch, or neither")
    if request.transactional_id is None:
        return m.ProducerGranted(producer_id=await producer_ids.next_producer_id(), producer_epoch=0)
    transactions.check_transactional_id(request.transactional_id)
    message = m.InitProducer(
        transactional_id=request.transactional_id,
        timeout_ms=request.transaction_timeout_ms,
        spare_id=await producer_ids.next_producer_id(),
        producer_id=request.producer_id,
        producer_epoch=request.producer_epoch,
    )
    return await transactions.call_coordinator(request.transactional_id, message, m.ProducerGranted)

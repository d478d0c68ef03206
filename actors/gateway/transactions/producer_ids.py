"""InitProducerId (22): ids for idempotent producers, from blocks that the controller gives only to this gateway.

A producer with a transactional id gets its id and epoch from its TransactionCoordinator.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from logeion.wire.apis import InitProducerIdRequest, InitProducerIdResponse
from logeion.wire.errors import (
    CoordinatorLoadInProgressError,
    InvalidProducerEpochError,
    InvalidRequestError,
    KafkaError,
    NotControllerError,
    ProducerFencedError,
    RequestTimedOutError,
)

from ... import messages as m
from ..core.requests import Deadline, ask_through

if TYPE_CHECKING:
    from logeion.wire.codec import RequestHeader

    from ..port.connection import Connection
    from ..state import GatewayState

# A client waits for this answer with its default request timeout (30 s or more); the request carries no timeout.
TIMEOUT_S = 10.0

# The first version that knows PRODUCER_FENCED.
FENCED_SINCE = 4


class ProducerIds:
    """The unused ids of the newest block. Only one request for a new block is under way; all clients wait for it."""

    def __init__(self) -> None:
        self._next = 0
        self._end = 0
        self._asking = asyncio.Lock()

    async def take(self, allocate: Callable[[], Awaitable[tuple[int, int]]]) -> int:
        """A new id, unique in the cluster; ``allocate`` gets the next block as (first, count)."""
        while self._next >= self._end:
            async with self._asking:
                if self._next >= self._end:
                    first, count = await allocate()
                    self._next, self._end = first, first + count
        self._next += 1
        return self._next - 1


async def init_producer_id(
    gateway: GatewayState, connection: Connection, header: RequestHeader, request: InitProducerIdRequest
) -> InitProducerIdResponse:
    """Handler of InitProducerId. Without a transactional id, even an old producer gets a new id with epoch 0."""
    try:
        granted = await _assign(gateway, request)
    except KafkaError as error:
        code = code_for(error, knows_fenced=header.api_version >= FENCED_SINCE)
        return InitProducerIdResponse(error_code=code, producer_id=-1, producer_epoch=-1)
    return InitProducerIdResponse(producer_id=granted.producer_id, producer_epoch=granted.producer_epoch)


def code_for(error: KafkaError, *, knows_fenced: bool) -> int:
    """The error's code. An old client gets INVALID_PRODUCER_EPOCH in place of PRODUCER_FENCED."""
    return InvalidProducerEpochError.code if isinstance(error, ProducerFencedError) and not knows_fenced else error.code


async def _assign(gateway: GatewayState, request: InitProducerIdRequest) -> m.ProducerGranted:
    if (request.producer_id < 0) != (request.producer_epoch < 0):
        raise InvalidRequestError("the request must have both a producer id and its epoch, or neither")
    if request.transactional_id is None:
        return m.ProducerGranted(producer_id=await new_producer_id(gateway), producer_epoch=0)
    gateway.transactions.check(request.transactional_id)
    message = m.InitProducer(
        transactional_id=request.transactional_id,
        timeout_ms=request.transaction_timeout_ms,
        spare_id=await new_producer_id(gateway),
        producer_id=request.producer_id,
        producer_epoch=request.producer_epoch,
    )
    return await gateway.transactions.ask(request.transactional_id, message, m.ProducerGranted)


async def new_producer_id(gateway: GatewayState) -> int:
    """An id that no producer has had. Raises ``KafkaError``."""
    deadline = Deadline(TIMEOUT_S)

    async def allocate() -> tuple[int, int]:
        # If the controller's answer is lost, the ids of that block are never used, which does no harm.
        message = m.AllocateProducerIds(node=gateway.node)
        reply, _ = await ask_through(gateway, message, m.ProducerIdsAllocated, deadline)
        return reply.first, reply.count

    try:
        async with asyncio.timeout(TIMEOUT_S):
            return await gateway.producer_ids.take(allocate)
    except (TimeoutError, RequestTimedOutError, NotControllerError) as late:
        # Kafka's answer while it waits for a block, and the only code after which every client asks again.
        raise CoordinatorLoadInProgressError("the controller did not assign producer ids in time") from late

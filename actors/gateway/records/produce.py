"""Produce (0): each partition's batch goes to its leader unchanged; the response waits for all leaders' answers.

Batches stay views of the received frame all the way to the lane's ``sendmsg``. Only a batch's producer and sequence are
read here. They decide whether the batch may be sent twice (``held_batches``) and which batches must not overtake it
(``refusals``).
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Iterator
from typing import Final

from logeion.wire import errors
from logeion.wire.apis import (
    PartitionProduceResponse,
    ProduceRequest,
    TopicProduceResponse,
)
from logeion.wire.batch import HEADER_SIZE, claims_transaction

from ...metadata.image import Topic
from ...runtime.rights import TOPIC, TRANSACTIONAL_ID, WRITE
from ..core.pace import paced
from ..core.requests import Deadline
from ..port.connection import Exchange
from .held_batches import Held
from .partitions import Partitions
from .produce_call import Part, ProduceCall, Sender
from .verification import Verification

# The first version that names topics by id.
IDS_SINCE: Final = 13
# The batches of a large request that are under way at once. If none is answered for ``STUCK_S``, they wait for a leader
# or a disk, and as many again are sent.
WINDOW, STUCK_S = 64, 0.1

# The end of a batch's header: producer id, producer epoch, base sequence and the number of records.
_HEADER_END: Final[Callable[[bytes | memoryview], tuple[int, int, int, int]]] = struct.Struct(">43xqhiI").unpack_from


def _pass_on(
    partitions: Partitions,
    call: ProduceCall,
    topic: Topic,
    records: bytes | memoryview,
    count: int,
    sender: Sender | None,
    response: PartitionProduceResponse,
) -> errors.KafkaError | None:
    """Give this batch to its partition's link, or return the reason why not."""
    index = response.index
    link = partitions.led(topic, index)
    if link is None:
        return errors.for_code(call.cluster.leader_code(topic.topic_id, index))(f"partition {topic.name}-{index}")
    if not records:
        return errors.InvalidRecordError("no record batch: a Produce carries exactly one for each partition")
    if sender is not None:
        refusals = call.outcomes.refusals
        if len(refusals) and refusals.behind(sender.producer, sender.sequence):
            return errors.NotLeaderOrFollowerError("a batch before this one was refused: send that one first")
        if claims_transaction(records):
            if call.verification is None:
                return errors.TransactionalIdAuthorizationFailedError("a transactional batch needs a transactional id")
            if sender.sequence == 0:
                call.verification.expect(sender.producer[1:], (topic.name, index))
    call.remaining += 1
    part = Part(call, link.key[0], records, response, sender, count)
    link.submit(Held(part, sender is not None, call.acks, call.hold_ms))
    return None


def _objection(call: ProduceCall, name: str, topic: Topic | None, by_id: bool) -> errors.KafkaError | None:
    """The error for all batches of a topic; None if they may be appended."""
    access = call.cluster.access
    if access is not None and (topic is not None or not by_id):
        denial = access.denial(call.exchange.connection.rights, WRITE, TOPIC, name if topic is None else topic.name)
        if denial is not None:
            return denial
    if call.acks not in (-1, 0, 1):
        return errors.InvalidRequiredAcksError(f"acks must be -1 (all), 0 or 1, not {call.acks}")
    if topic is None:
        return (
            errors.UnknownTopicIdError("no topic has this id")
            if by_id
            else errors.UnknownTopicOrPartitionError("there is no such topic")
        )
    return (
        errors.InvalidTopicError(f"{topic.name} is internal: clients may not write to it") if topic.internal else None
    )


def produce(partitions: Partitions, exchange: Exchange, request: ProduceRequest) -> None:
    """Handler of a small Produce."""
    call = ProduceCall(partitions.outcomes, exchange, request, partitions.failover_wait_ms)
    for _ in _submit(partitions, call, request):
        pass
    call.part_done()


async def produce_in_steps(partitions: Partitions, exchange: Exchange, request: ProduceRequest) -> None:
    """Handler of a large Produce. Few batches are under way at once: other clients' batches queue behind them.

    A request that is too slow for its time-out sends more batches at once.
    """
    call = ProduceCall(partitions.outcomes, exchange, request, partitions.failover_wait_ms)
    progress = call.progress = asyncio.Event()
    loop = call.cluster.loop
    window, due = WINDOW, loop.time()
    try:
        steps = sum([1 + len(topic.partition_data) async for topic in paced(request.topic_data)])
        step_s = Deadline.of_request(request.timeout_ms).share(steps)
        async for _ in paced(_submit(partitions, call, request)):
            due += step_s
            if call.remaining > window and loop.time() < due:
                progress.clear()
                timer = call.cluster.after(STUCK_S, progress.set)
                await progress.wait()
                timer.cancel()
                if call.remaining > window:
                    window += WINDOW
    finally:
        call.part_done()


def _submit(partitions: Partitions, call: ProduceCall, request: ProduceRequest) -> Iterator[None]:
    """Send each batch to its leader, or refuse it. Yields before each topic and each batch."""
    cluster, exchange = call.cluster, call.exchange
    if request.transactional_id:
        call.verification = Verification(
            cluster.loop, partitions.transactions, request.transactional_id, exchange.header.api_version
        )
    by_id = exchange.header.api_version >= IDS_SINCE
    id_denial = None
    if cluster.access is not None and request.transactional_id is not None:
        id_denial = cluster.access.denial(exchange.connection.rights, WRITE, TRANSACTIONAL_ID, request.transactional_id)
    for asked in request.topic_data:
        yield
        name = asked.topic_id if by_id else asked.name
        topic = cluster.image.topics.get(name) if by_id else cluster.image.topic(name)
        objection = id_denial or _objection(call, name, topic, by_id)
        responses: list[PartitionProduceResponse] = []
        call.response.responses.append(
            TopicProduceResponse(name=asked.name, topic_id=asked.topic_id, partition_responses=responses)
        )
        for data in asked.partition_data:
            yield
            response = PartitionProduceResponse(index=data.index)
            responses.append(response)
            records, sender, count = data.records or b"", None, 0
            if len(records) >= HEADER_SIZE:
                producer, epoch, sequence, count = _HEADER_END(records)
                if producer >= 0:
                    sender = Sender(((name, data.index), producer, epoch), sequence)
            error = objection
            if error is None and topic is not None:
                error = _pass_on(partitions, call, topic, records, count, sender, response)
            if error is not None:
                call.refused(topic, response, error, sender)

"""Produce (0): each partition's batch goes to its leader unchanged; the response waits for all leaders' answers.

The batches of a large frame stay views of it all the way to the lane's ``sendmsg``. Only a batch's producer and
sequence are read here. They decide whether the batch may be sent twice (``held_batches``) and which batches must not
overtake it (``refusals``).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

from logeion.wire import errors
from logeion.wire.apis import ProduceRequest
from logeion.wire.batch import looks_transactional
from logeion.wire.quick_produce import IDS_SINCE, Produce, ProducedBatch, ProducedTopic

from ...runtime.cluster.permissions import TOPIC, TRANSACTIONAL_ID, WRITE
from ..core.pace import iter_yielding
from ..core.requests import Deadline
from ..port.connection import Exchange
from .held_batches import Held
from .partitions import Partitions, Route
from .produce_call import Part, ProduceCall
from .verification import Verification

# The batches of a large request that are under way at once. If none is answered for ``STUCK_S``, they wait for a leader
# or a disk, and as many again are sent.
WINDOW, STUCK_S = 64, 0.1


def handle_produce(partitions: Partitions, exchange: Exchange, request: Produce | ProduceRequest) -> None:
    """Handler of a small Produce, which the quick reader or the decoder has read."""
    if isinstance(request, Produce):
        call = _begin_produce_call(partitions, exchange, request)
        by_id = exchange.header.api_version >= IDS_SINCE
        for topic in request.responses:
            name = topic.topic_id if by_id else topic.name
            route = partitions.topic_route(name, by_id)
            objection = _topic_error(call, name, route, by_id)
            for batch in topic.partition_responses:
                _submit_or_refuse_batch(partitions, call, name, route, objection, batch)
    else:
        call = _begin_produce_call(
            partitions, exchange, Produce(request.transactional_id, request.acks, request.timeout_ms)
        )
        for _ in _submit_decoded_batches(partitions, call, request):
            pass
    call.on_part_done()


async def handle_large_produce(partitions: Partitions, exchange: Exchange, request: ProduceRequest) -> None:
    """Handler of a large Produce. Few batches are under way at once: other clients' batches queue behind them.

    A request that is too slow for its time-out sends more batches at once.
    """
    call = _begin_produce_call(
        partitions, exchange, Produce(request.transactional_id, request.acks, request.timeout_ms)
    )
    progress = call.progress = asyncio.Event()
    loop = call.cluster.loop
    window, due = WINDOW, loop.time()
    try:
        steps = sum([1 + len(topic.partition_data) async for topic in iter_yielding(request.topic_data)])
        step_s = Deadline.from_request_timeout(request.timeout_ms).seconds_per_item(steps)
        async for _ in iter_yielding(_submit_decoded_batches(partitions, call, request)):
            due += step_s
            if call.remaining > window and loop.time() < due:
                progress.clear()
                timer = call.cluster.start_timer(STUCK_S, progress.set)
                await progress.wait()
                timer.cancel()
                if call.remaining > window:
                    window += WINDOW
    finally:
        call.on_part_done()


def _submit_decoded_batches(partitions: Partitions, call: ProduceCall, request: ProduceRequest) -> Iterator[None]:
    """Submit each batch of a request that the decoder has read. Yields before each topic and each batch."""
    by_id = call.exchange.header.api_version >= IDS_SINCE
    for asked in request.topic_data:
        yield
        name = asked.topic_id if by_id else asked.name
        route = partitions.topic_route(name, by_id)
        objection = _topic_error(call, name, route, by_id)
        call.produce.responses.append(topic := ProducedTopic(asked.name, asked.topic_id))
        for data in asked.partition_data:
            yield
            topic.partition_responses.append(batch := ProducedBatch(data.index, data.records or b""))
            _submit_or_refuse_batch(partitions, call, name, partitions.refresh_route(route), objection, batch)


def _begin_produce_call(partitions: Partitions, exchange: Exchange, request: Produce) -> ProduceCall:
    call = ProduceCall(partitions.outcomes, exchange, request, partitions.failover_wait_ms)
    if (transactional_id := request.transactional_id) is not None:
        cluster, version = call.cluster, exchange.header.api_version
        if transactional_id:
            call.verification = Verification(cluster.loop, partitions.transactions, transactional_id, version)
        if cluster.access is not None:
            call.denial = cluster.access.authorization_error(
                exchange.connection.rights, WRITE, TRANSACTIONAL_ID, transactional_id
            )
    return call


def _topic_error(call: ProduceCall, name: str, route: Route | None, by_id: bool) -> errors.KafkaError | None:
    """The error for all batches of a topic; None if they may be appended."""
    if call.denial is not None:
        return call.denial
    access = call.cluster.access
    if access is not None and (route is not None or not by_id):
        denial = access.authorization_error(
            call.exchange.connection.rights, WRITE, TOPIC, name if route is None else route.name
        )
        if denial is not None:
            return denial
    if not -1 <= call.acks <= 1:
        return errors.InvalidRequiredAcksError(f"acks must be -1 (all), 0 or 1, not {call.acks}")
    if route is None:
        return (
            errors.UnknownTopicIdError("no topic has this id")
            if by_id
            else errors.UnknownTopicOrPartitionError("there is no such topic")
        )
    return (
        errors.InvalidTopicError(f"{route.name} is internal: clients may not write to it") if route.internal else None
    )


def _submit_or_refuse_batch(
    partitions: Partitions,
    call: ProduceCall,
    name: str,
    route: Route | None,
    error: errors.KafkaError | None,
    batch: ProducedBatch,
) -> None:
    """Give the batch to its partition's link, or refuse it. ``error`` is its topic's."""
    part = Part(call, name, None, None, batch) if route is None else Part(call, name, route.topic, route.traffic, batch)
    call.remaining += 1
    if error is None and route is not None:
        error = _send_to_partition_link(partitions, route, part)
    if error is not None:
        part.on_append_failed(error)


def _send_to_partition_link(partitions: Partitions, route: Route, part: Part) -> errors.KafkaError | None:
    """Give this batch to its partition's link, or return the reason why not."""
    call, index = part.call, part.batch.index
    link = partitions.link_if_leader(route, index)
    if link is None:
        code = call.cluster.leader_error_code(route.topic.topic_id, index)
        return errors.for_code(code)(f"partition {route.name}-{index}")
    if not part.size:
        return errors.InvalidRecordError("no record batch: a Produce carries exactly one for each partition")
    if part.producer_id >= 0:
        refusals = call.outcomes.refusals
        if len(refusals) and refusals.must_refuse(part.producer_key, part.sequence):
            return errors.NotLeaderOrFollowerError("a batch before this one was refused: send that one first")
        if looks_transactional(part.batch.records):
            if call.verification is None:
                return errors.TransactionalIdAuthorizationFailedError("a transactional batch needs a transactional id")
            if part.sequence == 0:
                call.verification.prefetch_verification((part.producer_id, part.producer_epoch), (route.name, index))
    # acks=1 gets the guarantee of acks=all (docs/design/cluster.md#one-kind-of-acknowledgement).
    link.submit_batch(Held(part, part.producer_id >= 0, -1 if call.acks else 0, call.hold_ms))
    return None

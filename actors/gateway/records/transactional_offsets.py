"""TxnOffsetCommit (28): offsets that count only if the producer's transaction commits."""

from __future__ import annotations

import asyncio

from logeion.wire import apis, errors

from ... import messages as m
from ...lanes.calls import future_result_setter
from ...metadata.image import Key
from ...rules.offsets_topic import OFFSETS_TOPIC
from ...runtime.cluster.cluster_view import ClusterView
from ..core.pace import iter_yielding
from ..core.requests import Deadline
from ..groups.offsets import COMMIT_S, TIMEOUT_S, ValidOffsets
from ..groups.routing import Groups
from ..port.connection import Exchange
from ..transactions.routing import Refusals, Transactions
from .leader_requests import call_partition_leader
from .partitions import Partitions

# The first versions that know TRANSACTION_ABORTABLE, and that add the offsets partition themselves (KIP-890).
ABORTABLE_SINCE, ADDS_SINCE = 4, 5
ATTEMPTS = 3


async def txn_offset_commit(
    cluster: ClusterView,
    partitions: Partitions,
    groups: Groups,
    transactions: Transactions,
    exchange: Exchange,
    request: apis.TxnOffsetCommitRequest,
) -> apis.TxnOffsetCommitResponse:
    """Handler of TxnOffsetCommit: the valid offsets become pending together, each invalid one gets its error code."""
    header = exchange.header
    response, commit = apis.TxnOffsetCommitResponse(topics=[]), ValidOffsets(cluster, header.api_version)
    async for asked in iter_yielding(request.topics):
        rows = [
            apis.TxnOffsetCommitResponsePartition(partition_index=partition.partition_index)
            async for partition in iter_yielding(asked.partitions)
        ]
        response.topics.append(apis.TxnOffsetCommitResponseTopic(name=asked.name, partitions=rows))
        await commit.add_topic_offsets(asked.name, apis.ZERO_UUID, asked.partitions, rows)
    try:
        if not request.group_id:
            raise errors.InvalidGroupIdError("the group id is empty")
        if (connection := exchange.connection).is_librdkafka and (
            connection.clients.librdkafka.must_find_coordinator_again(connection)
        ):
            raise errors.NotCoordinatorError("librdkafka must look up the group's coordinator again")
        if offsets := commit.size_checked_offsets(request.group_id):
            answer = await _commit_pending_offsets(
                partitions, groups, transactions, request, offsets, add=header.api_version >= ADDS_SINCE
            )
            commit.set_error_codes(answer.code, answer.codes)
    except errors.KafkaError as error:
        abortable = isinstance(error, errors.InvalidTxnStateError) and header.api_version == ABORTABLE_SINCE
        commit.set_error_codes(errors.TransactionAbortableError.code if abortable else error.code)
    return response


async def _commit_pending_offsets(
    partitions: Partitions,
    groups: Groups,
    transactions: Transactions,
    request: apis.TxnOffsetCommitRequest,
    offsets: list[m.OffsetToCommit],
    *,
    add: bool,
) -> m.OffsetsCommitted:
    """The answer of the group's Coordinator. Raises ``KafkaError``.

    The partition refuses the offsets if a marker came in between. That marker may belong to the transaction before
    this one. So the TransactionCoordinator is asked again, and only its refusal reaches the producer.
    """
    deadline = Deadline(TIMEOUT_S)
    producer_id, epoch = request.producer_id, request.producer_epoch
    for _ in range(ATTEMPTS):
        # First make sure that the group's offsets partition will get the transaction's marker.
        home = await groups.local_partition_for(request.group_id, deadline)
        place, enlisted_at = (
            (OFFSETS_TOPIC, home[1]),
            await _offsets_log_high_watermark(partitions, groups, home, deadline),
        )
        refused: asyncio.Future[Refusals] = asyncio.get_running_loop().create_future()
        transactions.add_or_verify_partitions(
            request.transactional_id, producer_id, epoch, [place], add=add, done=future_result_setter(refused)
        )
        if (error := (await refused).get(place)) is not None:
            raise errors.CoordinatorNotAvailableError(str(error)) if error.retriable else error
        message = m.CommitOffsets(
            group=request.group_id,
            generation=request.generation_id,
            member_id=request.member_id,
            instance_id=request.group_instance_id,
            offsets=offsets,
            transaction=m.InTransaction(producer_id=producer_id, producer_epoch=epoch, enlisted_at=enlisted_at),
        )
        answer = await groups.call_coordinator(request.group_id, message, m.OffsetsCommitted, COMMIT_S)
        if answer.code != errors.InvalidTxnStateError.code:
            return answer
    raise errors.CoordinatorNotAvailableError(f"{OFFSETS_TOPIC} refuses the offsets of an open transaction")


async def _offsets_log_high_watermark(partitions: Partitions, groups: Groups, home: Key, deadline: Deadline) -> int:
    source = partitions.get_or_create_link(await groups.get_or_create_topic(deadline), home[1]).source
    if source.refresh_from_state_file() and source.state is not None:
        return source.state.high_watermark
    try:
        state = await call_partition_leader(
            partitions, *home, lambda epoch: m.Watch(epoch=epoch, offset=-1), m.Advanced, deadline
        )
    except errors.KafkaError as error:
        raise errors.CoordinatorNotAvailableError(f"{OFFSETS_TOPIC}-{home[1]} does not answer: {error}") from error
    return state.high_watermark

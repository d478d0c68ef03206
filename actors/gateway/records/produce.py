"""Produce (0): each partition's batch goes to its leader unchanged; the response waits for all leaders' answers.

Batches stay views of the received frame all the way to the lane's ``sendmsg``. Only a batch's producer and sequence are
read here. They decide whether the batch may be sent twice (``held_batches``) and which batches must not overtake it
(``refusals``).
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Iterator

import msgspec

from logeion.wire import errors
from logeion.wire.apis import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from logeion.wire.batch import HEADER_SIZE, claims_transaction

from ...lanes.lane import LaneError
from ...lanes.stream import Frame
from ...messages import Appended, Message
from ...metadata.image import Topic
from ...rules.refused_batches import Producer
from ..core.brokers import tell_leader
from ..core.cluster_view import ClusterView
from ..core.lane_errors import PARTITION, as_kafka
from ..core.pace import paced
from ..core.requests import Deadline, error_text
from ..core.rights import TOPIC, TRANSACTIONAL_ID, WRITE
from ..port.connection import Exchange
from .held_batches import Held
from .links import Link
from .partitions import Partitions
from .verification import Verification

# The first version that names topics by id.
IDS_SINCE = 13
# The batches of a large request that are under way at once. If none is answered for ``STUCK_S``, they wait for a leader
# or a disk, and as many again are sent.
WINDOW, STUCK_S = 64, 0.1

# The end of a batch's header: producer id, producer epoch, base sequence and the number of records.
_HEADER_END = struct.Struct(">43xqhiI").unpack_from


class Sender(msgspec.Struct, frozen=True, gc=False):
    """The producer of a batch, and the batch's first sequence number."""

    producer: Producer
    sequence: int


class Part(msgspec.Struct, eq=False):
    """One partition's batch, and its part of the response."""

    call: ProduceCall
    link: Link
    records: bytes | memoryview
    response: PartitionProduceResponse
    sender: Sender | None
    # The batch's records and bytes are counted at once: its bytes may be gone when the leader answers.
    count: int
    size: int

    def replied(self, reply: Message | LaneError) -> None:
        """Take the leader's answer, or the error of the lane to it."""
        if not isinstance(reply, Appended):
            self.failed(as_kafka(reply, PARTITION))
            return
        response = self.response
        response.base_offset = reply.base_offset
        response.log_append_time_ms = reply.append_time_ms
        response.log_start_offset = reply.log_start
        traffic = self.call.partitions.traffic[self.link.key[0]]
        traffic.produces += 1
        traffic.records_in += self.count
        traffic.bytes_in += self.size
        self.call.part_done()

    def failed(self, error: errors.KafkaError) -> None:
        """Answer an error: this batch is not in the log, or it is unknown whether it is."""
        self.call.refused(self.call.cluster.image.topic_by_id(self.link.key[0]), self.response, error, self.sender)
        self.call.part_done()


class ProduceCall:
    """One request, answered when every part is done.

    ``remaining`` starts at 1, for the handler: otherwise a part that fails at once could end the request too early.
    """

    __slots__ = (
        "acks",
        "cluster",
        "exchange",
        "frame",
        "hold_ms",
        "partitions",
        "progress",
        "remaining",
        "response",
        "timeout_ms",
        "verification",
    )

    def __init__(self, partitions: Partitions, exchange: Exchange, request: ProduceRequest) -> None:
        self.partitions: Partitions = partitions
        self.cluster: ClusterView = partitions.cluster
        self.exchange: Exchange = exchange
        self.acks: int = request.acks
        self.timeout_ms: int = max(request.timeout_ms, 0)
        self.hold_ms: int = min(self.timeout_ms // 3, partitions.failover_wait_ms)
        self.frame: Frame = exchange.frame
        if not request.acks:
            # Such a client may close its connection at once, and its batches are appended all the same.
            self.frame.retain()
        self.remaining: int = 1
        # Set whenever a part of a large request is done.
        self.progress: asyncio.Event | None = None
        self.response: ProduceResponse = ProduceResponse(responses=[])
        # None for a request without a transactional id.
        self.verification: Verification | None = None

    def pass_on(
        self,
        topic: Topic,
        records: bytes | memoryview,
        count: int,
        sender: Sender | None,
        response: PartitionProduceResponse,
    ) -> errors.KafkaError | None:
        """Give this batch to its partition's link, or return the reason why not."""
        partitions, index = self.partitions, response.index
        link = partitions.led(topic, index)
        if link is None:
            return errors.for_code(self.cluster.leader_code(topic.topic_id, index))(f"partition {topic.name}-{index}")
        if not records:
            return errors.InvalidRecordError("no record batch: a Produce carries exactly one for each partition")
        if sender is not None:
            if partitions.refusals.behind(sender.producer, sender.sequence):
                return errors.NotLeaderOrFollowerError("a batch before this one was refused: send that one first")
            if claims_transaction(records):
                if self.verification is None:
                    return errors.TransactionalIdAuthorizationFailedError(
                        "a transactional batch needs a transactional id"
                    )
                if sender.sequence == 0:
                    self.verification.expect(sender.producer[1:], (topic.name, index))
        self.remaining += 1
        part = Part(self, link, records, response, sender, count, len(records))
        link.submit(Held(part, sender is not None, self.acks, self.hold_ms))
        return None

    def part_done(self) -> None:
        self.remaining -= 1
        if self.remaining:
            if self.progress is not None:
                self.progress.set()
            return
        if self.acks != 0:
            self.exchange.answer(self.response)
            return
        codes = {part.error_code for topic in self.response.responses for part in topic.partition_responses} - {0}
        self.frame.release()
        self.exchange.drop()
        if codes:
            # With acks=0 there is no response: only a closed connection tells the client of the error, as in Kafka.
            names = ", ".join(errors.for_code(code).name for code in sorted(codes))
            self.exchange.connection.close(f"a produce with acks=0 failed: {names}")

    def refused(
        self, topic: Topic | None, response: PartitionProduceResponse, error: errors.KafkaError, sender: Sender | None
    ) -> None:
        """Answer an error for this partition, and have later batches of the same producer refused (``refusals``)."""
        if sender is not None and error.retriable and self.acks != 0:
            self.partitions.note_refusal(sender.producer, sender.sequence)
        if topic is not None:
            traffic = self.partitions.traffic[topic.topic_id]
            traffic.produces += 1
            traffic.failed_produces += 1
        response.error_code = error.code
        response.error_message = error_text(error)
        if error.records:
            response.record_errors = [
                BatchIndexAndErrorMessage(batch_index=number, batch_index_error_message=reason)
                for number, reason in error.records
            ]
        response.base_offset = -1
        if topic is not None and error.code == errors.NotLeaderOrFollowerError.code:
            partition = topic.partitions.get(response.index)
            tell_leader(self.cluster, self.exchange.connection.local, partition, response, self.response)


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
    call = ProduceCall(partitions, exchange, request)
    for _ in _submit(call, request):
        pass
    call.part_done()


async def produce_in_steps(partitions: Partitions, exchange: Exchange, request: ProduceRequest) -> None:
    """Handler of a large Produce. Few batches are under way at once: other clients' batches queue behind them.

    A request that is too slow for its time-out sends more batches at once.
    """
    call = ProduceCall(partitions, exchange, request)
    progress = call.progress = asyncio.Event()
    loop = call.cluster.loop
    window, due = WINDOW, loop.time()
    try:
        steps = sum([1 + len(topic.partition_data) async for topic in paced(request.topic_data)])
        step_s = Deadline.of_request(request.timeout_ms).share(steps)
        async for _ in paced(_submit(call, request)):
            due += step_s
            if call.remaining > window and loop.time() < due:
                progress.clear()
                timer = loop.call_later(STUCK_S, progress.set)
                await progress.wait()
                timer.cancel()
                if call.remaining > window:
                    window += WINDOW
    finally:
        call.part_done()


def _submit(call: ProduceCall, request: ProduceRequest) -> Iterator[None]:
    """Send each batch to its leader, or refuse it. Yields before each topic and each batch."""
    cluster, exchange = call.cluster, call.exchange
    if request.transactional_id:
        call.verification = Verification(call.partitions, request.transactional_id, exchange.header.api_version)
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
                error = call.pass_on(topic, records, count, sender, response)
            if error is not None:
                call.refused(topic, response, error, sender)

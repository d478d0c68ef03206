"""One Produce request under way: its batches, and the response that collects their outcomes."""

from __future__ import annotations

import asyncio

from logeion.wire import errors
from logeion.wire.apis import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
)

from ...lanes.lane import LaneError
from ...lanes.stream import Frame
from ...messages import Appended, Message, Traffic
from ...metadata.image import Topic
from ...rules.refused_batches import AGE_S, Producer, Refusals
from ...runtime.cluster_view import ClusterView
from ..core.brokers import tell_leader
from ..core.lane_errors import PARTITION, as_kafka
from ..core.requests import error_text
from ..port.connection import Exchange
from .verification import Verification


class Outcomes:
    """What a gateway keeps of answered batches: the traffic by topic id, and the recent refusals."""

    def __init__(self, cluster: ClusterView, traffic: dict[str, Traffic]) -> None:
        self.cluster: ClusterView = cluster
        self.traffic: dict[str, Traffic] = traffic
        self.refusals: Refusals = Refusals()
        self._aging: asyncio.TimerHandle | None = None

    def note_refusal(self, producer: Producer, sequence: int) -> None:
        """Note a refused batch, so that later batches of its producer are refused too."""
        self.refusals.note(producer, sequence)
        if self._aging is None:
            self._aging = self.cluster.after(AGE_S, self._age)

    def _age(self) -> None:
        self.refusals.grow_older()
        self._aging = self.cluster.after(AGE_S, self._age) if len(self.refusals) else None

    def close(self) -> None:
        """Cancel the timer."""
        if self._aging is not None:
            self._aging.cancel()


class Sender:
    """The producer of a batch, and the batch's first sequence number."""

    __slots__ = ("producer", "sequence")

    def __init__(self, producer: Producer, sequence: int) -> None:
        self.producer: Producer = producer
        self.sequence: int = sequence


class Part:
    """One partition's batch, and its part of the response."""

    __slots__ = ("call", "count", "records", "response", "sender", "size", "topic_id")

    def __init__(
        self,
        call: ProduceCall,
        topic_id: str,
        records: bytes | memoryview,
        response: PartitionProduceResponse,
        sender: Sender | None,
        count: int,
    ) -> None:
        self.call: ProduceCall = call
        self.topic_id: str = topic_id
        self.records: bytes | memoryview = records
        self.response: PartitionProduceResponse = response
        self.sender: Sender | None = sender
        # The batch's records and bytes are counted at once: its bytes may be gone when the leader answers.
        self.count: int = count
        self.size: int = len(records)

    def follows_refusal(self) -> bool:
        """Whether an earlier batch of the same producer was refused."""
        sender = self.sender
        return sender is not None and self.call.outcomes.refusals.before(sender.producer, sender.sequence)

    def replied(self, reply: Message | LaneError) -> None:
        """Take the leader's answer, or the error of the lane to it."""
        if not isinstance(reply, Appended):
            self.failed(as_kafka(reply, PARTITION))
            return
        response = self.response
        response.base_offset = reply.base_offset
        response.log_append_time_ms = reply.append_time_ms
        response.log_start_offset = reply.log_start
        traffic = self.call.outcomes.traffic[self.topic_id]
        traffic.produces += 1
        traffic.records_in += self.count
        traffic.bytes_in += self.size
        self.call.part_done()

    def failed(self, error: errors.KafkaError) -> None:
        """Answer an error: this batch is not in the log, or it is unknown whether it is."""
        self.call.refused(self.call.cluster.image.topic_by_id(self.topic_id), self.response, error, self.sender)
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
        "outcomes",
        "progress",
        "remaining",
        "response",
        "timeout_ms",
        "verification",
    )

    def __init__(self, outcomes: Outcomes, exchange: Exchange, request: ProduceRequest, failover_wait_ms: int) -> None:
        self.outcomes: Outcomes = outcomes
        self.cluster: ClusterView = outcomes.cluster
        self.exchange: Exchange = exchange
        self.acks: int = request.acks
        self.timeout_ms: int = max(request.timeout_ms, 0)
        self.hold_ms: int = min(self.timeout_ms // 3, failover_wait_ms)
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
            self.outcomes.note_refusal(sender.producer, sender.sequence)
        if topic is not None:
            traffic = self.outcomes.traffic[topic.topic_id]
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

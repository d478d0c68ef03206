"""One Produce request under way: its batches, and the response that collects their outcomes."""

from __future__ import annotations

import asyncio
from typing import Final, final

from logeion.admin_api.refusals import RECORDS
from logeion.wire import errors
from logeion.wire.apis import BatchIndexAndErrorMessage
from logeion.wire.batch import HEADER_SIZE
from logeion.wire.integers import int16_at, int32_at, int64_at, uint32_at
from logeion.wire.native import mypyc_attr
from logeion.wire.quick_produce import Produce, ProducedBatch

from ...lanes.lane import LaneError
from ...lanes.stream import Frame
from ...messages import Appended, Message
from ...metadata.image import Topic
from ...rules.refused_batches import AGE_S, Producer, Refusals
from ...runtime.cluster.cluster_view import ClusterView
from ..core.brokers import add_leader_hint
from ..core.lane_errors import PARTITION, to_kafka_error
from ..core.requests import truncated_error_message
from ..port.connection import Exchange
from .recent_producers import RecentProducers
from .traffic import Counters
from .verification import Verification

# In place of the header of a batch that is too short for one: it has no producer.
_NO_HEADER: Final = b"\xff" * 57 + bytes(4)
# The errors that are no refusal of records: clients recover from them, or the ACLs have counted them.
_NOT_COUNTED: Final = (
    errors.OutOfOrderSequenceNumberError,
    errors.DuplicateSequenceNumberError,
    errors.UnknownProducerIdError,
    errors.TopicAuthorizationFailedError,
    errors.TransactionalIdAuthorizationFailedError,
)


class Outcomes:
    """What a gateway keeps of answered batches: the recent refusals and producers."""

    def __init__(self, cluster: ClusterView) -> None:
        self.cluster: ClusterView = cluster
        self.refusals: Refusals = Refusals()
        self.producers: RecentProducers = RecentProducers()
        self._aging: asyncio.TimerHandle | None = None

    def record_append(self, exchange: Exchange, topic_id: str, records: int, size: int) -> None:
        """Count an appended batch for the client that has sent this request."""
        connection, client_id = exchange.connection, exchange.header.client_id or ""
        now = self.cluster.loop.time()
        self.producers.record_batch(topic_id, client_id, connection.principal, connection.peer[0], records, size, now)

    def record_refusal(self, producer: Producer, sequence: int) -> None:
        """Note a refused batch, so that later batches of its producer are refused too."""
        self.refusals.record_refusal(producer, sequence)
        if self._aging is None:
            self._aging = self.cluster.start_timer(AGE_S, self._age_refusals)

    def _age_refusals(self) -> None:
        self.refusals.age_and_expire()
        self._aging = self.cluster.start_timer(AGE_S, self._age_refusals) if len(self.refusals) else None

    def close(self) -> None:
        """Cancel the timer."""
        if self._aging is not None:
            self._aging.cancel()


@mypyc_attr(acyclic=True)
@final
class Part:
    """One partition's batch. ``name`` is its topic's name or id, as the client says it.

    ``topic`` and ``traffic`` are None if there is no such topic. ``producer_id`` is -1 without a producer.
    """

    def __init__(
        self, call: ProduceCall, name: str, topic: Topic | None, traffic: Counters | None, batch: ProducedBatch
    ) -> None:
        self.call: ProduceCall = call
        self.name: str = name
        self.topic: Topic | None = topic
        self.traffic: Counters | None = traffic
        self.batch: ProducedBatch = batch
        # The batch's header is read at once: its bytes may be gone when the leader answers.
        records = batch.records
        self.size: int = len(records)
        head = (
            _NO_HEADER
            if self.size < HEADER_SIZE
            else records
            if isinstance(records, bytes)
            else bytes(records[:HEADER_SIZE])
        )
        self.producer_id: int = int64_at(head, 43)
        self.producer_epoch: int = int16_at(head, 51)
        self.sequence: int = int32_at(head, 53)
        self.count: int = uint32_at(head, 57)

    @property
    def producer_key(self) -> Producer:
        """The batch's producer, as ``Refusals`` knows it."""
        return (self.name, self.batch.index), self.producer_id, self.producer_epoch

    def has_earlier_refused_batch(self) -> bool:
        """Whether an earlier batch of the same producer was refused."""
        return self.producer_id >= 0 and self.call.outcomes.refusals.has_earlier_refusal(
            self.producer_key, self.sequence
        )

    def on_append_response(self, reply: Message | LaneError) -> None:
        """Take the leader's answer, or the error of the lane to it."""
        if not isinstance(reply, Appended):
            self.on_append_failed(to_kafka_error(reply, PARTITION))
            return
        batch, traffic = self.batch, self.traffic
        batch.base_offset = reply.base_offset
        batch.log_append_time_ms = reply.append_time_ms
        batch.log_start_offset = reply.log_start
        if traffic is not None:
            traffic.produces += 1
            traffic.records_in += self.count
            traffic.bytes_in += self.size
        if self.topic is not None:
            self.call.outcomes.record_append(self.call.exchange, self.topic.topic_id, self.count, self.size)
        self.call.on_part_done()

    def on_append_failed(self, error: errors.KafkaError) -> None:
        """Answer an error: this batch is not in the log, or it is unknown whether it is.

        Later batches of the same producer are refused too (``refusals``).
        """
        call, batch = self.call, self.batch
        if self.producer_id >= 0 and error.retriable and call.acks != 0:
            call.outcomes.record_refusal(self.producer_key, self.sequence)
        if self.topic is not None and not error.retriable and not isinstance(error, _NOT_COUNTED):
            connection = call.exchange.connection
            connection.clients.refused.record_refusal(
                connection, RECORDS, error.name, str(error), topic=self.topic.name
            )
        if self.traffic is not None:
            self.traffic.produces += 1
            self.traffic.failed_produces += 1
        batch.error_code = error.code
        batch.error_message = truncated_error_message(error)
        batch.record_errors = [
            BatchIndexAndErrorMessage(batch_index=number, batch_index_error_message=reason)
            for number, reason in error.records
        ]
        batch.base_offset = -1
        if self.topic is not None and error.code == errors.NotLeaderOrFollowerError.code:
            partition = call.cluster.image.partition(self.topic.topic_id, batch.index)
            add_leader_hint(call.cluster, call.exchange.connection.local, partition, batch, call.produce)
        call.on_part_done()


@mypyc_attr(acyclic=True)
@final
class ProduceCall:
    """One request, answered when every part is done.

    ``remaining`` starts at 1, for the handler: otherwise a part that fails at once could end the request too early.
    """

    def __init__(self, outcomes: Outcomes, exchange: Exchange, produce: Produce, failover_wait_ms: int) -> None:
        self.outcomes: Outcomes = outcomes
        self.cluster: ClusterView = outcomes.cluster
        self.exchange: Exchange = exchange
        self.produce: Produce = produce
        self.acks: int = produce.acks
        self.timeout_ms: int = max(produce.timeout_ms, 0)
        self.hold_ms: int = min(self.timeout_ms // 3, failover_wait_ms)
        self.frame: Frame = exchange.frame
        if not self.acks:
            # Such a client may close its connection at once, and its batches are appended all the same.
            self.frame.retain()
        self.remaining: int = 1
        # Set whenever a part of a large request is done.
        self.progress: asyncio.Event | None = None
        # None for a request without a transactional id.
        self.verification: Verification | None = None
        # The error for all batches, if the client may not use the transactional id.
        self.denial: errors.KafkaError | None = None

    def on_part_done(self) -> None:
        self.remaining -= 1
        if self.remaining:
            if self.progress is not None:
                self.progress.set()
            return
        if self.acks != 0:
            self.exchange.send_response(self.produce)
            return
        codes = {batch.error_code for topic in self.produce.responses for batch in topic.partition_responses} - {0}
        self.frame.release()
        self.exchange.finish_without_response()
        if codes:
            # With acks=0 there is no response: only a closed connection tells the client of the error, as in Kafka.
            names = ", ".join(errors.for_code(code).name for code in sorted(codes))
            connection, reason = self.exchange.connection, f"a produce with acks=0 failed: {names}"
            if not connection.clients.librdkafka.hang_up_after_failed_batch(connection, reason):
                connection.close(reason)

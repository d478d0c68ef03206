"""Brings the markers of prepared transactions to the leaders of their partitions, however long that takes."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from functools import partial

from logeion.wire.errors import InvalidProducerEpochError

from ..backoff import backoff_delay_s
from ..component import Component
from ..lanes.lane import LaneError, RefusedError
from ..messages import AnyMessage, Appended, NamedPartition, WriteMarker
from ..runtime.cluster.leader_lanes import LeaderLanes
from ..runtime.cluster.topics import Topics
from .machine import Mark
from .states import PREPARE_COMMIT

log: logging.Logger = logging.getLogger(__name__)

WRITE_MS = 5_000
# The markers of one transaction that are sent in one turn of the loop, and the pause in which their leaders write them.
TOGETHER, BETWEEN_S = 32, 0.002
# The most first attempts of one transaction that are unanswered. With more, slow leaders would get to each marker only
# after its time-out, and the repeats would keep them slow.
WINDOW = 256
# The pauses between the attempts grow slowly, so that they are still short when a fail-over ends.
PAUSE_S, PAUSE_MAX_S, GROWTH = 0.01, 0.5, 1.08
# The failed attempts between two warnings about one marker.
WARN_EVERY = 64


class Markers(Component):
    """Calls ``done(transactional_id)`` when each partition of a transaction has committed its marker or is deleted."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        topics: Topics,
        lanes: LeaderLanes,
        coordinator_epoch: int,
        done: Callable[[str], None],
    ) -> None:
        super().__init__(loop)
        # How far the gateways had read the metadata log when they added partitions. An older image may lack a new
        # topic, which would count as deleted.
        self.metadata_needed: int = 0
        self._topics = topics
        self._lanes = lanes
        self._coordinator_epoch = coordinator_epoch
        self._done = done
        self._missing: dict[str, int] = {}
        self._unanswered: Counter[str] = Counter()

    def start_writing_markers(self, mark: Mark) -> None:
        """Begin to write this transaction's markers."""
        # One more than the partitions, so that a transaction without partitions ends too.
        self._missing[mark.transactional_id] = len(mark.transaction.partitions) + 1
        self._send_next_markers(mark, sorted(mark.transaction.partitions, reverse=True))
        self._count_marker_done(mark)

    def _send_next_markers(self, mark: Mark, unsent: list[NamedPartition]) -> None:
        for _ in range(min(TOGETHER, len(unsent), WINDOW - self._unanswered[mark.transactional_id])):
            self._send_marker(mark, unsent.pop(), 0)
        if unsent:
            self.start_timer(BETWEEN_S, self._send_next_markers, mark, unsent)

    def _send_marker(self, mark: Mark, partition: NamedPartition, failures: int) -> None:
        topics, transaction = self._topics, mark.transaction
        if not topics.known.is_set() or topics.applied_offset < self.metadata_needed:
            self._schedule_retry(mark, partition, failures, "this node's metadata is behind")
            return
        topic = topics.image.topic(partition[0])
        state = topic.partitions.get(partition[1]) if topic is not None else None
        if state is None:
            self._count_marker_done(mark)
            return
        message = WriteMarker(
            epoch=state.leader_epoch,
            producer_id=transaction.producer_id,
            producer_epoch=transaction.epoch,
            commit=transaction.state == PREPARE_COMMIT,
            coordinator_epoch=self._coordinator_epoch,
            timeout_ms=WRITE_MS,
            transaction_version=transaction.version,
            serial=mark.serial,
        )
        self._unanswered[mark.transactional_id] += not failures
        on_reply = partial(self._on_marker_response, mark, partition, failures)
        self._lanes.call_leader(topics.image, state, message, on_reply, WRITE_MS / 1000 + 1.0)

    def _on_marker_response(
        self, mark: Mark, partition: NamedPartition, failures: int, reply: AnyMessage | LaneError
    ) -> None:
        self._unanswered[mark.transactional_id] -= not failures
        if isinstance(reply, Appended):
            self._count_marker_done(mark)
        elif isinstance(reply, RefusedError) and reply.code == InvalidProducerEpochError.code:
            # The partition knows a later epoch of the producer, so another marker has ended the transaction there.
            log.warning("%s-%d needs no marker of %r: %s", *partition, mark.transactional_id, reply)
            self._count_marker_done(mark)
        else:
            self._schedule_retry(mark, partition, failures, reply)

    def _schedule_retry(self, mark: Mark, partition: NamedPartition, failures: int, cause: object) -> None:
        failures += 1
        if not failures % WARN_EVERY:
            log.warning("%s-%d still lacks the marker of %r: %s", *partition, mark.transactional_id, cause)
        self.start_timer(
            backoff_delay_s(failures, PAUSE_S, PAUSE_MAX_S, GROWTH), self._send_marker, mark, partition, failures
        )

    def _count_marker_done(self, mark: Mark) -> None:
        name = mark.transactional_id
        self._missing[name] -= 1
        if not self._missing[name]:
            del self._missing[name], self._unanswered[name]
            self.loop.call_soon(self._done, name)

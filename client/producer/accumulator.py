"""A producer's buffer, and the order of its batches. Pure: no sockets, no clock, time comes as an argument.

A record joins its partition's open batch. A batch is closed when it is full, or when it could be sent and has lingered
or is flushed. Closed batches are sent in order, with at most ``in_flight_max`` of a partition unanswered. A batch is
settled once it is acknowledged or has failed. These rules keep the order and lose no record:

- A batch gets its sequence when it is first sent, and keeps it at every retry.
- A partition's batches are in flight to one broker only. When the leader moves, the next batch waits for their answers.
- After a retriable failure the partition sends nothing until all of its batches in flight are answered. Then the failed
  batches are sent again one by one, in order of sequence.
- A batch that fails for good leaves a gap in its partition's sequences. So does a broker that has forgotten this
  producer: it calls the first unanswered batch out of order, or the producer id unknown.
- After a gap the partition gives out no new sequence until all batches with a sequence are settled. Then it begins at 0
  in the next epoch (KIP-360), and the broker refuses batches of the old epoch that are still under way. Until then
  OUT_OF_ORDER_SEQUENCE_NUMBER for a batch behind the gap means that the batch was not written. It gets a sequence in
  the new epoch. Brokers keep epochs by partition, so other partitions are not affected.
- A new producer id is needed if a broker refuses the next epoch, or if the last epoch is used up.
- A batch that is too large for its topic is cut into smaller ones, which share its sequence. So are batches that were
  closed before the limit was known. Only a record that is too large by itself fails.
- A batch is also cut to fit into a request. A record that is larger by itself is sent, in a request of its own.
- A batch in flight fails at its deadline. What that means for the sequences is decided when it is answered.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from logeion.wire.errors import (
    DuplicateSequenceNumberError,
    InvalidProducerEpochError,
    LogeionError,
    MessageTooLargeError,
    OutOfOrderSequenceNumberError,
    ProducerFencedError,
    UnknownProducerIdError,
)

from ..errors import BufferFullError, ClientError, DeadlineError, said
from ..net.retries import retry_advice
from .batches import SEQUENCE_LIMIT, Sizes
from .batches import OutgoingBatch as OutgoingBatch
from .placement import Placement
from .record_bytes import BATCH_OVERHEAD, Encoded, Headers, record_size_upper_bound

EPOCH_MAX = (1 << 15) - 1
Slot = tuple[str, int]
# A record of the blocking producer: its SendFuture, topic, value, key, headers, partition, timestamp in ms, and
# ``record_size_upper_bound``. A plain tuple, because one is made for each record.
Staged = tuple[Any, str, bytes | None, bytes | None, Headers, int | None, int, int]


class _Queue:
    """One partition's batches: ``open``, closed (``waiting``), in flight (``flying``), to be sent again (``again``)."""

    __slots__ = (
        "again", "batch_bytes", "flying", "gap", "identity", "next_sequence", "node", "numbered", "open",
        "producer_epoch", "producer_id", "spent", "waiting",
    )  # fmt: skip

    def __init__(self, batch_bytes: int) -> None:
        self.batch_bytes = batch_bytes
        self.open: OutgoingBatch | None = None
        self.waiting: deque[OutgoingBatch] = deque()
        self.again: list[OutgoingBatch] = []
        self.flying: list[OutgoingBatch] = []
        self.node = -1  # the broker of the batches in flight
        self.identity = 0  # which of the producer's ids it uses, counted from 1
        self.spent = False  # this partition can no longer use that id
        self.producer_id = -1
        self.producer_epoch = -1
        self.next_sequence = 0
        self.numbered = 0  # batches that have a sequence of this epoch and are not settled
        self.gap = False

    @property
    def is_empty(self) -> bool:
        return self.open is None and not self.waiting and not self.again and not self.flying

    def pending_batches(self) -> list[OutgoingBatch]:
        """The partition's batches that are neither acknowledged nor failed."""
        flying = [batch for batch in self.flying if not batch.done]
        return [*flying, *self.again, *self.waiting, *([self.open] if self.open is not None else [])]

    def has_earlier_batch(self, batch: OutgoingBatch) -> bool:
        """Whether a batch with an earlier sequence is in flight, or will be sent again."""
        return any(_has_earlier_sequence(other, batch) for other in (*self.flying, *self.again))

    def remove(self, batch: OutgoingBatch) -> None:
        """Removes a batch that is not in flight."""
        if batch is self.open:
            self.open = None
        elif batch in self.again:
            self.again.remove(batch)
        else:
            self.waiting.remove(batch)


class Accumulator:
    """A producer's buffer of at most ``buffer_bytes`` over all partitions. Times are seconds of the caller's clock."""

    def __init__(
        self,
        *,
        batch_bytes: int,
        linger_s: float,
        buffer_bytes: int,
        delivery_timeout_s: float,
        codec: int,
        idempotent: bool,
        in_flight_max: int,
        request_bytes_max: int,
    ) -> None:
        self.sizes: Sizes = Sizes(batch_bytes, request_bytes_max)
        self.linger_s = linger_s
        self.buffer_bytes = buffer_bytes
        self.delivery_timeout_s = delivery_timeout_s
        self.codec = codec
        self.idempotent = idempotent
        self.in_flight_max: int = in_flight_max if idempotent else 1
        self.request_bytes_max = request_bytes_max  # for the batches of one request, without its header
        self.used: int = 0
        self.records: int = 0
        self.on_done: Callable[[OutgoingBatch], None] | None = None  # gets each batch while it still has its entries
        self.producer_id: int = -1
        self.producer_epoch: int = -1
        self._identity = 0  # the number of producer ids so far
        self._spent = False  # a partition can no longer use the latest id
        self._queues: dict[Slot, _Queue] = {}
        self._active: dict[Slot, _Queue] = {}  # those with batches; the others only keep their sequences
        self._expiry = math.inf  # no unsettled batch expires before this time
        self._made = 0  # the number of batches so far

    def append(
        self,
        topic: str,
        partition: int,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[tuple[str, bytes | None]],
        timestamp_ms: int,
        clock: Callable[[], float],
        movable: bool = False,
    ) -> tuple[OutgoingBatch, int, bool]:
        """Adds a record. Returns (its batch, its index there, whether a batch was closed).

        ``clock`` is called only for a new batch: a call for each of hundreds of thousands of records would be slow. A
        ``movable`` record that does not fit into the open batch closes it and is not added (index -1), because it may
        go to another partition. Raises BufferFullError, and does not add the record then.
        """
        if headers:
            size = record_size_upper_bound(key, value, headers)
        else:
            size = 24 + (len(key) if key else 0) + (len(value) if value else 0)
        if self.used + size > self.buffer_bytes and self.used:
            raise BufferFullError(
                f"the producer's buffer is full: {self.used} of {self.buffer_bytes} bytes wait for acknowledgement",
                "wait until records are acknowledged, or raise buffer_memory",
            )
        queue = self._queues.get((topic, partition))
        if queue is None:
            queue = self._queues[topic, partition] = _Queue(self.sizes.batch_bytes_for(topic))
        closed = False
        batch = queue.open
        if batch is not None and batch.size + size > queue.batch_bytes:
            queue.waiting.append(batch)
            queue.open = None
            if movable:
                return batch, -1, True
            batch = None
            closed = True
        if batch is None:
            self._made += 1
            self._active[topic, partition] = queue
            batch = queue.open = OutgoingBatch(topic, partition, clock(), (self._made, 0))
            self._expiry = min(self._expiry, batch.born + self.delivery_timeout_s)
        batch.entries.append((timestamp_ms, key, value, headers))
        batch.size += size
        self.used += size
        self.records += 1
        return batch, len(batch.entries) - 1, closed

    def fill_open_batches(self, stage: deque[Staged], placement: Placement) -> tuple[int, int]:
        """Moves records from the stage to open batches, up to the first that needs ``append``.

        Returns their number and size. One loop for many records is quicker than the calls for each.
        """
        queues, counts, current, by_key = self._queues, placement.counts, placement.sticky.current, placement.by_key
        room = self.buffer_bytes - self.used
        moved = moved_bytes = 0
        while stage:
            future, topic, value, key, headers, partition, timestamp_ms, size = stage[0]
            if partition is None:
                partition = current.get(topic, -1) if key is None else by_key(key, counts[topic])
            queue = queues.get((topic, partition))
            if queue is None or (batch := queue.open) is None or partition >= counts[topic]:
                break
            if batch.size + size > queue.batch_bytes or moved_bytes + size > room:
                break
            future._index = len(batch.entries)
            batch.entries.append((timestamp_ms, key, value, headers))
            batch.size += size
            future._batch = batch  # set last: other threads read the index once the batch is set
            if future._waiting is not None:
                for notify in future._waiting:
                    batch.callbacks.append((future._index, notify))
                future._waiting = None
            stage.popleft()
            moved += 1
            moved_bytes += size
        self.used += moved_bytes
        self.records += moved
        return moved, moved_bytes

    def close_lingered_batches(self, now: float, *, flush: bool = False) -> list[Slot]:
        """Closes the open batches that have lingered (``flush``: all) and returns their partitions.

        A batch that could not be sent yet stays open, so that batches get larger when the broker is slow.
        """
        closed = []
        for slot, queue in self._active.items():
            batch = queue.open
            if batch is None or self._is_open_batch_blocked(queue):
                continue
            if flush or now - batch.born >= self.linger_s:
                queue.waiting.append(batch)
                queue.open = None
                closed.append(slot)
        return closed

    def close_open_batches(self) -> None:
        """Closes all open batches, so that no further record joins one of them."""
        for queue in self._active.values():
            if queue.open is not None:
                queue.waiting.append(queue.open)
                queue.open = None

    def _is_open_batch_blocked(self, queue: _Queue) -> bool:
        """Whether other batches of this partition must be sent or answered before its open batch."""
        return bool(queue.waiting or queue.again) or len(queue.flying) >= self.in_flight_max

    def ready_partitions(self, now: float) -> list[Slot]:
        """The partitions that may send a batch now."""
        return [slot for slot, queue in self._active.items() if self._next_sendable_batch(queue, now) is not None]

    def can_send_to_node(self, slot: Slot, node: int) -> bool:
        """Whether the partition's next batch may go to this broker: no batch is in flight to another broker.

        The other broker may still write its batches. A batch that overtakes them would be out of order.
        """
        queue = self._queues[slot]
        return not queue.flying or queue.node == node

    def next_wakeup_time(self, now: float) -> float | None:
        """When a batch next becomes ready or may expire merely because time passes; None: never."""
        times = [self._expiry] if self.records else []
        for queue in self._active.values():
            if queue.open is not None and not self._is_open_batch_blocked(queue):
                times.append(queue.open.born + self.linger_s)
            if queue.again and not queue.flying and queue.again[0].retry_at > now:
                times.append(queue.again[0].retry_at)
        return min(times) if times else None

    def _next_sendable_batch(self, queue: _Queue, now: float) -> OutgoingBatch | None:
        if queue.again:
            first = queue.again[0]
            if queue.flying or first.retry_at > now:
                return None
        elif queue.waiting and len(queue.flying) < self.in_flight_max:
            first = queue.waiting[0]
        else:
            return None
        return first if self._can_assign_sequence(queue, first) else None

    def _can_assign_sequence(self, queue: _Queue, batch: OutgoingBatch) -> bool:
        if not self.idempotent or batch.sequence >= 0:
            return True
        if queue.numbered:
            return not queue.gap
        return self._identity > 0 and not (queue.spent and queue.identity == self._identity)

    def take_next_batch(self, slot: Slot, now: float, node: int = -1, room: float = math.inf) -> OutgoingBatch | None:
        """The partition's next batch, encoded, with a sequence, and now in flight to ``node``; None if there is none.

        A batch that takes more than ``room`` bytes of a request stays. If the encoding raises, nothing has changed;
        see ``fail_unencodable_batch``.
        """
        queue = self._queues[slot]
        while True:
            batch = self._next_sendable_batch(queue, now)
            if batch is None or not self.can_send_to_node(slot, node):
                return None
            if batch.encoded is None:
                batch.encoded = Encoded(batch.entries, self.codec)
            if self.sizes.can_send_unsplit(batch):
                break
            self._split_batch(queue, batch)
        if batch.request_bytes > room:
            return None
        self._pop_next_batch(queue)
        if self.idempotent and batch.sequence < 0:
            if not queue.numbered:
                self._renew_producer_epoch_if_needed(queue)
            batch.sequence = queue.next_sequence
            queue.next_sequence = (batch.sequence + len(batch.entries)) % SEQUENCE_LIMIT
            queue.numbered += 1
        queue.flying.append(batch)
        queue.node = node
        batch.in_flight = True
        batch.tries += 1
        return batch

    def fail_unencodable_batch(self, slot: Slot, now: float, error: LogeionError) -> None:
        """Fails the batch that ``take_next_batch`` could not encode."""
        queue = self._queues[slot]
        batch = self._next_sendable_batch(queue, now)
        if batch is not None:
            self._pop_next_batch(queue)
            self._fail_batch(queue, batch, error)

    def serialize_batch(self, batch: OutgoingBatch) -> bytes:
        """The batch's bytes for a Produce request."""
        assert batch.encoded is not None
        if not self.idempotent:
            return batch.encoded.batch(-1, -1, -1)
        queue = self._queues[batch.topic, batch.partition]
        return batch.encoded.batch(queue.producer_id, queue.producer_epoch, batch.sequence)

    def on_batch_acknowledged(self, batch: OutgoingBatch, base_offset: int, log_append_time_ms: int = -1) -> None:
        """Settles a batch that the broker has acknowledged."""
        queue = self._queues[batch.topic, batch.partition]
        self._remove_from_in_flight(queue, batch)
        if batch.torn:  # accepted in order, so the batch that it was cut out of was never written
            for other in queue.again:
                other.torn = False
        batch.base_offset = base_offset
        batch.log_append_time_ms = log_append_time_ms
        self._release_and_complete(queue, batch)

    def retry_or_fail_batch(self, batch: OutgoingBatch, error: LogeionError, now: float, backoff_s: float) -> bool:
        """Handles a batch that was refused or got no answer. Returns whether it will be sent again."""
        queue = self._queues[batch.topic, batch.partition]
        self._remove_from_in_flight(queue, batch)
        if self.idempotent and isinstance(error, DuplicateSequenceNumberError):
            self._release_and_complete(queue, batch)
            return False
        if batch.done:  # failed at its deadline, before this answer
            self._fail_batch(queue, batch, error)
            return False
        if now - batch.born >= self.delivery_timeout_s:
            self._fail_batch(queue, batch, _delivery_timeout_error(batch, self.delivery_timeout_s, error))
            return False
        batch.trouble = error
        if isinstance(error, MessageTooLargeError) and len(batch.entries) > 1:
            self.sizes.on_batch_too_large(batch)
            self._queue_for_retry(queue, batch)
            self._split_batch(queue, batch)
            return True
        gap = queue.gap
        if self.idempotent and (goes_on := self._handle_sequence_error(queue, batch, error)) is not None:
            if goes_on:
                # Only the batch that opened the gap waits: a broker that keeps refusing must not be asked constantly.
                batch.retry_at = now + backoff_s if queue.gap and not gap else now
                self._queue_for_retry(queue, batch)
            else:
                self._fail_batch(queue, batch, error)
            return goes_on
        advice = retry_advice(error)
        if advice.retry:
            batch.unsure = batch.unsure or advice.maybe_done
            batch.retry_at = now + backoff_s
            self._queue_for_retry(queue, batch)
            return True
        self._fail_batch(queue, batch, error)
        return False

    def _handle_sequence_error(self, queue: _Queue, batch: OutgoingBatch, error: LogeionError) -> bool | None:
        """Handles an error about sequences, epochs or producer ids. Returns None for every other error.

        True: the batch is sent again, with a new sequence if necessary. False: it fails.
        """
        if isinstance(error, OutOfOrderSequenceNumberError):
            if batch.torn and not queue.has_earlier_batch(batch):
                return False  # the batch that it was cut out of may have been written
            if queue.gap:
                self._clear_sequence(queue, batch)
            elif not queue.has_earlier_batch(batch):
                # All earlier batches were acknowledged, so the broker has lost some. It has not written this one.
                self._mark_sequence_gap(queue, refused=batch.sequence == 0)
                self._clear_sequence(queue, batch)
            return True
        if isinstance(error, UnknownProducerIdError):
            # A broker forgets a producer with its records, usually by retention: sending again duplicates nothing.
            self._mark_sequence_gap(queue, refused=batch.sequence == 0)
            self._clear_sequence(queue, batch)
            return True
        if isinstance(error, InvalidProducerEpochError | ProducerFencedError):
            # Tansu answers ProducerFencedError for an epoch that it has not given out itself.
            self._mark_sequence_gap(queue, refused=True)
            if batch.unsure:
                return False  # in a new epoch the broker could not detect a duplicate
            self._clear_sequence(queue, batch)
            return True
        return None

    def expire_batches(
        self, now: float, why: Callable[[Slot], LogeionError | None] = lambda _: None
    ) -> list[OutgoingBatch]:
        """Fails the batches that are older than ``delivery_timeout_s``, and returns them.

        A batch in flight still counts towards the buffer and the sequences until it is answered. ``why`` returns the
        error that has kept a partition's batches from being sent.
        """
        if now < self._expiry:
            return []
        self._expiry = math.inf
        expired: list[tuple[_Queue, OutgoingBatch]] = []
        for queue in self._active.values():
            for batch in queue.pending_batches():
                if (deadline := batch.born + self.delivery_timeout_s) <= now:
                    expired.append((queue, batch))
                else:
                    self._expiry = min(self._expiry, deadline)
        for queue, batch in expired:
            trouble = why((batch.topic, batch.partition)) or batch.trouble
            if batch.in_flight:
                batch.error = _delivery_timeout_error(batch, self.delivery_timeout_s, trouble or _UNANSWERED)
                self._complete_batch(batch)
            else:
                queue.remove(batch)
                self._fail_batch(queue, batch, _delivery_timeout_error(batch, self.delivery_timeout_s, trouble))
        return [batch for _, batch in expired]

    def fail_unsent_batches(self, error: LogeionError) -> None:
        """Fails all batches that are not in flight. Those in flight wait for their answers."""
        left = [
            (queue, batch)
            for queue in self._active.values()
            for batch in queue.pending_batches()
            if not batch.in_flight
        ]
        for queue, batch in left:
            queue.remove(batch)
        for queue, batch in left:
            self._fail_batch(queue, batch, error)

    def discard_after_fork(self, error: LogeionError) -> None:
        """Empties the buffer in a forked child, without callbacks: the parent process sends these records."""
        for batch in self.pending_batches():
            batch.error, batch.done = error, True
        self._queues.clear()
        self._active.clear()
        self.used = self.records = 0

    def pending_batches(self) -> list[OutgoingBatch]:
        """All batches that are neither acknowledged nor failed."""
        return [batch for queue in self._active.values() for batch in queue.pending_batches()]

    @property
    def needs_producer_id(self) -> bool:
        """Whether a partition needs a new producer id before it can send new batches."""
        return self.idempotent and (self._identity == 0 or self._spent)

    def set_producer_id(self, producer_id: int, epoch: int) -> None:
        """Sets a new producer id. A partition uses it, from sequence 0, once its old sequences are settled."""
        self.producer_id = producer_id
        self.producer_epoch = epoch
        self._identity += 1
        self._spent = False

    @property
    def is_empty(self) -> bool:
        """Whether no batch waits or is in flight."""
        return not self._active

    def _renew_producer_epoch_if_needed(self, queue: _Queue) -> None:
        """Changes the partition's producer id or epoch if necessary. Only while none of its batches has a sequence."""
        if queue.identity != self._identity:
            queue.identity = self._identity
            queue.producer_id, queue.producer_epoch = self.producer_id, self.producer_epoch
            queue.spent = False
        elif queue.gap:
            queue.producer_epoch += 1
        else:
            return
        queue.next_sequence = 0
        queue.gap = False

    def _mark_sequence_gap(self, queue: _Queue, *, refused: bool = False) -> None:
        queue.gap = True
        if refused or queue.producer_epoch >= EPOCH_MAX:
            queue.spent = True
            self._spent = self._spent or queue.identity == self._identity

    def _pop_next_batch(self, queue: _Queue) -> None:
        if queue.again:
            queue.again.pop(0)
        else:
            queue.waiting.popleft()

    def _remove_from_in_flight(self, queue: _Queue, batch: OutgoingBatch) -> None:
        if batch.in_flight:
            batch.in_flight = False
            queue.flying.remove(batch)

    def _split_batch(self, queue: _Queue, batch: OutgoingBatch) -> None:
        """Replaces a waiting batch by smaller ones, and limits the size of the topic's future batches."""
        parts = batch.split(self.sizes.update_batch_bytes(batch))
        if batch in queue.again:
            at = queue.again.index(batch)
            queue.again[at : at + 1] = parts
        else:
            queue.waiting.popleft()
            queue.waiting.extendleft(reversed(parts))
        if batch.sequence >= 0:
            queue.numbered += len(parts) - 1
        for (topic, _), other in self._queues.items():
            if topic == batch.topic:
                other.batch_bytes = self.sizes.batch_bytes_for(topic)

    def _queue_for_retry(self, queue: _Queue, batch: OutgoingBatch) -> None:
        """Puts a batch among those to be sent again. Batches without a sequence come last, in order of age."""
        queue.again.append(batch)
        queue.again.sort(key=lambda batch: (batch.sequence < 0, batch.number))

    def _clear_sequence(self, queue: _Queue, batch: OutgoingBatch) -> None:
        if batch.sequence >= 0:
            batch.sequence = -1
            queue.numbered -= 1

    def _fail_batch(self, queue: _Queue, batch: OutgoingBatch, error: LogeionError) -> None:
        if batch.sequence >= 0:
            self._mark_sequence_gap(queue)
        if not batch.done:
            batch.error = error
        self._release_and_complete(queue, batch)

    def _release_and_complete(self, queue: _Queue, batch: OutgoingBatch) -> None:
        if batch.sequence >= 0:
            queue.numbered -= 1
        self.used -= batch.size - BATCH_OVERHEAD
        batch.encoded = None
        if queue.is_empty:
            self._active.pop((batch.topic, batch.partition), None)
        if not batch.done:
            self._complete_batch(batch)

    def _complete_batch(self, batch: OutgoingBatch) -> None:
        if self.on_done is not None:
            self.on_done(batch)
        batch.done = True
        self.records -= len(batch.entries)
        batch.entries = []
        callbacks, batch.callbacks = batch.callbacks, []
        for _, callback in callbacks:
            callback(batch)


_UNANSWERED = ClientError("the broker has not answered, but may have stored the records", "check the broker's load")


def _has_earlier_sequence(batch: OutgoingBatch, other: OutgoingBatch) -> bool:
    """Whether the sequence of ``batch`` comes before that of ``other``; sequences wrap at 2^31."""
    return batch.sequence >= 0 and 0 < (other.sequence - batch.sequence) % SEQUENCE_LIMIT < SEQUENCE_LIMIT // 2


def _delivery_timeout_error(batch: OutgoingBatch, limit_s: float, last: LogeionError | None) -> DeadlineError:
    why = f"; last: {said(last)}" if last is not None else ""
    hint = last.hint if isinstance(last, ClientError) and last.hint else "check that the partition has a leader"
    return DeadlineError(
        f"{batch.topic}[{batch.partition}]: not delivered within {limit_s:g} s, after {batch.tries} attempts{why}",
        f"{hint}; or raise delivery_timeout_ms",
    )

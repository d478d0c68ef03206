"""A producer's record batches, and how a batch that is too large is cut into smaller ones. Pure."""

from __future__ import annotations

from collections.abc import Callable

from logeion.wire.errors import LogeionError

from ..work import SEEN, Failure
from .record_bytes import BATCH_OVERHEAD, Encoded, Entry, record_size_upper_bound

SEQUENCE_LIMIT = 1 << 31
# The share of the limit that a cut batch may use: how well its records compress is only a guess.
MARGIN = 0.9
# The most bytes that a Produce request adds to a batch, beside the name of its topic.
BATCH_ENVELOPE, TOPIC_NAME_MAX = 20, 249
Done = Callable[["OutgoingBatch"], object]


class OutgoingBatch:
    """Records of one partition that are sent together.

    Once the batch is ``done``, either ``error`` or ``base_offset`` is set. The offset stays -1 with acks=0, and for a
    duplicate whose offset the broker has forgotten. A batch that was ``split`` is never done itself. Each of its
    ``parts`` is, and ``locate_record`` finds the one with a given record.
    """

    __slots__ = (
        "base_offset", "born", "callbacks", "done", "encoded", "entries", "error", "failure", "in_flight",
        "log_append_time_ms", "number", "partition", "parts", "retry_at", "sequence", "size", "topic", "torn", "tries",
        "trouble", "unsure",
    )  # fmt: skip

    def __init__(self, topic: str, partition: int, now: float, number: tuple[int, int]) -> None:
        self.number: tuple[int, int] = number  # orders a partition's batches: (batch, first record if it was cut)
        self.topic: str = topic
        self.partition: int = partition
        self.born: float = now
        self.entries: list[Entry] = []
        self.size: int = BATCH_OVERHEAD
        self.encoded: Encoded | None = None
        self.sequence: int = -1
        self.in_flight: bool = False
        self.tries: int = 0
        self.retry_at: float = 0.0
        self.unsure: bool = False  # an attempt ended without an answer: the batch may have been written
        self.torn: bool = False  # it was cut out of a batch that may have been written
        self.trouble: LogeionError | None = None  # the error of the last attempt
        self.done: bool = False
        self.error: LogeionError | None = None
        self.failure: Failure | None = None  # set with ``error``, before ``done``
        self.base_offset: int = -1
        self.log_append_time_ms: int = -1
        self.callbacks: list[tuple[int, Done]] = []
        self.parts: list[tuple[int, OutgoingBatch]] = []  # (index of the part's first record here, the part)

    @property
    def request_bytes(self) -> int:
        """The most bytes that the encoded batch takes in a request."""
        assert self.encoded is not None
        return self.encoded.size + BATCH_ENVELOPE + len(self.topic)

    def add_done_callback(self, callback: Done, index: int = -1) -> None:
        """Calls ``callback(batch)`` once the record at ``index`` is acknowledged or has failed (-1: all records)."""
        self.callbacks.append((index, callback))

    def locate_record(self, index: int) -> tuple[OutgoingBatch, int]:
        """(the batch that has the record at ``index`` now, the record's index there)."""
        batch = self
        while batch.parts:
            start, found = next(part for part in reversed(batch.parts) if part[0] <= index)
            batch, index = found, index - start
        return batch, index

    def locate_failure(self, index: int) -> tuple[Failure, int] | None:
        """(the failure of the record at ``index``, the record's index there); None unless it has failed."""
        batch, index = self.locate_record(index)
        return None if batch.failure is None else (batch.failure, index)

    def get_error_and_mark_seen(self, index: int) -> LogeionError | None:
        """The error of the record at ``index``, for the program: from now on the failure counts as seen."""
        batch, index = self.locate_record(index)
        if batch.failure is not None:
            batch.failure.seen[index] = SEEN
        return batch.error

    def split(self, most: int) -> list[OutgoingBatch]:
        """Cuts the batch into parts of at most ``most`` bytes before compression, each with its share of the sequence.

        A record that is larger by itself gets its own part.
        """
        found: list[tuple[int, OutgoingBatch]] = []
        for index, entry in enumerate(self.entries):
            size = record_size_upper_bound(*entry[1:])
            if not found or found[-1][1].size + size > most:
                found.append((index, self._new_sub_batch(index)))
            part = found[-1][1]
            part.entries.append(entry)
            part.size += size
        for index, callback in self.callbacks:
            if index < 0:
                callback = _countdown_callback(len(found), callback, self)
                for _, part in found:
                    part.callbacks.append((-1, callback))
            else:
                start, part = next(part for part in reversed(found) if part[0] <= index)
                part.callbacks.append((index - start, callback))
        # Set only once the parts are complete: another thread may be calling ``locate_record``.
        self.parts = found
        self.callbacks, self.entries, self.encoded = [], [], None
        return [part for _, part in found]

    def _new_sub_batch(self, index: int) -> OutgoingBatch:
        part = OutgoingBatch(self.topic, self.partition, self.born, (self.number[0], self.number[1] + index))
        if self.sequence >= 0:
            part.sequence = (self.sequence + index) % SEQUENCE_LIMIT
        part.torn = self.torn or self.unsure
        part.trouble = self.trouble
        return part


def _countdown_callback(count: int, callback: Done, whole: OutgoingBatch) -> Done:
    """A callback that calls ``callback(whole)`` once it was called ``count`` times."""
    left = count

    def count_down(_: OutgoingBatch) -> None:
        nonlocal left
        left -= 1
        if not left:
            callback(whole)

    return count_down


class Sizes:
    """The size limits of batches: what fits into a request, and by topic what was learned when a broker refused one."""

    def __init__(self, batch_bytes: int, request_bytes_max: int) -> None:
        self._request_limit = request_bytes_max - BATCH_ENVELOPE - TOPIC_NAME_MAX
        self._batch_bytes = min(batch_bytes, self._request_limit)
        self.limits: dict[str, int] = {}  # the largest batch that the broker accepts, as sent
        self._fitting: dict[str, int] = {}  # the size before compression that fits into the limit

    def batch_bytes_for(self, topic: str) -> int:
        """The size before compression at which a batch of this topic is full."""
        return self._fitting.get(topic, self._batch_bytes)

    def can_send_unsplit(self, batch: OutgoingBatch) -> bool:
        """Whether the batch is sent uncut: it is within the limit, or cannot be cut.

        A batch that may have been written is not cut, so that the broker recognises its sequence.
        """
        if batch.encoded is None or len(batch.entries) == 1 or batch.unsure:
            return True
        return batch.encoded.size <= self._limit_for(batch.topic)

    def _limit_for(self, topic: str) -> int:
        return min(self.limits.get(topic, self._request_limit), self._request_limit)

    def on_batch_too_large(self, batch: OutgoingBatch) -> None:
        """Notes that the broker refused this batch as too large.

        If the batch is within the known limit, the real limit is unknown: the topic may use another codec, or the
        broker does not tell its limit. Half the size of the batch is tried then.
        """
        size = batch.size if batch.encoded is None else batch.encoded.size
        if len(batch.entries) > 1 and size <= self.limits.get(batch.topic, size):
            self.limits[batch.topic] = size // 2

    def update_batch_bytes(self, batch: OutgoingBatch) -> int:
        """The size before compression that fits the topic's limit, estimated from how well this batch was compressed.

        It becomes the size of the topic's future batches, too.
        """
        size = batch.size if batch.encoded is None else batch.encoded.size
        most = int(self._limit_for(batch.topic) * MARGIN * batch.size / size)
        self._fitting[batch.topic] = min(most, self._batch_bytes)
        return most

"""A worker's share session with one broker: its epoch, its locks, and the requests that it may send. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from operator import attrgetter

from logeion.wire import apis
from logeion.wire.reasons import REQUEST_REASONS_MAX, Reason

from .locks import Lock, QueuePartition

EPOCH_MAX = 2**31 - 1

Request = apis.ShareFetchRequest | apis.ShareAcknowledgeRequest


@dataclass(slots=True)
class Flight:
    """A request without an answer. ``acknowledged`` has its locks, each with the type that was sent."""

    node: int
    request: Request
    sent_at: float
    acknowledged: dict[QueuePartition, dict[Lock, int]]
    sources: set[QueuePartition] = field(default_factory=set)  # the partitions that the answer may name


class BrokerSession:
    """A broker takes one request of a session at a time. The session and its locks end with its connection."""

    def __init__(self, node: int, group: str, member_id: str) -> None:
        self.node = node
        self._group, self._member_id = group, member_id
        self.epoch: int = apis.OPEN_SHARE_SESSION
        self.wanted: set[QueuePartition] = set()  # the assigned partitions that this broker leads
        self._known: set[QueuePartition] = set()  # the partitions that the broker has in the session
        self.locks: dict[tuple[QueuePartition, int], Lock] = {}
        self.unsent: dict[Lock, int] = {}
        self.flight: Flight | None = None
        self.lock_s: float = 0.0
        self.postpones_jobs: bool = False  # otherwise the worker must hold a postponed job itself
        self.renew_at: float = math.inf
        # After an error, the times before which nothing is fetched, and nothing is acknowledged.
        self.fetch_from: float = 0.0
        self.acknowledge_from: float = 0.0

    @property
    def is_open(self) -> bool:
        """Whether the broker has this session."""
        return self.epoch != apis.OPEN_SHARE_SESSION

    @property
    def can_fetch(self) -> bool:
        """Whether a fetch can take all unsent acknowledgements along. A fetch that renews a lock gets no records."""
        return all(
            kind != apis.ACK_RENEW and not lock.alone and lock.source in self.wanted
            for lock, kind in self.unsent.items()
        )

    def build_fetch_request(self, records: int, max_bytes: int, wait_ms: int, now: float) -> Flight:
        """A fetch of at most this number of records, with the unsent acknowledgements."""
        acknowledged = self._pop_unsent_acks()
        forgotten: dict[str, list[int]] = {}
        for source in sorted(self._known - self.wanted):
            forgotten.setdefault(source.topic_id, []).append(source.partition)
        request = apis.ShareFetchRequest(
            self._group,
            self._member_id,
            self.epoch,
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=max_bytes,
            max_records=records,
            batch_size=records,
            share_acquire_mode=apis.RECORD_LIMIT,
            topics=_build_share_topics(self.wanted, acknowledged),
            forgotten_topics_data=[apis.ShareForgottenTopic(*topic) for topic in forgotten.items()],
        )
        self._known = set(self.wanted)
        self.flight = Flight(self.node, request, now, acknowledged, self._known)
        return self.flight

    def build_acknowledge_request(self, now: float, *, close: bool = False) -> Flight:
        """A request with the unsent acknowledgements. Closing the session releases all other locks."""
        acknowledged = self._pop_unsent_acks()
        request = apis.ShareAcknowledgeRequest(
            self._group,
            self._member_id,
            apis.CLOSE_SHARE_SESSION if close else self.epoch,
            is_renew_ack=any(apis.ACK_RENEW in locks.values() for locks in acknowledged.values()),
            topics=_build_share_topics(acknowledged, acknowledged),
        )
        self.flight = Flight(self.node, request, now, acknowledged, set(acknowledged))
        return self.flight

    def on_response(self) -> None:
        """Notes that the broker has taken the request."""
        self.flight = None
        self.epoch = self.epoch % EPOCH_MAX + 1

    def reset_and_drop_locks(self) -> list[Lock]:
        """Notes that the broker has dropped the session. Returns the locks that are lost with it."""
        lost = list(self.locks.values())
        self.epoch, self.flight, self.renew_at = apis.OPEN_SHARE_SESSION, None, math.inf
        self._known, self.locks, self.unsent = set(), {}, {}
        return lost

    def holds_lock(self, lock: Lock) -> bool:
        """Whether this lock is neither ended nor lost."""
        return self.locks.get((lock.source, lock.first)) is lock

    def drop_lock(self, lock: Lock) -> None:
        """Forgets a lock that is ended or lost."""
        self.unsent.pop(lock, None)
        if self.holds_lock(lock):
            del self.locks[lock.source, lock.first]
        if not self.locks:
            self.renew_at = math.inf

    def _pop_unsent_acks(self) -> dict[QueuePartition, dict[Lock, int]]:
        taken: dict[QueuePartition, dict[Lock, int]] = {}
        reasons = 0
        for lock in list(self.unsent):
            reasons += lock.reason is not None
            if lock.reason is not None and reasons > REQUEST_REASONS_MAX:
                continue
            others = taken.setdefault(lock.source, {})
            if not others or not (lock.alone or next(iter(others)).alone):
                others[lock] = self.unsent.pop(lock)
        return taken


def _build_share_topics(
    sources: Iterable[QueuePartition], acknowledged: dict[QueuePartition, dict[Lock, int]]
) -> list[apis.ShareTopic]:
    topics: dict[str, list[apis.SharePartition]] = {}
    for source in sorted(sources):
        partition = apis.SharePartition(source.partition, _build_ack_batches(acknowledged.get(source, {})))
        topics.setdefault(source.topic_id, []).append(partition)
    return [apis.ShareTopic(*topic) for topic in topics.items()]


def _build_ack_batches(kinds: dict[Lock, int]) -> list[apis.AcknowledgementBatch]:
    """Ascending ranges. Neighbours with equal acknowledgements share a range."""
    ranges: list[apis.AcknowledgementBatch] = []
    previous: tuple[int, Reason | None, bool, int] | None = None
    for lock in sorted(kinds, key=attrgetter("first")):
        acknowledgement = kinds[lock], lock.reason, lock.unstarted, lock.postponed_ms
        if ranges and ranges[-1].last_offset + 1 == lock.first and previous == acknowledgement:
            ranges[-1].last_offset = lock.last
        else:
            tagged = *(lock.reason or Reason()), lock.unstarted, lock.postponed_ms
            ranges.append(apis.AcknowledgementBatch(lock.first, lock.last, [kinds[lock]], *tagged))
            previous = acknowledgement
    return ranges

"""Who has appended to each topic through this Gateway, and at which rate. Pure.

A batch costs two look-ups and a few additions. Rates are computed only when somebody asks.
"""

from __future__ import annotations

from typing import Final, final

from logeion.admin_api.producers import LISTED_MAX, RECENT_S
from logeion.admin_api.shapes import ProducerList, RecentProducer

# The most producers of all topics together, and the most characters that are kept of a client id.
KEPT_MAX: Final = 5_000
CLIENT_ID_MAX: Final = 200
# A rate covers the present window and the one before.
WINDOW_S: Final = 10.0


@final
class _Writes:
    """The counts of one producer in one topic."""

    def __init__(self, now: float) -> None:
        self.first_at = self.last_at = self.window_at = now
        self.records = self.size = 0
        # The counts at the start of the present window, and of the previous one.
        self.at_window = self.at_previous = (0, 0)

    def advance_rate_window(self, now: float) -> None:
        if now >= self.window_at + WINDOW_S:
            passed = int((now - self.window_at) / WINDOW_S)
            self.at_previous = self.at_window if passed <= 1 else (self.records, self.size)
            self.at_window = self.records, self.size
            self.window_at += passed * WINDOW_S

    def compute_rates(self, now: float) -> tuple[float, float]:
        """Records and bytes for each second."""
        self.advance_rate_window(now)
        seconds = max(now - max(self.first_at, self.window_at - WINDOW_S), 1.0)
        return (self.records - self.at_previous[0]) / seconds, (self.size - self.at_previous[1]) / seconds


@final
class RecentProducers:
    """The producers of all topics, by topic id, and by client id, principal and host."""

    def __init__(self) -> None:
        self.count: int = 0
        self._topics: dict[str, dict[tuple[str, str, str], _Writes]] = {}
        # By topic id: the newest batch of the producers that were dropped for lack of room.
        self._dropped_at: dict[str, float] = {}

    def record_batch(
        self, topic_id: str, client_id: str, principal: str, host: str, records: int, size: int, now: float
    ) -> None:
        """Count a batch that a leader has appended."""
        if len(client_id) > CLIENT_ID_MAX:
            client_id = client_id[:CLIENT_ID_MAX] + "…"
        producers = self._topics.get(topic_id)
        writes = None if producers is None else producers.get((client_id, principal, host))
        if writes is None and self.count >= KEPT_MAX:
            self._evict_producers(now)
        if writes is None or now - writes.last_at > RECENT_S:
            self.count += int(writes is None)
            writes = _Writes(now)
            self._topics.setdefault(topic_id, {})[client_id, principal, host] = writes
        writes.advance_rate_window(now)
        writes.last_at = now
        writes.records += records
        writes.size += size

    def _evict_producers(self, now: float) -> None:
        """Drop a quarter: expired producers first, then the oldest of the topics that have most.

        So ever new client ids in one topic do not displace the producers of other topics.
        """
        ranked = []
        for topic_id, producers in self._topics.items():
            newest_first = sorted([(writes.last_at, key) for key, writes in producers.items()], reverse=True)
            for rank, (last_at, key) in enumerate(newest_first):
                ranked.append((-KEPT_MAX if now - last_at > RECENT_S else -rank, last_at, topic_id, key))
        for _, last_at, topic_id, key in sorted(ranked)[: KEPT_MAX // 4]:
            del self._topics[topic_id][key]
            if not self._topics[topic_id]:
                del self._topics[topic_id]
            self._dropped_at[topic_id] = max(last_at, self._dropped_at.get(topic_id, last_at))
            self.count -= 1

    def forget_topic(self, topic_id: str) -> None:
        """The topic was deleted."""
        self.count -= len(self._topics.pop(topic_id, {}))
        self._dropped_at.pop(topic_id, None)

    def list_producers(self, topic_id: str, now: float) -> ProducerList:
        """The topic's recent producers with the highest rates."""
        recent = [entry for entry in self._topics.get(topic_id, {}).items() if now - entry[1].last_at <= RECENT_S]
        recent.sort(key=lambda entry: (entry[1].compute_rates(now)[1], entry[1].last_at), reverse=True)
        dropped = topic_id in self._dropped_at and now - self._dropped_at[topic_id] <= RECENT_S
        rows = [_make_row(key, writes, now) for key, writes in recent[:LISTED_MAX]]
        return ProducerList(rows=rows, more=dropped or len(recent) > LISTED_MAX)


def _make_row(key: tuple[str, str, str], writes: _Writes, now: float) -> RecentProducer:
    client_id, principal, host = key
    records_per_s, bytes_per_s = writes.compute_rates(now)
    return RecentProducer(
        client_id=client_id,
        user=principal.removeprefix("User:"),
        host=host,
        records_per_s=records_per_s,
        bytes_per_s=bytes_per_s,
        records=writes.records,
        bytes=writes.size,
        idle_ms=int((now - writes.last_at) * 1000),
    )

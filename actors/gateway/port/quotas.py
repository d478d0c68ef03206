"""Which quota applies to a client, and how much of it is used. Pure: the caller gives the time.

Each quota is a token bucket that may go into debt. The clients of a bucket in debt wait until the debt is paid off.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable, Iterator, Mapping

from ...metadata.security import Entity
from ...settings.resources import ip_of

USER, CLIENT_ID, IP = "user", "client-id", "ip"
PRODUCE_RATE, FETCH_RATE = "producer_byte_rate", "consumer_byte_rate"
REQUEST_TIME, CONNECTION_RATE = "request_percentage", "connection_creation_rate"

# A rested client may use so many seconds of its quota at once. A client that starts opens several connections.
BURST_S, CONNECTION_BURST_S = 1.0, 10.0
# The most buckets. Clients choose their ids, so the bucket that was unused for the longest time is forgotten.
BUCKETS_MAX = 50_000

Table = Mapping[Entity, Mapping[str, float]]


class Bucket:
    """``rate`` units a second, shared by all connections that the quota applies to."""

    __slots__ = ("_burst_s", "free_at", "rate")

    def __init__(self, rate: float, burst_s: float) -> None:
        self.rate: float = rate
        self._burst_s = burst_s
        # When the debt is paid off.
        self.free_at: float = float("-inf")

    def take(self, amount: float, now: float, longest_s: float = float("inf")) -> None:
        """Use this much of the quota. Debt beyond ``longest_s`` is forgiven."""
        self.free_at = min(max(self.free_at, now - self._burst_s) + amount / self.rate, now + longest_s)


def _entities(user: str, client_id: str) -> Iterator[Entity]:
    """The entities whose quotas may apply to a client, in Kafka's order of precedence."""
    for name in (user, None):
        yield (CLIENT_ID, client_id), (USER, name)
        yield (CLIENT_ID, None), (USER, name)
        yield ((USER, name),)
    yield ((CLIENT_ID, client_id),)
    yield ((CLIENT_ID, None),)


class Buckets:
    """All buckets of a gateway."""

    def __init__(self) -> None:
        self._buckets: OrderedDict[Hashable, Bucket] = OrderedDict()

    def of_client(self, quotas: Table, key: str, user: str, client_id: str) -> Bucket | None:
        """The bucket of the client's quota ``key``. A default gives each user or client id a bucket of its own."""
        for entity in _entities(user, client_id):
            rate = quotas.get(entity, {}).get(key)
            if rate is not None:
                # A client id may have 32 KB, so only its hash is kept.
                owner = tuple(user if kind == USER else hash(client_id) for kind, _ in entity)
                return self._bucket((key, owner), rate, BURST_S)
        return None

    def admits(self, quotas: Table, host: str, now: float) -> bool:
        """Count a new connection from this address; False if the address opens connections too fast."""
        values = quotas and (quotas.get(((IP, ip_of(host)),)) or quotas.get(((IP, None),)))
        if not values:
            return True
        bucket = self._bucket((CONNECTION_RATE, host), values[CONNECTION_RATE], CONNECTION_BURST_S)
        if bucket.free_at >= now:
            return False
        bucket.take(1, now)
        return True

    def _bucket(self, owner: Hashable, rate: float, burst_s: float) -> Bucket:
        bucket = self._buckets.pop(owner, None)
        if bucket is None or bucket.rate != rate:
            bucket = Bucket(rate, burst_s)
        self._buckets[owner] = bucket
        if len(self._buckets) > BUCKETS_MAX:
            self._buckets.popitem(last=False)
        return bucket

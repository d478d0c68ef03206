"""Which quota applies to a client, and how much of it is used. Pure: the caller gives the time.

Each quota is a token bucket that may go into debt. The clients of a bucket in debt wait until the debt is paid off.
"""

from __future__ import annotations

import hashlib
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping

from ...messages import BucketId
from ...metadata.security import Entity
from ...settings.resources import normalize_ip

USER, CLIENT_ID, IP = "user", "client-id", "ip"
PRODUCE_RATE, FETCH_RATE = "producer_byte_rate", "consumer_byte_rate"
REQUEST_TIME, CONNECTION_RATE = "request_percentage", "connection_creation_rate"

# How many seconds of its quota an idle client may use at once. A client that starts opens several connections.
BURST_S, CONNECTION_BURST_S = 1.0, 10.0
# The most buckets. Clients choose their ids, so the bucket that was unused for the longest time is forgotten.
BUCKETS_MAX = 50_000

Table = Mapping[Entity, Mapping[str, float]]


class Bucket:
    """``rate`` units a second, shared by all connections that the quota applies to."""

    __slots__ = ("free_at", "id", "rate")

    def __init__(self, rate: float, burst_s: float, owner: bytes = b"") -> None:
        self.id: BucketId = (owner, rate, burst_s)
        self.rate: float = rate
        # When the debt is paid off.
        self.free_at: float = float("-inf")

    def consume(self, amount: float, now: float, longest_s: float = float("inf")) -> float:
        """Use this much of the quota. Debt beyond ``longest_s`` is forgiven. Returns the seconds that were added."""
        _, rate, burst_s = self.id
        before = max(self.free_at, now - burst_s)
        self.free_at = min(before + amount / rate, now + longest_s)
        return max(0.0, self.free_at - before)


def _entities_by_precedence(user: str, client_id: str) -> Iterator[Entity]:
    """The entities whose quotas may apply to a client, in Kafka's order of precedence."""
    for name in (user, None):
        yield (CLIENT_ID, client_id), (USER, name)
        yield (CLIENT_ID, None), (USER, name)
        yield ((USER, name),)
    yield ((CLIENT_ID, client_id),)
    yield ((CLIENT_ID, None),)


class Buckets:
    """A gateway's copy of the node's buckets. ``on_taken`` gets the seconds that this gateway's clients use."""

    def __init__(self, on_taken: Callable[[BucketId, float], object] = lambda bucket, seconds: None) -> None:
        self._buckets: OrderedDict[BucketId, Bucket] = OrderedDict()
        self._on_taken = on_taken

    def consume(self, bucket: Bucket, amount: float, now: float, longest_s: float = float("inf")) -> None:
        """A client of this gateway uses ``amount`` of a quota."""
        if seconds := bucket.consume(amount, now, longest_s):
            self._on_taken(bucket.id, seconds)

    def active_bucket_times(self, now: float) -> list[tuple[BucketId, float]]:
        """``free_at`` of the buckets that may not be full."""
        rested = now - max(BURST_S, CONNECTION_BURST_S)
        return [(bucket.id, bucket.free_at) for bucket in self._buckets.values() if bucket.free_at > rested]

    def bucket_for_client(self, quotas: Table, key: str, user: str, client_id: str) -> Bucket | None:
        """The bucket of the client's quota ``key``. A default gives each user or client id a bucket of its own."""
        for entity in _entities_by_precedence(user, client_id):
            rate = quotas.get(entity, {}).get(key)
            if rate is not None:
                owner = [(kind, user if kind == USER else client_id) for kind, _ in entity]
                return self.get_or_create((_bucket_owner_digest(key, owner), rate, BURST_S))
        return None

    def try_admit_connection(self, quotas: Table, host: str, now: float) -> bool:
        """Count a new connection from this address; False if the address opens connections too fast."""
        values = quotas and (quotas.get(((IP, normalize_ip(host)),)) or quotas.get(((IP, None),)))
        if not values:
            return True
        bucket = self.get_or_create(
            (_bucket_owner_digest(CONNECTION_RATE, host), values[CONNECTION_RATE], CONNECTION_BURST_S)
        )
        if bucket.free_at >= now:
            return False
        self.consume(bucket, 1, now)
        return True

    def get_or_create(self, bucket_id: BucketId) -> Bucket:
        """The bucket with this id. An unknown one begins full."""
        owner, rate, burst_s = bucket_id
        bucket = self._buckets.pop(bucket_id, None) or Bucket(rate, burst_s, owner)
        self._buckets[bucket_id] = bucket
        if len(self._buckets) > BUCKETS_MAX:
            self._buckets.popitem(last=False)
        return bucket


def _bucket_owner_digest(key: str, owner: object) -> bytes:
    """A short name that is the same in all processes. A client id may have 32 KB."""
    return hashlib.blake2b(ascii((key, owner)).encode(), digest_size=16).digest()

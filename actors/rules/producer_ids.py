"""Where a cluster's producer ids begin. Pure.

A producer keeps its id through a failover to a mirror, or to a restored cluster. If another producer there had the same
id, the batches of one would pass for repeats of the other's, and be dropped. So each cluster counts from a number of
its own, whether it mirrors yet or not. Two clusters that use a billion ids each share one with a chance of 1 in two
million.
"""

from __future__ import annotations

import hashlib

# Apache Kafka and earlier releases count from 0, and stay below this.
LOWEST_ID = 1 << 48
# Ids stay below 2^53, so JSON keeps them exact, and none has the bit of a copied id.
_SPREAD = 1 << 52


def first_producer_id(cluster_id: str) -> int:
    """What a Gateway adds to the Controller's count of ids. This must never change for a cluster."""
    return LOWEST_ID + int.from_bytes(hashlib.sha256(cluster_id.encode()).digest()[:8]) % _SPREAD

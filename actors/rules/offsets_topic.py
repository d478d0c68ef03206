"""The offsets topic, its partition for each group, and the names of the sockets for consumer groups. Pure."""

from __future__ import annotations

import hashlib
import struct
from functools import lru_cache

OFFSETS_TOPIC = "__consumer_offsets"


# One request asks several times, and the longest id takes milliseconds.
@lru_cache(maxsize=1024)
def partition_for_group(group: str, partitions: int) -> int:
    """The partition of the offsets topic that holds this group: Kafka's rule, Java's ``String.hashCode`` modulo."""
    if partitions == 1:
        return 0
    code = 0
    data = group.encode("utf-16-be", "surrogatepass")
    for unit in struct.unpack(f">{len(data) // 2}H", data):
        code = (31 * code + unit) & 0xFFFFFFFF
    # A Java int, and Kafka's Utils.abs of it, which is 0 for the smallest int.
    signed = code - (1 << 32) if code & 0x80000000 else code
    return (0 if signed == -(1 << 31) else abs(signed)) % partitions


def coordinator_socket_name(group: str) -> str:
    """The name of the socket of this group's Coordinator: a hash, since a group's id may be long and hold any text."""
    return f"coordinator-{hashlib.sha256(group.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def group_index_socket_name(topic_id: str, partition: int) -> str:
    """The name of the socket of the group index of this offsets partition."""
    return f"index-{topic_id}-{partition}"

"""Which restored records the cluster would delete at once. Both kinds of restores ask before that."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from logeion.client.admin.retention import Retention, fetch_disks, format_span, is_any_disk_crowded
from logeion.client.net.cluster import Cluster


class Arriving(NamedTuple):
    """A topic as a restore would leave it. ``oldest_ms`` is -1 without a timestamp; ``sizes`` are its partitions'."""

    name: str
    retention: Retention
    oldest_ms: int
    sizes: Sequence[int]
    replicas: int
    was_compacted: bool


async def predict_restore_deletions(cluster: Cluster, topics: Sequence[Arriving]) -> list[str]:
    """A sentence for each loss, with the setting that prevents it."""
    crowding = ""
    if any(topic.retention.is_minimum for topic in topics):
        if not (disks := await fetch_disks(cluster)):
            crowding = "this user cannot see whether a disk is over half full"
        elif is_any_disk_crowded(disks, bytes_for_each_node(topics, len(cluster.metadata.brokers))):
            crowding = "a disk will be over half full"
    return [loss for topic in topics for loss in find_losses(topic, crowding, int(time.time() * 1000))]


def bytes_for_each_node(topics: Sequence[Arriving], nodes: int) -> int:
    """What the fullest node gets, if each topic's replicas are spread evenly. A tiered topic goes on to the store."""
    local = [topic for topic in topics if not topic.retention.is_tiered]
    even = sum(sum(topic.sizes) * topic.replicas for topic in local) // max(nodes, 1)
    return max([even, *(size for topic in local for size in topic.sizes)])


def find_losses(topic: Arriving, crowding: str, now_ms: int) -> Iterator[str]:
    """``crowding`` says why a minimum counts as a limit; it is empty if the disks have room."""
    name, retention = topic.name, topic.retention
    age_ms = retention.deleting_age_ms(is_crowded=bool(crowding))
    if age_ms >= 0 and 0 <= topic.oldest_ms < now_ms - age_ms:
        cause = crowding if retention.is_minimum else "that is its retention here"
        yield (
            f"{name} loses its records that are older than {format_span(age_ms)}, because {cause}; "
            "-c retention.ms=-1 keeps them"
        )
    if 0 <= retention.size < max(topic.sizes, default=0):
        yield (
            f"{name} loses its oldest records, because a partition has over {retention.size:,} bytes; "
            "-c retention.bytes=-1 keeps them"
        )
    if retention.compaction_lag_ms >= 0 and not topic.was_compacted and any(topic.sizes):
        yield f"{name} loses all but the newest record of each key; -c cleanup.policy=delete keeps them"

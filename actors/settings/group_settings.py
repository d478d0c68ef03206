"""What a node's settings say about the settings of single groups: their defaults and ranges, by Kafka's keys. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from .sections import GroupsSection

# Kafka's ranges for the time between two heartbeats, and for the session timeout.
HEARTBEAT_MS, SESSION_MS = (5_000, 15_000), (45_000, 60_000)
# The field of the node's settings for each key that a group may set while it runs (KIP-848).
OF_A_GROUP = {
    "consumer.heartbeat.interval.ms": "consumer_heartbeat_interval_ms",
    "consumer.session.timeout.ms": "consumer_session_timeout_ms",
    "share.heartbeat.interval.ms": "share_heartbeat_interval_ms",
    "share.session.timeout.ms": "share_session_timeout_ms",
}


def group_defaults(node: GroupsSection) -> dict[str, int]:
    """The values of a group that has not set them."""
    return {key: getattr(node, field) for key, field in OF_A_GROUP.items()}


def effective_group_settings(node: GroupsSection, configs: Mapping[str, str]) -> GroupsSection:
    """The node's settings with what was set on one group put over them."""
    own = {OF_A_GROUP[key]: int(value) for key, value in configs.items() if key in OF_A_GROUP}
    return replace(node, **own) if own else node


def group_setting_ranges(node: GroupsSection) -> dict[str, tuple[int, int]]:
    """The lowest and the highest value that a group may set. A default below Kafka's range widens that range."""
    ranges = {
        "share.record.lock.duration.ms": (
            node.share_min_record_lock_duration_ms,
            node.share_max_record_lock_duration_ms,
        ),
        "share.delivery.count.limit": (node.share_min_delivery_count_limit, node.share_max_delivery_count_limit),
        "share.partition.max.record.locks": (
            node.share_min_partition_max_record_locks,
            node.share_max_partition_max_record_locks,
        ),
    }
    for key, default in group_defaults(node).items():
        lowest, highest = HEARTBEAT_MS if "heartbeat" in key else SESSION_MS
        ranges[key] = (min(lowest, default), highest)
    return ranges

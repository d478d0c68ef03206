"""Makes the group member of a consumer from its settings: for the classic protocol or for KIP-848."""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from typing import Any

from logeion.wire.errors import ConfigError

from .. import clock, instance
from ..net.cluster import Cluster
from .classic_member import ClassicMember
from .classic_membership import ClassicMembership
from .consumer import Consumer
from .consumer_member import ConsumerMember
from .consumer_membership import ConsumerMembership
from .life import Life
from .member import Callback, Member

# Settings that the broker decides under KIP-848.
CLASSIC_ONLY = ("partition_assignment_strategy", "session_timeout_ms", "heartbeat_interval_ms")


def create_member(
    cluster: Cluster,
    consumer: Consumer,
    group: str,
    topics: Sequence[str],
    taken: Mapping[str, Any],
    callbacks: tuple[Callback | None, Callback | None, Callback | None],
    *,
    is_fenced: bool = False,
) -> Member:
    """A member for the protocol in ``group_protocol``; ``taken`` are checked settings. Raises ConfigError."""
    protocol = taken.get("group_protocol", "classic")
    instance_id, poll_ms = taken.get("group_instance_id"), taken.get("max_poll_interval_ms", 300_000)
    seat, heartbeat_ms = None, 3000
    if (running := instance.name()) is not None:
        seat = instance.Seat(running, group, instance_id, poll_ms / 1000 + 2 * instance.REPORT_S)
        instance_id, heartbeat_ms = seat.instance_id, instance.HEARTBEAT_MS
    options: dict[str, Any] = {
        "life": Life(poll_ms / 1000, clock.now()),
        "heartbeat_s": taken.get("heartbeat_interval_ms", heartbeat_ms) / 1000,
        "commit_s": taken.get("auto_commit_interval_ms", 5000) / 1000,
        "auto_commit": taken.get("enable_auto_commit", True),
        "reset": taken.get("auto_offset_reset", "latest"),
        "callbacks": callbacks,
        "seat": seat,
        "is_fenced": is_fenced,
    }
    if protocol == "consumer":
        for name in CLASSIC_ONLY:
            if name in taken:
                raise ConfigError(f"leave out {name}: with group_protocol='consumer' the broker sets it")
        newer = ConsumerMembership(
            group,
            topics,
            member_id=str(uuid.uuid4()),
            instance_id=instance_id,
            rebalance_timeout_ms=poll_ms,
            assignor=taken.get("group_remote_assignor"),
        )
        return ConsumerMember(cluster, newer, consumer, **options)
    classic = ClassicMembership(
        group,
        topics,
        assignors=taken.get("partition_assignment_strategy", ("range", "cooperative-sticky")),
        instance_id=instance_id,
        session_timeout_ms=taken.get("session_timeout_ms", 45_000),
        rebalance_timeout_ms=poll_ms,
        is_incremental=taken.get("safe", True) and "partition_assignment_strategy" not in taken,
    )
    return ClassicMember(cluster, classic, consumer, **options)

"""What the Tiering process tells its node for health, metrics and descriptions."""

from __future__ import annotations

import msgspec

from .base import Message


class TierStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False):
    """A tiered partition that this node leads. ``remote_end`` is -1 until its manifest is claimed.

    ``lag_bytes`` in ``lag_segments`` closed segments are not uploaded, and no upload has ended for ``waiting_ms``.
    ``error`` is empty again once the work that failed succeeds. ``set_aside`` has the keys of set-aside manifests.
    """

    topic_id: str
    partition: int
    log_start: int
    local_start: int
    local_bytes: int
    remote_end: int = -1
    remote_bytes: int = 0
    lag_segments: int = 0
    lag_bytes: int = 0
    waiting_ms: int = 0
    error: str = ""
    set_aside: list[str] = []


class DescribeTiering(Message, frozen=True, kw_only=True):
    """Node to Tiering: report the work of this node."""


class TieringDescribed(Message, frozen=True, kw_only=True):
    """Tiering to Node. ``problems`` are the other present errors, such as those of followers and removals.

    ``errors`` counts from the start of the process.
    """

    partitions: list[TierStatus]
    problems: list[str] = []
    errors: int = 0


AnyTieringStatus = DescribeTiering | TieringDescribed

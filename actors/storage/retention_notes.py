"""What the log and health say about the retention of a partition. Pure."""

from __future__ import annotations

from datetime import UTC, datetime

from logeion.log.config import LogConfig

# A timestamp stalls retention if it is further ahead than the retention time, taken within these limits.
AHEAD_MIN_MS, AHEAD_MAX_MS = 60_000, 86_400_000
_YEAR_10000_MS = 253_402_300_800_000


def format_stall_warning(name: str, config: LogConfig, newest_ms: int, now_ms: int) -> str:
    """The warning for a partition with this timestamp; empty if the timestamp does no harm."""
    if newest_ms - now_ms <= min(max(config.retention_ms, AHEAD_MIN_MS), AHEAD_MAX_MS):
        return ""
    when = "after the year 9999"
    if newest_ms < _YEAR_10000_MS:
        when = f"{datetime.fromtimestamp(newest_ms // 1000, UTC):%Y-%m-%d %H:%M} UTC"
    return (
        f"a future timestamp stalls the retention of {name}: {newest_ms} ({when}). Check the clocks of its producers "
        "and of the node. Its segment and all later ones stay, unless `logeion topic trim` deletes their records"
    )


def format_local_cause(config: LogConfig, *, by_size: bool) -> str:
    """Why the log's own retention deletes records."""
    if by_size:
        return f"the partition is larger than retention.bytes={config.retention_bytes}"
    if config.retention_is_minimum:
        return "no retention.ms is set, they are older than seven days, and the disk is over half full"
    return f"their timestamps are older than retention.ms={config.retention_ms}"


def format_remote_cause(retention: tuple[int, int] | None) -> str:
    """Why the remote tier deletes records. ``retention`` is that of ``RemoteTier``."""
    if retention is None:
        return "the remote tier has deleted them already"
    return f"the remote tier keeps retention.ms={retention[0]} and retention.bytes={retention[1]}"


def format_deletion_message(name: str, offsets: range, size: int, cause: str) -> str:
    """The log line for deleted records."""
    return f"retention has deleted offsets {offsets[0]} to {offsets[-1]} of {name} ({size:,} local bytes): {cause}"

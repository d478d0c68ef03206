"""What Tiering decides from a manifest and a replica's report. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from logeion.log.config import LogConfig
from logeion.log.formats.epochs import EpochCache
from logeion.tiering.manifest import Manifest, Span
from logeion.tiering.names import Stem

from .. import backoff
from ..messages import ClosedSegment, LocalTier

# The shortest and the longest pause before another attempt.
RETRY_S, RETRY_MAX_S = 0.1, 5.0
# The longest pause of a follower that waits for an upload, if its leader does not announce uploads.
POLL_MAX_S = 900.0
# How often a leader looks for work that no message announces.
IDLE_S = 60.0
# The age from which an object that no manifest names is deleted, and the time between two sweeps that find none.
GRACE_S, SWEEP_S = 3_600.0, 86_400.0
# A removal is finished when no further object has arrived for this long. Followers get as long to hear of a log
# start, before the chunks below it leave a store that takes no manifest.
SETTLE_S = 3.0
# How long retention waits for the metadata quorum. The uploads wait meanwhile.
CONFIRM_S = 1.0


@dataclass(slots=True)
class Retry:
    """When one kind of work may be tried again, and why it has failed."""

    at: float = 0.0
    pause_s: float = 0.0
    error: str = ""

    def back_off(self, now: float, error: str = "", *, longest_s: float = 0.0) -> None:
        """Wait twice as long as last time. No count of failures would do: polls and errors have different limits."""
        self.pause_s = backoff.backoff_delay_s(2, self.pause_s, longest_s or RETRY_MAX_S) if self.pause_s else RETRY_S
        self.at, self.error = now + self.pause_s, error

    def reset(self) -> None:
        self.at, self.pause_s, self.error = 0.0, 0.0, ""


def is_fenced(manifest: Manifest, writer: tuple[int, int]) -> bool:
    """Whether a newer generation or leader has claimed the manifest."""
    return manifest.generation_and_epoch > writer


def common_history_end(manifest: Manifest, local: LocalTier) -> int:
    """The offset up to which the manifest and the log have the same history.

    Two logs with the same epoch at one offset are equal below it (KIP-279). Where a log has neither records nor epochs,
    it does not contradict the manifest.
    """
    known_from = min(local.epochs[0][1], local.local_start) if local.epochs else local.local_start
    ours, theirs = (
        _epoch_end_offsets(local.epochs, local.end),
        _epoch_end_offsets(manifest.epochs, manifest.remote_end_offset),
    )
    shared = (min(end, theirs[epoch]) for epoch, end in ours.items() if epoch in theirs)
    return min(max((known_from, *shared)), manifest.remote_end_offset)


def _epoch_end_offsets(epochs: list[tuple[int, int]], end: int) -> dict[int, int]:
    ends = [*(start for _, start in epochs[1:]), end]
    return {epoch: end for (epoch, _), end in zip(epochs, ends, strict=False)}


def new_leader_log_start(manifest: Manifest, local: LocalTier) -> int:
    """The log start of a new leader.

    After an unclean election the log may have new records below the manifest's log start. Nobody has deleted those.
    """
    newer = next((start for epoch, start in local.epochs if epoch > manifest.epoch), local.end)
    return max(local.log_start, min(manifest.log_start, max(newer, local.local_start)))


def merge_leader_epochs(manifest: Manifest, local: LocalTier) -> list[tuple[int, int]]:
    """The leader epochs of the manifest's records: the log's, and below them those that the manifest had."""
    cache = EpochCache(manifest.epochs)
    for epoch, start in local.epochs:
        cache.truncate_end(start)
        cache.record_epoch_start(epoch, start)
    cache.truncate_start(manifest.log_start)
    cache.truncate_end(manifest.remote_end_offset)
    return cache.entries


def next_segment_to_upload(manifest: Manifest, local: LocalTier, config: LogConfig) -> ClosedSegment | None:
    """The segment that holds the remote end, if it may be uploaded."""
    end = manifest.remote_end_offset
    if config.remote_log_copy_disable or end < local.log_start:
        return None
    return next((segment for segment in local.segments if segment.base <= end < segment.end <= local.last_stable), None)


def count_expired_spans(spans: Sequence[Span], local: LocalTier, config: LogConfig, now_ms: int) -> int:
    """How many spans total retention drops. If the next one is a page, unpack it and ask again."""
    if not config.delete or not spans:
        return 0
    size = sum(span.size for span in spans) + _local_only_bytes(local, spans[-1].end)
    for number, span in enumerate(spans):
        size -= span.size
        too_old = 0 <= config.chosen_retention_ms() < now_ms - span.youngest_ms
        if not (too_old or 0 <= config.retention_bytes <= size or span.end <= local.log_start):
            return number
    return len(spans)


def _local_only_bytes(local: LocalTier, remote_end: int) -> int:
    """The bytes that are only local, or fewer: the report may be older than the last upload."""
    if local.pending_from >= remote_end:
        return local.pending_bytes
    if not local.segments or local.segments[-1].end < remote_end:
        return 0
    return max(local.pending_bytes - sum(segment.size for segment in local.segments if segment.base < remote_end), 0)


def may_delete_orphan_object(manifest: Manifest, stem: Stem) -> bool:
    """Whether the claimant of this manifest may delete an object that the manifest does not name.

    What an earlier generation has left above the log start may be the only copy of records that ``recover`` has lost.
    """
    if stem.generation_and_epoch > manifest.generation_and_epoch or any(
        aside.may_contain_objects_of(stem) for aside in manifest.set_aside
    ):
        return False
    return stem.end <= manifest.log_start or stem.generation == manifest.generation

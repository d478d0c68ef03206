"""A tiered log's side of the lane to Tiering: it reports the local tier, and learns what the store has."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import islice, pairwise
from pathlib import Path

from msgspec.structs import replace

from logeion.log.log import Log

from ..lanes.calls import OnReply
from ..lanes.errors import NotReached
from ..lanes.kept_lane import KeptLane
from ..lanes.lane import Lane, LaneError, socket_path
from ..lanes.stream import Frame
from ..messages import (
    TIERING,
    AnyMessage,
    ClosedSegment,
    FindRemoteState,
    LocalTier,
    RemoteStateFound,
    RemoteTier,
    Slice,
    SnapshotPart,
)
from ..runtime.system import System

# The longest pause between two dials.
REDIAL_S = 1.0
# How long Tiering has to read the state at the remote end.
FIND_S = 60.0
# The most segments in one report.
SEGMENTS_MAX = 64


class Tiers:
    """The link for one leader epoch, tier id and log history. ``changed`` signals that ``report_local_tier`` is due."""

    def __init__(
        self, of: Log, system: System, run_dir: Path, slice: Slice, *, leads: bool, changed: Callable[[], object]
    ) -> None:
        self.slice: Slice = slice
        # What Tiering has told last; None before.
        self.remote: RemoteTier | None = None
        self._log = of
        self._system = system
        self._leads = leads
        of.tier.follows = not leads
        self._changed = changed
        # On a follower: the offset below which the store has all records, as the leader says; -1 until it does.
        # Only ``remote.remote_end``, from this node's own Tiering, permits the deletion of local segments.
        self._announced_end = -1
        self._snapshot = bytearray()
        self._last_report: LocalTier | None = None
        self._kept: KeptLane | None = KeptLane(
            system.loop,
            partial(system.dial, socket_path(run_dir, TIERING)),
            on_open=self._on_lane_opened,
            on_message=self._on_message,
            longest_s=REDIAL_S,
        )

    def close(self) -> None:
        """End the lane, and with it the permission to delete local segments."""
        kept, self._kept, self.remote = self._kept, None, None
        if kept is not None:
            kept.close()
        self._log.tier.allow_local_delete_below(-1)

    @property
    def target_start_offset(self) -> int:
        """Where the log should start, by the manifest or by total retention."""
        if self.remote is None or not self._leads:
            return -1
        return min(self.remote.log_start, self._log.high_watermark)

    def report_local_tier(self) -> None:
        """Tell Tiering of the log, if there is news for it. A log at rest stays at rest. Raises ``StorageError``."""
        lane, told = self._lane, self._last_report
        if lane is None or lane.congested:
            return
        local = (
            self._with_upload_backlog(self._describe_local_tier())
            if self._leads
            else self._with_wanted_end(self._describe_local_tier())
        )
        if told is None or (local != told and (self._leads or max(local.wanted_end, told.wanted_end) >= 0)):
            self._last_report = local
            lane.tell(local)

    def request_remote_state(self, offset: int, on_reply: OnReply) -> None:
        """Ask for the state at the remote end, which must reach this offset."""
        if self._lane is None or self._last_report is None:
            self._system.loop.call_soon(on_reply, NotReached("this node's tiering process is not reached"))
        else:
            request = FindRemoteState(epoch=self.slice.leader_epoch, offset=offset)
            self._lane.call(request, on_reply=partial(self._on_remote_state_response, on_reply), timeout_s=FIND_S)

    def _on_remote_state_response(self, on_reply: OnReply, found: AnyMessage | LaneError) -> None:
        if isinstance(found, RemoteStateFound) and found.position:
            found = replace(found, snapshot=bytes(self._snapshot) + found.snapshot, position=0)
            self._snapshot.clear()
        on_reply(found)

    def on_remote_end_announced(self, remote_end: int) -> None:
        """A follower's leader says that the store has the records up to this offset."""
        if remote_end != self._announced_end:
            self._announced_end = remote_end
            self._changed()

    @property
    def _lane(self) -> Lane | None:
        return None if self._kept is None else self._kept.lane

    def _on_lane_opened(self, lane: Lane) -> None:
        self._last_report = None
        self._changed()

    def _on_message(self, lane: Lane, request: int, message: AnyMessage, frame: Frame) -> None:
        if lane is self._lane and isinstance(message, RemoteTier):
            self.remote = message
            self._log.tier.allow_local_delete_below(message.remote_end)
            self._changed()
        elif isinstance(message, SnapshotPart):
            self._snapshot[message.position :] = message.data

    def _describe_local_tier(self) -> LocalTier:
        of, slice = self._log, self.slice
        return LocalTier(
            topic_id=slice.topic_id,
            partition=slice.partition,
            tier_id=slice.tier_id,
            directory=of.store.directory,
            leads=self._leads,
            epoch=slice.leader_epoch,
            epochs=list(of.leader_epoch_cache.entries),
            log_start=of.start_offset,
            local_start=of.local_start_offset,
            last_stable=of.last_stable_offset,
            end=of.end_offset,
            size=of.size,
            announced_end=self._announced_end,
        )

    def _with_wanted_end(self, local: LocalTier) -> LocalTier:
        of = self._log
        due = of.retention.target_local_start(of.config, self._system.unskewed_now_ms())
        return replace(local, wanted_end=due) if due > max(of.tier.permitted, of.local_start_offset) else local

    def _with_upload_backlog(self, local: LocalTier) -> LocalTier:
        of = self._log
        first = min(max(-1 if self.remote is None else self.remote.remote_end, local.local_start), local.end)
        bases = list(of.segments.islice(max(of.segments.bisect_right(first) - 1, 0)))
        closed = [ClosedSegment(base, end, of.segments[base].size) for base, end in pairwise(bases)]
        pending = sum(segment.size for segment in closed) + of.active_segment.size
        if first > bases[0]:
            # Replicas roll at different offsets, so an earlier leader has uploaded a part of this segment.
            base, position = of.segment_and_position_of(first)
            pending -= position if base == bases[0] else of.segments[bases[0]].size
        return replace(
            local,
            segments=[segment for segment in islice(closed, SEGMENTS_MAX) if segment.end <= local.last_stable],
            pending_from=first,
            pending_bytes=pending,
            lag_segments=len(closed),
            lag_bytes=max(pending - of.active_segment.size, 0),
        )

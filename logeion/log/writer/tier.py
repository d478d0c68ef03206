"""What a tiered log knows of its remote part (docs/design/tiers.md#the-two-starts-of-a-log)."""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from logeion.wire.errors import StorageError

from ..disk import tier_file
from ..disk.segments import Segments
from ..disk.store import is_disk_full
from ..formats import checkpoints, names, tier_state
from ..formats.tier_state import TierState
from ..restart.durability import Durability
from ..restart.tier import producer_snapshot_at, read_valid_snapshot
from .state_files import StateFiles

_NONE = TierState()


@dataclass
class Tier:
    """Keeps the file ``remote.log.state``, which has ``saved``. The methods that write raise ``StorageError``."""

    _segments: Segments
    _durability: Durability
    _state: StateFiles
    saved: TierState
    # Local retention may remove the segments below this offset.
    permitted: int = -1
    # A follower applies no total retention. Its settings may be old, and its log start counts for the store later.
    follows: bool = False

    @property
    def is_enabled(self) -> bool:
        """Whether the log is tiered, even if its tier id is lost."""
        return self._segments.floor >= 0

    @property
    def max_remote_timestamp_ms(self) -> int | None:
        """No record that is only in the store has a larger timestamp. -1 without such records, None if unknown."""
        if self._segments.start >= self._segments.floor:
            return -1
        return self.saved.newest_ms if self.saved.floor == self._segments.floor else None

    @property
    def is_file_stale(self) -> bool:
        """Whether only ``partition-state`` has the current starts: after a full disk, or a crash between the two."""
        saved, segments = self.saved, self._segments
        return bool(saved.tier_id) and (saved.log_start < segments.start or saved.floor < segments.floor)

    def refresh_stale_file(self) -> None:
        """Write the current starts if the disk has room, so that ``partition-state`` may be lost again."""
        if self.is_file_stale:
            self._save_starts(self._segments.start)

    def allow_local_delete_below(self, offset: int) -> None:
        """The store has this log's records below ``offset``. A truncation, a reset or a new tier id voids this."""
        self.permitted = offset

    def enable(self, tier_id: str) -> None:
        """Make the log a tiered one, or write its lost file again."""
        segments = self._segments
        floor = segments.by_base.peekitem(0)[0]
        if not self._durability.recovery_point:
            self._durability.write_recovery_point(0)  # with it, the topic id and the epochs become durable
            segments.store.sync_directory()
        self.save_state(self._build_tier_state(floor, tier_id, read_valid_snapshot(segments.store, floor), None))
        segments.floor = floor
        self._state.replace_state_file()

    def disable(self) -> None:
        """Make the log an ordinary one. The caller has moved the log start to the local start."""
        store = self._segments.store
        store.replace_file(names.LOG_START, checkpoints.encode_offset_checkpoint(self._segments.start), durable=True)
        self._segments.floor, self.saved, self.permitted = -1, _NONE, -1
        self._state.replace_state_file()
        store.unlink(names.TIER)
        store.sync_directory()

    def advance_log_start(self, offset: int) -> None:
        """Record a higher log start, before records go."""
        self._state.persist_log_start(offset)
        self._save_starts(offset)

    def advance_local_floor(self, base: int, now_ms: int) -> None:
        """Record that the segments before this one are only in the store, before they go."""
        segments, newest = self._segments, self.max_remote_timestamp_ms
        if newest is not None:
            going = (segments.by_base[old] for old in segments.by_base.irange(maximum=base - 1))
            newest = max([newest, *(segment.retention_timestamp_ms() for segment in going if segment.size)])
        snapshot = producer_snapshot_at(segments.store, base, now_ms)
        state = self._build_tier_state(base, self.saved.tier_id, snapshot, newest)
        self._sync_directory()  # no power cut may keep the floor and lose its segment
        if not self._save_unless_disk_full(state):
            self._sync_producer_snapshot(base, snapshot)
            self._state.persist_local_floor(base)
        segments.floor = base
        self._state.write_partition_state()

    def finish_reset(self) -> None:
        """Write the files of the empty log that ``saved`` describes."""
        self._state.close()
        self.saved = tier_file.finish_tiered_log_reset(self._segments.store, self.saved) or self.saved
        self._segments.floor = self.saved.floor

    def save_state(self, state: TierState) -> None:
        """Write the file durably."""
        self._segments.store.replace_file(names.TIER, tier_state.encode(state), durable=True)
        self.saved = state
        self._sync_directory()

    def _sync_directory(self) -> None:
        try:
            self._segments.store.sync_directory()
        except StorageError as error:
            self._durability.mark_log_failed(error)
            raise

    def _save_starts(self, log_start: int) -> None:
        state, floor = self.saved, self._segments.floor
        if state.floor < floor:
            state = self._build_tier_state(floor, state.tier_id, read_valid_snapshot(self._segments.store, floor), None)
        self._save_unless_disk_full(replace(state, log_start=log_start))

    def _save_unless_disk_full(self, state: TierState) -> bool:
        """Retention must be able to make room on a disk that takes no new file."""
        try:
            self.save_state(state)
        except StorageError as error:
            if self._durability.failed is not None or not is_disk_full(error):
                raise
            return False
        return True

    def _sync_producer_snapshot(self, base: int, snapshot: bytes) -> None:
        store, name = self._segments.store, names.segment_stem(base) + names.SNAPSHOT
        if not store.files.exists(store.file_path(name)):
            store.replace_file(name, snapshot, durable=True)
            self._sync_directory()
            return
        fd = store.open_write(name)
        try:
            store.write(fd, name, [snapshot], 0)
            store.truncate(fd, name, len(snapshot))
            store.sync(fd, name)
        finally:
            store.files.close(fd)

    def _build_tier_state(self, floor: int, tier_id: str, snapshot: bytes, newest_ms: int | None) -> TierState:
        return TierState(
            tier_id=tier_id,
            log_start=self._segments.start,
            floor=floor,
            epochs=[entry for entry in self._state.epochs.entries if entry[1] < floor],
            snapshot=snapshot,
            newest_ms=newest_ms,
        )

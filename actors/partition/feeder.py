"""Sends the log to followers: unchanged ranges of the segment files, by ``sendfile``, always whole batches.

A fetch usually begins where the last answer ended, so that position is remembered. The position is looked up only for a
new follower or in a compacted segment. A thread first reads bytes that are not in the page cache.

The batches for a follower that is new or lags are checked first. The follower could not see all kinds of damage.
The same walk finds what compaction has removed and the follower must know (docs/internals/replication.md, L18).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, final

from msgspec.structs import replace

from logeion.log.checks.survey import find_damage_in_range
from logeion.log.disk.segment import Segment
from logeion.log.disk.store import DamageError, wrap_os_error
from logeion.log.disk.walk import Walk
from logeion.log.formats import index as indexes
from logeion.log.formats.names import INDEX, LOG
from logeion.log.log import Log
from logeion.log.reading.gap_notes import GapNotes
from logeion.wire.buffers import FileRange
from logeion.wire.errors import StorageError

from ..lanes.lane import Lane
from ..messages import LogFetched
from ..runtime.loop.actor_scope import do_nothing
from ..runtime.system import System
from ..storage.cold import ColdReads

# Up to this size copying costs less than a second system call and a descriptor.
SMALL: Final = 16_384
# The delay of the answer to a fetch that finds no bytes although the log ends later.
NOTHING_S = 1.0


@final
class _Place:
    """``offset`` begins at byte ``position`` of the segment."""

    def __init__(self, offset: int, segment: Segment, position: int) -> None:
        self.offset = offset
        self.segment = segment
        self.position = position


class Feeder:
    """Reads one partition's log for its followers' lanes."""

    def __init__(self, log: Log, system: System, on_error: Callable[[Lane, StorageError], object]) -> None:
        self._on_error = on_error
        self._log = log
        # After a power cut the high watermark may lie below compacted records, but this offset does not.
        self._inherited_end = log.end_offset
        self._loop = system.loop
        self._now_ms = system.now_ms
        self._cold = ColdReads(system)
        # Where the next fetch of a lane will begin, if the follower takes all of the last answer.
        self._places: dict[Lane, _Place] = {}

    def send_batches_to_follower(self, lane: Lane, offset: int, max_bytes: int, message: LogFetched) -> None:
        """Tell ``message`` with batches from ``offset`` on. Raises ``StorageError``."""
        old = lane not in self._places or offset < self._log.high_watermark or offset < self._inherited_end
        segment, position = self._locate_offset(lane, offset)
        size = self._bytes_to_send(segment, position, max_bytes)
        if position + size == segment.size and segment is self._log.active_segment:
            self._places[lane] = _Place(self._log.end_offset, segment, segment.size)
        else:
            # The offset of the next batch is not known, so the position of the next fetch is looked up.
            self._places[lane] = _Place(-1, segment, position + size)
        if not size:
            # Compaction has removed all records up to the log's end, and only a new record will move that end.
            self._loop.call_later(NOTHING_S, lane.tell, message)
        elif size <= SMALL and not old:
            kept = self._log.links.buffered_last_append(position, size) if segment is self._log.active_segment else b""
            lane.tell(message, [kept or segment.read(position, size)])
        else:
            self._send_range(lane, message, segment, position, size, offset if old else None)

    def _send_range(
        self, lane: Lane, message: LogFetched, segment: Segment, position: int, size: int, check_from: int | None
    ) -> None:
        files = self._log.store.files
        part, close = self._open_range(segment, position, size)

        def verify_and_send() -> None:
            answer = message
            try:
                if check_from is not None:
                    walk = Walk(files, part.fd, position, position + size, next_offset=0, check_from=0)
                    answer = self._add_gap_notes(message, self._verify_range(segment, walk, check_from))
            except StorageError as error:
                close()
                self._on_error(lane, error)
            else:
                lane.tell(answer, [part], close)

        if self._cold.ensure_cached([part], verify_and_send):
            verify_and_send()

    def _verify_range(self, segment: Segment, walk: Walk, offset: int) -> GapNotes:
        log, path, notes = self._log, self._log.store.file_path(segment.name + LOG), GapNotes(self._log, offset)
        try:
            what = find_damage_in_range(
                log.store, walk, offset, log.leader_epoch_cache, notes.add_batch, compact=log.config.compact
            )
        except OSError as error:
            raise wrap_os_error(error, "read", path) from error
        if what:
            raise DamageError(f"{path} is damaged {what}", path)
        return notes

    def _add_gap_notes(self, message: LogFetched, notes: GapNotes) -> LogFetched:
        expired = notes.list_expired_producers(self._now_ms())
        return replace(message, gap_epochs=tuple(notes.epochs.entries), expired_producers=tuple(expired))

    def forget_lane(self, lane: Lane) -> None:
        """This lane is closed."""
        self._places.pop(lane, None)

    def detach(self) -> None:
        """Drop the references to the ended actor."""
        self._on_error = do_nothing

    def close(self) -> None:
        """Read nothing more."""
        self._cold.close()

    def _locate_offset(self, lane: Lane, offset: int) -> tuple[Segment, int]:
        known = self._places.get(lane)
        segments = self._log.segments
        if known is not None and known.offset == offset:
            segment = known.segment
            if segment is self._log.active_segment or segments.get(segment.base) is segment:
                if known.position < segment.size:
                    return segment, known.position
                following = segments.bisect_right(segment.base)
                if following < len(segments):
                    later: Segment = segments.peekitem(following)[1]
                    if later.size and later.base == offset:
                        return later, 0
        base, position = self._log.segment_and_position_of(offset)
        return segments[base], position

    def _bytes_to_send(self, segment: Segment, position: int, max_bytes: int) -> int:
        """How many bytes to take from ``position``: all there is, or up to a batch boundary that the index knows."""
        rest = segment.size - position
        if rest <= max_bytes:
            return rest
        first = next(segment.walk_batches(position))[1].size
        if first >= max_bytes or not segment.index_count:
            return first
        with segment.open_for_reading(INDEX) as fd:
            pread = self._log.store.files.pread
            found = indexes.floor_entry(
                lambda size, at: pread(fd, size, at),
                indexes.OFFSET_ENTRY,
                segment.index_count,
                position + max_bytes,
                field=1,
            )
        boundary = 0 if found is None else found[1]
        return boundary - position if boundary >= position + first else first

    def _open_range(self, segment: Segment, position: int, size: int) -> tuple[FileRange, Callable[[], None]]:
        files = self._log.store.files
        path = self._log.store.file_path(segment.name + LOG)
        try:
            fd = files.duplicate_descriptor(segment.fd) if segment.fd >= 0 else files.open(path, 0)
        except OSError as error:
            raise wrap_os_error(error, "open", path) from error
        return FileRange(fd, position, size), lambda: files.close(fd)

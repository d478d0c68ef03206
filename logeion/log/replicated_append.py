"""A follower's append: batches as the leader sent them (docs/internals/replication.md, F2)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from logeion.wire.batch import CONTROL, iter_headers, verify_crc
from logeion.wire.errors import CorruptMessageError, StorageError
from logeion.wire.markers import Marker, read_marker

from . import gaps
from .files import Data
from .run import MAX_RELATIVE, Run, must_roll

if TYPE_CHECKING:
    from .log import Log


def append_fetched(log: Log, view: Data, now_ms: int) -> int:
    """See ``Log.append_fetched``. Returns the newest leader epoch of the log."""
    whole = memoryview(view)
    run = Run(log.active.size, log.end_offset)
    epochs_changed = False
    latest = log.epochs.latest
    headers = list(iter_headers(whole))
    start = log.start_offset
    if headers and not log.size and headers[0][1].base_offset < start <= headers[0][1].last_offset:
        # An empty log may start in the middle of a batch. The leader sends the whole batch; the records before the log
        # start stay deleted.
        log.reset(headers[0][1].base_offset)
        run = Run(0, log.end_offset)
    expected, gaps_end = log.end_offset, 0
    markers: dict[int, Marker | None] = {}
    for at, header in headers:
        verify_crc(whole, header, at)
        if header.base_offset < expected or header.leader_epoch < latest:
            raise CorruptMessageError(
                f"the leader sent offset {header.base_offset} of epoch {header.leader_epoch} "
                f"after offset {expected - 1} of epoch {latest}"
            )
        if header.base_offset > expected:
            gaps_end = header.base_offset
        expected, latest = header.next_offset, header.leader_epoch
        if header.attributes & CONTROL and header.producer_id >= 0:
            markers[at] = read_marker(whole[at:], header)
    if gaps_end:
        gaps.allow(log.store, gaps_end, log.end_offset)
    try:
        for at, header in headers:
            if must_roll(log, run, header, now_ms):
                log.write_run(run, now_ms)
                # A new segment begins at the log's end, even if compaction left a gap there: after a host crash a gap
                # between segments means lost data.
                log.roll(header.base_offset if header.last_offset - log.end_offset > MAX_RELATIVE else None)
                run = Run(0, log.end_offset)
            if at in markers:
                run.note_marker(log.producers, header, markers[at], header.base_offset, now_ms)
            elif header.producer_id >= 0:
                run.undo.append((header.producer_id, log.producers.note(header, header.base_offset, now_ms)))
            epochs_changed |= log.epochs.assign(header.leader_epoch, header.base_offset)
            log.add_to_run(run, [whole[at : at + header.size]], header.base_offset, header)
        if epochs_changed:
            log.write_epochs()
        log.write_run(run, now_ms)
    except StorageError:
        log.undo_run(run)
        log.epochs.truncate_end(log.end_offset)
        raise
    return latest
